"""Each state of a row that is left. Following its remedy finishes the row, and neither repeats nor loses an effect."""

import pytest

from journal import Accepted, Intent, NotPerformed
from tests.contract.rows.scripts import BY, DEFERRED, Rejected, file_of, payout, states

PAY, MAIL = ("pay", "a"), ("mail", "a")
ROWS = file_of("a")
OLD = "old@example.com"


def only_row(report, state, remedy):
    """Check what the report says about its only row, and return that row."""
    (row,) = report.left
    line = str(row)
    assert (row.id, row.state, row.needs_operator) == ("a", state, state != "waiting")
    assert report.exit_status == (75 if state == "waiting" else 1)
    assert len(line.splitlines()) == 1
    assert state in line
    assert remedy in line.lower()
    return row


def finishes(payouts, rows):
    """Check that nothing is left for this run, the next one or an operator. Return what the providers have done."""
    assert payouts.left(rows) == {}
    requests = list(payouts.requests)
    assert (payouts.left(rows), payouts.preview(rows), payouts.requests) == ({}, {}, requests)
    assert not payouts.j.admin.status().needs_operator
    return [cents for _, cents in payouts.paid], [email for _, email in payouts.mailed]


@pytest.mark.parametrize("key", [PAY, MAIL], ids=str)
def test_waiting_row_is_finished_by_running_again(payouts, key):
    row = only_row(payouts.fail(ROWS, "before", key), "waiting", "again")

    assert (row.key, row.position) == (key, next(payouts.j.read("a")).position)
    assert "try later" in row.error
    assert finishes(payouts, ROWS) == ([100], [OLD])


@pytest.mark.parametrize(
    "data, done",
    [(payout(), ([100], [OLD])), (payout(5), ([5], [OLD])), (None, ([], []))],
    ids=["given", "edited", "removed"],
)
def test_missing_row_is_finished_by_giving_or_removing_it(payouts, data, done):
    payouts.fail(ROWS, "before", PAY)

    only_row(payouts.run({}), "missing", "remove")

    assert finishes(payouts, {"a": data}) == done


@pytest.mark.parametrize(
    "data, key, reason",
    [(payout(account="closed"), PAY, "the account is closed"), (payout(email="ann@"), MAIL, "no such address")],
    ids=["pay", "mail"],
)
def test_rejected_row_gives_the_providers_reason_and_is_finished_by_correcting_it(payouts, data, key, reason):
    for _ in range(2):
        row = only_row(payouts.run({"a": data}), "rejected", "correct")
        assert (row.key, payouts.requests.count(key)) == (key, 1)
        assert reason in row.error
        assert reason in str(row)

    assert finishes(payouts, ROWS) == ([100], [OLD])


def test_reason_with_several_lines_is_printed_on_one(payouts):
    report = payouts.fail(ROWS, "before", PAY, lambda: Rejected("first\r\nsecond"))

    assert "second" in str(only_row(report, "rejected", "first"))


def test_rejected_row_that_was_paid_by_hand_continues_with_its_mail(payouts):
    rows = {"a": payout(account="closed")}
    payouts.run(rows)

    payouts.j.admin.resolve(PAY, Accepted("by hand"), **BY)

    assert finishes(payouts, rows) == ([], [OLD])


@pytest.mark.parametrize("is_mailed", [True, False])
def test_changed_row_says_that_it_was_sent_and_is_finished_by_changing_it_back(payouts, is_mailed):
    payouts.fail(ROWS, "before", MAIL, None if is_mailed else DEFERRED)

    for cents in (5, 5, 6):
        row = only_row(payouts.run(file_of("a", cents)), "changed", "back")
        assert (row.key, len(payouts.mailed)) == (PAY, is_mailed)
        assert "already" in str(row)

    assert finishes(payouts, ROWS) == ([100], [OLD])


def test_removing_a_paid_row_and_giving_it_with_another_amount_does_not_pay_again(payouts):
    payouts.run(ROWS)
    payouts.run({"a": None})

    only_row(payouts.run(file_of("a", 5)), "changed", "back")

    assert finishes(payouts, ROWS) == ([100], [OLD])


