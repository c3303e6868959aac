"""A journal that a script has filled with `append` and `keep_going` continues under `run_rows`."""

from functools import partial

import pytest

from journal import Accepted, Journal, Row
from tests.contract.rows.scripts import BY, DEFERRED, payout
from tests.support.stubs import Crash


def with_ids(**rows):
    return {row_id: {"id": row_id} | data for row_id, data in rows.items()}


def run_with_keep_going(payouts, rows):
    """Run a script that stores each version itself, and withdraws the outdated ones with `give_up_if`."""
    j = Journal(payouts.j._handle)  # `payouts.j` may be an adapter of the async API.

    def edits(event):
        for later in j.read(event.stream, after=event.position):
            yield {name for name in event.data if later.data[name] != event.data[name]}

    def intents(event):
        row, changes = Row(event.stream, event.data, ""), partial(edits, event)
        yield payouts.pay(row, give_up_if=lambda: any(edit - {"email"} for edit in changes()))
        yield payouts.mail(row, request=row.data["email"], give_up_if=lambda: {"email"} in changes())

    for row_id, data in rows.items():
        last = next(j.read(row_id, backwards=True, limit=1), None)
        if last is None or last.data != data:
            j.append(row_id, data, op_id=f"version-{last.sequence + 1 if last else 1}")
    return j.recover("payouts", intents=intents, keep_going=True, max_sleep=0)


def test_finished_and_edited_rows_are_neither_stored_nor_sent_again(payouts):
    run_with_keep_going(payouts, with_ids(a=payout(), b=payout(account="closed"), c=payout(email="c@")))
    rows = with_ids(a=payout(), b=payout(), c=payout())
    assert run_with_keep_going(payouts, rows).left == ()
    before = list(payouts.requests), list(payouts.j.read())

    assert payouts.preview(rows) == payouts.left(rows) == {}
    assert (payouts.requests, list(payouts.j.read())) == before


@pytest.mark.slow
@pytest.mark.parametrize("has_id_column", [True, False])
def test_leftovers_keep_their_states_and_are_finished_by_the_usual_remedies(payouts, has_id_column):
    def file(**rows):
        return with_ids(**rows) if has_id_column else rows

    rows = dict.fromkeys(["done", "deferred", "unmailed", "uncertain", "changed", "absent"], payout())
    rows["rejected"] = payout(account="closed")
    payouts.before = dict.fromkeys([("pay", "deferred"), ("mail", "unmailed"), ("pay", "absent")], DEFERRED)
    payouts.after["mail", "uncertain"] = TimeoutError
    run_with_keep_going(payouts, with_ids(**rows))
    rows |= {"changed": payout(5), "deferred": payout(7)}
    run_with_keep_going(payouts, with_ids(**rows))
    payouts.before, payouts.after = {}, {}
    del rows["absent"]

    left = payouts.left(file(**rows))

    assert left == {"uncertain": "uncertain", "changed": "changed", "absent": "missing", "rejected": "rejected"}
    payouts.j.admin.resolve(("mail", "uncertain"), Accepted("mail"), **BY)
    assert payouts.left(file(**rows | {"changed": payout(), "rejected": payout()}) | {"absent": None}) == {}
    assert sorted(payouts.paid) == sorted((each, 7 if each == "deferred" else 100) for each in rows)
    assert sorted(each for each, _ in payouts.mailed) == sorted(rows)


@pytest.mark.parametrize("when", ["before", "after"])
def test_run_that_was_killed_in_its_first_payout_continues(payouts, when):
    rows = with_ids(a=payout(), b=payout())
    getattr(payouts, when)["pay", "a"] = Crash
    with pytest.raises(Crash):
        run_with_keep_going(payouts, rows)
    getattr(payouts, when).clear()
    payouts.reopen()

    assert payouts.left(rows) == {}
    assert (sorted(payouts.paid), len(payouts.mailed)) == ([("a", 100), ("b", 100)], 2)


def test_dismissal_covers_an_edit_after_the_takeover(payouts):
    (item,) = run_with_keep_going(payouts, with_ids(a=payout(account="closed"))).left
    payouts.j.admin.dismiss_event("payouts", item.position, **BY)

    assert (payouts.left(with_ids(a=payout())), payouts.paid) == ({"a": "parked"}, [])


def test_versions_that_were_appended_directly_get_keys_of_their_own(sync):
    sync.j.recover("crm", intents=lambda _: [], keep_going=True)
    for number, data in enumerate([1, 2], 1):
        sync.j.append("a", data, op_id=f"version-{number}")

    for data in (2, 1, 2):
        assert sync.left({"a": data}) == {}

    assert sync.pushed == [("a", 2), ("a", 1), ("a", 2)]
