"""A call only starts effects for the versions that it was given, even if another run overlaps it."""

from functools import partial

import pytest

from journal import Journal
from journal._rows import changes
from tests.contract.rows.scripts import BY, file_of, payout, states
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

WRONG = file_of(f"wrong-{number}" for number in range(30))


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [1, 4])
def test_right_file_does_not_pay_the_rest_of_a_wrong_one(payouts, concurrency):
    payouts.kill(WRONG, "before", ("pay", "wrong-5"))
    first_five, the_rest = list(WRONG)[:5], list(WRONG)[5:]

    report = payouts.run(file_of("ab"), concurrency=concurrency)

    # Had the missing rows counted against the bank, its circuit breaker would have stopped the right ones.
    assert (states(report), report.exit_status) == (dict.fromkeys(the_rest, "missing"), 1)
    assert sorted(each for each, _ in payouts.paid) == ["a", "b", *first_five]
    assert [problem.provider for problem in payouts.j.admin.status().problems if problem.provider] == []

    assert payouts.left(dict.fromkeys(WRONG)) == {}
    assert len(payouts.paid) == len(payouts.mailed) == 7


@pytest.mark.slow
def test_someone_who_has_left_the_list_gets_no_deferred_mail(payouts):
    payouts.fail(file_of("ab"), "before", ("mail", "a"))

    assert payouts.left(file_of("b")) == payouts.left({}) == {"a": "missing"}
    assert list(dict(payouts.mailed)) == ["b"]


@pytest.mark.parametrize("when, next_key", [("before", "pay"), ("after", "mail")])
def test_interrupted_payout_of_an_absent_row_is_looked_up_but_nothing_starts(payouts, when, next_key):
    payouts.kill(file_of("a"), when, ("pay", "a"))

    (row,) = payouts.run({}).left

    assert (row.state, row.key) == ("missing", (next_key, "a"))
    assert (payouts.lookups, payouts.requests) == (["a"], [("pay", "a")])
    assert payouts.left(file_of("a")) == {}
    assert (len(payouts.paid), len(payouts.mailed)) == (1, 1)


def test_interrupted_idempotent_payout_of_an_absent_row_is_not_repeated(payouts):
    payouts.bank_has = "keys"
    payouts.kill(file_of("a"), "before", ("pay", "a"))

    report = payouts.run(file_of("b"))

    assert (list(states(report)), report.exit_status, payouts.paid) == (["a"], 1, [("b", 100)])


def test_absent_row_is_not_ended_by_a_lookup_that_cannot_tell(payouts):
    def intents(row, **options):
        return [payouts.pay(row, on_uncertain="continue", **options)]

    payouts.fail(file_of("a"), "before", ("pay", "a"), TimeoutError, intents=intents)

    assert payouts.left({}, intents=partial(intents, reconcile=lambda: None)) == {"a": "missing"}
    assert (payouts.left(file_of("a"), intents=intents), payouts.paid) == ({}, [("a", 100)])


def test_absent_row_stays_rejected_or_uncertain(payouts):
    payouts.fail({"a": payout(account="closed"), "b": payout()}, "after", ("mail", "b"), TimeoutError)

    assert payouts.left(file_of("c")) == {"a": "rejected", "b": "uncertain"}


def test_wrong_file_that_intents_cannot_read_is_missing_and_can_be_removed(payouts):
    assert payouts.left({"a": {"name": "Ann"}}) == {"a": "stuck"}
    assert payouts.left(file_of("b")) == {"a": "missing"}
    assert (payouts.left({"a": None}), payouts.paid) == ({}, [("b", 100)])


def test_removal_that_was_deferred_waits_until_it_is_given_again(sync):
    sync.run({"a": 1})
    sync.fail({"a": None}, "before", ("push", "a"))

    assert (sync.left({}), sync.pushed) == ({"a": "missing"}, [("a", 1)])
    assert (sync.left({"a": None}), sync.pushed[1:]) == ({}, [("a", None)])


def test_event_that_is_appended_during_the_run_starts_nothing(payouts):
    other = Journal(payouts.j._handle)  # `j` may be an adapter of the async API.
    payouts.after["pay", "a"] = lambda: other.append("b", payout(), op_id="by hand")

    assert list(payouts.left(file_of("a"))) == ["b"]
    assert payouts.paid == [("a", 100)]


# Overlapping runs


def run_beside(script, rows, **options):
    """Run a list on a blocking journal, as another thread of the script would."""
    return Journal(script.j._handle).run_rows(script.name, rows, intents=script.intents, max_sleep=0, **options)