@pytest.mark.parametrize(
    "when, outcome", [("before", NotPerformed("no")), ("after", Accepted("yes"))], ids=["lost", "arrived"]
)
@pytest.mark.parametrize("key", [PAY, MAIL], ids=str)
@pytest.mark.parametrize("fault", ["timeout", "kill"])
def test_uncertain_row_is_finished_by_resolving_it(payouts, fault, key, when, outcome):
    payouts.bank_has = "nothing"
    if fault == "kill":
        payouts.kill(ROWS, when, key)
    else:
        payouts.fail(ROWS, when, key, TimeoutError)
    row = only_row(payouts.run(ROWS), "uncertain", "journal resolve")
    assert (row.key, payouts.requests.count(key)) == (key, 1)

    payouts.j.admin.resolve(row.key, outcome, **BY)

    assert finishes(payouts, ROWS) == ([100], [OLD])


def test_stuck_row_names_its_cause_and_is_finished_by_fixing_it(payouts):
    def intents(row):
        yield payouts.pay(row)
        raise LookupError("no template")

    only_row(payouts.run(ROWS, intents=intents), "stuck", "no template")

    assert finishes(payouts, ROWS) == ([100], [OLD])


def test_row_whose_key_another_row_has_used_is_stuck_and_not_changed(payouts):
    def intents(row):
        return [Intent("pay", str, request=row.id)]

    assert payouts.left(file_of("ab"), intents=intents) == {"b": "stuck"}


def test_exit_status_is_1_if_any_row_needs_an_operator(payouts):
    report = payouts.fail(file_of("ac") | {"b": payout(account="closed")}, "before", PAY)

    assert (states(report), report.exit_status) == ({"a": "waiting", "b": "rejected"}, 1)


# An operator's park or dismissal


def park(payouts):
    (row,) = payouts.fail(ROWS, "before", PAY).left
    payouts.j.admin.park_event("payouts", row.position, **BY)


def dismiss(payouts):
    (row,) = payouts.run({"a": payout(account="closed")}).left
    assert payouts.j.admin.dismiss_event("payouts", row.position, **BY)


LATER_VERSIONS = {"edited": [payout(5)], "edited twice": [payout(6), payout(5)], "removed and back": [None, payout(5)]}


@pytest.mark.parametrize("versions", [[payout()], *LATER_VERSIONS.values()], ids=["unchanged", *LATER_VERSIONS])
@pytest.mark.parametrize("remedy", ["retry", "dismiss"])
def test_parked_row_waits_in_every_version_until_it_is_retried_or_dismissed(payouts, versions, remedy):
    park(payouts)
    for data in versions:
        report = payouts.run({"a": data})
    row = only_row(report, "parked", remedy)
    assert payouts.requests == [PAY]

    if remedy == "retry":
        payouts.j.admin.retry_consumer("payouts", position=row.position, **BY)
        assert finishes(payouts, {"a": data}) == ([data["cents"]], [OLD])
    else:
        payouts.j.admin.dismiss_stream("payouts", "a", **BY)
        assert finishes(payouts, {"a": data}) == ([], [])


@pytest.mark.parametrize("versions", LATER_VERSIONS.values(), ids=LATER_VERSIONS)
def test_row_that_was_dismissed_and_paid_by_hand_is_not_paid_after_an_edit(payouts, versions):
    dismiss(payouts)
    assert payouts.left({"a": payout(account="closed")}) == {}

    for data in versions:
        left = payouts.left({"a": data, "b": payout()})

    assert left == {"a": "parked"}
    payouts.j.admin.dismiss_stream("payouts", "a", **BY)
    assert finishes(payouts, {"a": data}) == ([100], [OLD])
    assert payouts.paid == [("b", 100)]


def test_row_that_was_dismissed_by_mistake_and_then_corrected_is_paid_after_a_retry(payouts):
    dismiss(payouts)
    row = only_row(payouts.run(ROWS), "parked", "retry")

    payouts.j.admin.retry_consumer("payouts", position=row.position, **BY)

    assert finishes(payouts, ROWS) == ([100], [OLD])


def test_park_covers_later_versions_whose_keys_are_new(sync):
    (row,) = sync.fail({"a": 1}, "before", ("push", "a")).left
    sync.j.admin.park_event("crm", row.position, **BY)

    assert (sync.left({"a": 2}), sync.pushed) == ({"a": "parked"}, [])
