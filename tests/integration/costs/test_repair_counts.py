"""What a command and the consumer read from PostgreSQL to repair a group. `benchmarks.repair` measures the time."""

from collections import Counter
from collections.abc import Callable

import pytest

import journal
from tests.support.cli import run
from tests.support.payouts import Payouts

RESOLVE = "resolve {} --all --failed --error AccountClosed --not-performed refused"


@pytest.mark.parametrize(
    "commands", [[f"{RESOLVE} --resend"], [RESOLVE, "retry {} --all --consumer payouts"]], ids=["resend", "retry"]
)
def test_cost_of_each_event_does_not_grow_with_the_group(
    new_postgres_url: Callable[[], str], counts: Counter[str], commands: list[str]
) -> None:
    def bytes_per_event(count: int) -> list[float]:
        url = new_postgres_url()
        costs = []
        with journal.open(url) as j:
            payouts = Payouts(j)
            for number in range(count):
                payouts.closed.add(payouts.sell(f"seller-{number:02}").op_id)
            payouts.recover()
            payouts.closed.clear()
            counts.clear()
            for command in commands:
                assert run(*command.format(url).split(), "--reason", "fixed").exit_code == 0
                costs.append(counts.pop("received_bytes") / count)
            assert len(payouts.recover()) == 2 * count
            return [*costs, counts["received_bytes"] / count]

    for few, many in zip(bytes_per_event(10), bytes_per_event(40), strict=True):
        assert many < 1.1 * few
