"""Statements and commits of `recover` with a name on PostgreSQL, compared with those of a saved number."""

from collections import Counter
from collections.abc import Callable

import pytest

from tests.integration.costs.calls import Call, opened, receipt


def with_name(call: Call) -> int:
    return int(call("recover", "receipts", intents=receipt).ran)


def with_number(call: Call) -> int:
    settled = call("recover", call("cursor", "receipts"), intents=receipt)
    call("save_cursor", "receipts", settled)
    return int(settled.ran)


@pytest.mark.parametrize("is_async", [False, True])
def test_name_costs_no_more_commits_and_at_most_one_more_statement(
    new_postgres_url: Callable[[], str], counts: Counter[str], is_async: bool
) -> None:
    def costs_by_backlog(recover: Callable[[Call], int]) -> dict[int, Counter[str]]:
        costs: dict[int, Counter[str]] = {}
        with opened(new_postgres_url(), is_async) as call:
            call("append", "orders", {}, op_id="first")
            recover(call)
            for backlog in (1, 20, 0):
                call("append_all", "orders", [(f"{backlog}-{number}", {}) for number in range(backlog)])
                counts.clear()
                assert recover(call) == backlog
                costs[backlog] = counts.copy()
        return costs

    named = costs_by_backlog(with_name)
    numbered = costs_by_backlog(with_number)

    print(f"with a name: {named}\nwith a number: {numbered}")
    assert named[0]["commits"] == 0
    for backlog, cost in named.items():
        assert cost["commits"] <= numbered[backlog]["commits"]
        assert cost["trips"] <= numbered[backlog]["trips"] + 1
