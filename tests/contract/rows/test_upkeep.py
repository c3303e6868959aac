"""Lists whose rows are reset, restored, compacted, erased or pruned."""

from datetime import timedelta

import pytest

import journal
from tests.contract.rows.scripts import BY, HOUR, file_of, payout


@pytest.mark.parametrize("again", [[3], [1, 3], [3, 2]], ids=str)
def test_change_after_a_reset_is_pushed_although_its_number_recurs(sync, again):
    for data in (1, 2):
        sync.run({"a": data})
    sync.j.store.reset("a")

    for data in again:
        assert sync.left({"a": data}) == {}
        assert sync.pushed[-1] == ("a", data)


def test_reset_row_is_not_paid_again(payouts):
    payouts.run(file_of("a"))
    payouts.j.store.reset("a")

    assert (payouts.left(file_of("a")), len(payouts.requests)) == ({}, 2)


@pytest.fixture
def lose(tmp_path):
    """Return a function that runs some lists after a backup, and then restores that backup."""

    def run_and_restore(script, *lists):
        script.j.store.backup(tmp_path / "backup")
        for rows in lists:
            script.run(rows)
        journal.restore(tmp_path / "backup", tmp_path / "restored", clock=script.clock)
        script.reopen(tmp_path / "restored")

    return run_and_restore


def confirm(script):
    script.j.admin.confirm_restored(without_logs=True, look_up_for=timedelta(days=1), trust_lookups=True, **BY)


@pytest.mark.parametrize(
    "again, pushed", [([3], [1, 2, 3]), ([3, 2], [1, 2, 3, 2]), ([2], [1, 2])], ids=["other", "other first", "same"]
)
def test_change_after_a_restore_is_pushed_unless_it_is_the_one_that_was_lost(sync, lose, again, pushed):
    sync.run({"a": 1})
    lose(sync, {"a": 2})
    confirm(sync)

    for data in again:
        assert sync.left({"a": data}) == {}

    assert [data for _, data in sync.pushed] == pushed


def test_restored_list_sends_nothing_until_it_is_confirmed_and_then_looks_up_its_payouts(payouts, lose):
    def intents(row):
        return [payouts.pay(row)]

    payouts.run(file_of("a"))
    lose(payouts, file_of("ab"))

    report = payouts.run(file_of("abc"), intents=intents)
    assert [(row.id, row.state) for row in report.left] == [("b", "stuck"), ("c", "stuck")]
    assert report.exit_status == 1
    assert all("restore" in row.error for row in report.left)
    assert payouts.j.admin.status().needs_operator
    assert len(payouts.paid) == 2

    confirm(payouts)
    assert payouts.left(file_of("abc"), intents=intents) == {}
    assert payouts.paid == [("a", 100), ("b", 100), ("c", 100)]


@pytest.mark.parametrize("deleted", [1, 2], ids=["outdated", "all"])
def test_changes_of_a_compacted_row_are_pushed_even_back_to_an_old_value(sync, deleted):
    for data in (1, 2):
        sync.run({"a": data})
    sync.j.store.compact("a", list(sync.j.read("a"))[deleted - 1].position)

    for data in (1, 1, 2, None):
        assert sync.left({"a": data}) == {}

    assert [data for _, data in sync.pushed] == [1, 2, 1, 2, None]


def test_compacting_outdated_versions_does_not_change_the_key_of_an_interrupted_push(sync):
    sync.run({"a": 1})
    sync.kill({"a": 2}, "after", ("push", "a"))
    sync.j.store.compact("a", next(sync.j.read("a")).position)

    assert (sync.left({"a": 2}), sync.pushed) == ({}, [("a", 1), ("a", 2)])


def compact(j):
    j.store.compact("a", next(j.read("a")).position)


def erase(j):
    j.admin.erase_stream("a", **BY)


def prune(j):
    assert j.store.prune_effects(older_than=timedelta(minutes=1)) > 0


@pytest.mark.parametrize("delete", [compact, erase, prune])
@pytest.mark.parametrize("data", [payout(), payout(email="new@example.com"), None], ids=["same", "edited", "removed"])
def test_row_whose_records_are_gone_is_not_paid_again_and_blocks_no_other(payouts, delete, data):
    payouts.run(file_of("a"))
    payouts.clock.advance(HOUR)
    delete(payouts.j)

    assert payouts.left({"a": data, "b": payout()}) == {}
    assert payouts.requests == [("pay", "a"), ("mail", "a"), ("pay", "b"), ("mail", "b")]


