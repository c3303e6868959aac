"""What a list reports after an operator has acted on it, and what it tells that operator."""

from journal import NotPerformed
from tests.contract.rows.scripts import BY, file_of, payout, states


def test_rejected_row_that_is_dismissed_and_paid_by_hand_is_not_paid_after_an_edit(payouts):
    payouts.run({"a": payout(account="closed"), "b": payout(account="closed")})

    assert payouts.j.admin.dismiss_stream("payouts", "a", **BY).events == 1
    assert payouts.j.admin.dismiss_stream("payouts", "a", **BY).events == 0
    assert payouts.left({"a": payout(account="closed"), "b": payout(account="closed")}) == {"b": "rejected"}
    assert payouts.left(file_of("ab")) == {"a": "parked"}
    assert payouts.paid == [("b", 100)]


def test_line_of_a_missing_row_says_whether_it_may_have_been_paid(payouts):
    payouts.bank_has = "keys"
    payouts.fail(file_of("a"), "before", ("pay", "a"))
    payouts.kill(file_of("b"), "after", ("pay", "b"))

    report = payouts.run(file_of("c"))

    assert states(report) == {"a": "missing", "b": "missing"}
    assert ["may already have been sent or paid" in str(row) for row in report.left] == [False, True]
    (problem,) = payouts.j.admin.status().problems
    assert ["may already have been sent or paid" in row["error"] for row in problem.rows] == [False, True]


def test_rows_of_a_paused_list_are_stuck_until_it_is_resumed(payouts):
    payouts.run(file_of("a"))
    payouts.j.admin.pause("payouts", actor="eve", reason="audit")

    report = payouts.run(file_of("ab"))

    assert (states(report), report.exit_status) == ({"b": "stuck"}, 1)
    assert "paused by eve" in str(report.left[0])
    assert payouts.j.admin.status().needs_operator
    payouts.j.admin.resume("payouts", **BY)
    assert payouts.left(file_of("ab")) == {}


def test_rejection_that_is_resolved_without_a_resend_waits_for_an_edit(payouts):
    rows = {"a": payout(account="closed")}
    payouts.run(rows)
    payouts.j.admin.resolve(("pay", "a"), NotPerformed("not in the statement"), **BY)

    assert (payouts.left(rows), payouts.requests) == ({"a": "parked"}, [("pay", "a")])
    assert (payouts.left(file_of("a")), payouts.paid) == ({}, [("a", 100)])