@pytest.mark.parametrize(
    "second, paid",
    [
        (file_of("ab"), [("a", 100), ("b", 100)]),
        (file_of("a") | file_of("bc", 5), [("a", 100), ("b", 5), ("c", 5)]),
        (file_of("a") | {"b": None}, [("a", 100)]),
    ],
    ids=["same", "edited", "removed"],
)
def test_run_that_starts_during_another_repeats_nothing_and_its_changes_win(payouts, second, paid):
    payouts.after["pay", "a"] = gate = BlockingStub()
    first_run = BackgroundCall(lambda: run_beside(payouts, file_of("ab")))
    gate.wait_until_entered()
    second_run = BackgroundCall(lambda: run_beside(payouts, second))
    wait_until(lambda: list(payouts.j.read("b"))[-1].data == second["b"])
    second_run.wait_until_blocked()
    gate.open()

    for report in (first_run.result(), second_run.result()):
        assert set(states(report).values()) <= {"waiting"}
    assert payouts.left(second) == {}
    assert (sorted(payouts.paid), len(payouts.mailed)) == (paid, len(paid))


@pytest.fixture
def overtake(sync, races):
    """Return a function that runs `rows`, and lets another run store and send its rows just before the first commit."""

    def run(rows, other_rows, *, as_of=None, other_as_of=None):
        j = Journal(sync.j._handle)
        races.before_commit(j, lambda: run_beside(sync, other_rows, as_of=other_as_of))
        return run_beside(sync, rows, as_of=as_of)

    return run


@pytest.mark.parametrize("is_first_run", [True, False])
def test_change_that_another_run_has_just_stored_is_not_stored_again(sync, overtake, is_first_run):
    if not is_first_run:
        sync.run({"a": 1})
        sync.pushed.clear()

    assert overtake({"a": 2, "b": 1}, {"a": 2}).left == ()
    assert sync.pushed == [("a", 2), ("b", 1)]


def test_change_is_stored_after_a_different_one_that_has_overtaken_it(sync, overtake):
    sync.run({"a": 1})

    assert overtake({"a": 2}, {"a": 3}).left == ()
    assert sync.pushed == [("a", 1), ("a", 3), ("a", 2)]


def test_older_file_is_refused_if_a_newer_one_has_overtaken_it(sync, overtake):
    sync.run({"a": 1})

    with pytest.raises(ValueError, match="newer"):
        overtake({"a": 2}, {"a": 3}, as_of=sync.now - 20, other_as_of=sync.now - 10)

    assert (sync.left({"a": 3}), sync.pushed) == ({}, [("a", 1), ("a", 3)])


@pytest.mark.parametrize("step", ["encode_metadata", "commit_operations"], ids=["before the index", "before the rows"])
def test_overlapping_runs_both_protect_their_ids_from_a_respelling(sync, races, step):
    sync.run({"x": 1, "X": 1})  # This list tells IDs apart by their case.
    races.before(changes, step, lambda: run_beside(sync, {"A01": 1}))
    run_beside(sync, {"a01": 1})

    assert "'A1' like 'A01', 'a1' like 'a01'" in sync.refusal({"A1": 1, "a1": 1})


def test_overlapping_runs_both_show_how_the_ids_of_a_list_differ(sync, overtake):
    sync.run({"a1": 1})
    overtake({"x": 1, "X": 1}, {"07": 1, "7": 1})

    assert sync.left({"A1": 1, "a01": 1}) == {}


@pytest.mark.parametrize("next_file, state", [({}, "missing"), ({"a": None}, "uncertain")])
def test_repeat_does_not_stand_in_for_the_lookup_of_a_row_that_is_not_wanted(payouts, next_file, state):
    def intents(row):
        return [payouts.pay(row, reconcile="repeat")] if row.data else []

    payouts.bank_has = "keys"
    payouts.fail(file_of("a"), "before", ("pay", "a"), TimeoutError, intents=intents)

    assert payouts.left(next_file, intents=intents) == {"a": state}
    assert payouts.paid == []


def test_outdated_attempt_is_not_carried_on_for_a_version_that_an_operator_has_parked(payouts):
    payouts.bank_has = "keys"
    edited = {"a": payout(email="new@example.com")}
    payouts.fail(file_of("a"), "before", ("pay", "a"), TimeoutError)
    payouts.fail(edited, "before", ("pay", "a"), TimeoutError)
    payouts.j.admin.park_event(payouts.name, list(payouts.j.read("a"))[-1].position, force=True, **BY)

    assert payouts.run(edited).exit_status == 1
    assert payouts.paid == []