@pytest.mark.parametrize("delete", [compact, erase])
def test_dismissed_row_without_any_attempt_is_not_paid_although_its_version_is_gone(payouts, delete):
    payouts.kill(file_of("ba"), "after", ("pay", "b"))
    payouts.run(file_of("b"))
    payouts.j.admin.dismiss_stream("payouts", "a", **BY)
    payouts.run(file_of("b"))
    delete(payouts.j)

    assert (payouts.left(file_of("a", 5)), payouts.paid) == ({"a": "parked"}, [("b", 100)])


@pytest.mark.parametrize("delete", [compact, erase])
def test_dismissed_rejection_is_not_paid_after_an_edit_although_its_version_is_gone(payouts, delete):
    (row,) = payouts.run({"a": payout(account="closed")}).left
    payouts.j.admin.dismiss_event("payouts", row.position, **BY)
    delete(payouts.j)

    assert (payouts.run(file_of("a")).exit_status, payouts.paid) == (1, [])


@pytest.mark.parametrize("delete", [compact, erase])
def test_row_whose_data_is_gone_can_still_be_removed_from_the_other_system(sync, delete):
    sync.run({"a": 1, "b": 1})
    delete(sync.j)

    assert sync.left({"b": 1}, remove_missing=1) == sync.left({"b": 1}, remove_missing=1) == {}
    assert sync.pushed[2:] == [("a", None)]


def test_row_that_is_erased_after_its_removal_stays_removed(sync):
    sync.run({"a": 1, "b": 1, "c": 1})
    sync.run({"a": None})
    erase(sync.j)

    assert sync.left({"b": 1}, remove_missing=1) == {}
    assert sync.pushed[3:] == [("a", None), ("c", None)]


def forget(j, **options):
    return j.store.forget_events("", older_than=timedelta(minutes=1), **options)


@pytest.mark.parametrize("delete", [prune, forget])
def test_changed_amount_does_not_count_as_paid_after_upkeep(payouts, delete):
    payouts.run(file_of("a", 1200))
    payouts.clock.advance(HOUR)
    delete(payouts.j)

    assert (payouts.left(file_of("a", 9900)), payouts.paid) == ({"a": "changed"}, [("a", 1200)])


def test_forgotten_row_is_neither_pushed_again_nor_changed_by_an_older_file(sync):
    monday = sync.now
    sync.run({"a": 1}, as_of=monday)
    sync.clock.advance(HOUR)

    with pytest.raises(ValueError, match="with_streams"):
        forget(sync.j, with_streams=True)
    assert forget(sync.j).events == 1

    assert "newer" in sync.refusal({"a": 0}, as_of=monday - 1)
    assert (sync.left({"a": 1}, as_of=sync.now), sync.pushed) == ({}, [("a", 1)])
    assert not list(sync.j.store.verify())


def test_dismissed_row_cannot_be_reset(payouts):
    (row,) = payouts.run({"a": payout(account="closed")}).left
    payouts.j.admin.dismiss_event("payouts", row.position, **BY)

    with pytest.raises(journal.errors.InvalidCompactionError, match="dismissed"):
        payouts.j.store.reset("a", past_failures=True)


def test_dismissed_row_can_still_be_retried_after_forgetting(payouts):
    (row,) = payouts.run({"a": payout(account="closed")}).left
    payouts.j.admin.dismiss_event("payouts", row.position, **BY)
    payouts.clock.advance(HOUR)

    assert forget(payouts.j).events == 0
    assert payouts.j.admin.resend_stream("payouts", "a", **BY).events == 1


def test_erased_row_whose_outcome_is_unknown_is_not_reported_as_missing(payouts):
    payouts.bank_has = "keys"
    payouts.kill(file_of("a"), "after", ("pay", "a"))
    payouts.run({"a": None})
    for version in list(payouts.j.read("a")):
        payouts.j.admin.park_event("payouts", version.position, force=True, **BY)
    payouts.run({})
    erase(payouts.j)

    (row,) = payouts.run({}).left

    assert (row.id, row.key, row.state) == ("", ("pay", "a"), "stuck")
