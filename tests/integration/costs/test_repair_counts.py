"""What a command and the consumer read from PostgreSQL to repair a group. The benchmark `scale.repair` times it."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.consumers.repairs.known_actions import KnownActions
from tests.support.cli import run
from tests.support.payouts import Payouts
from tests.support.races import Races
from tests.support.tenants import BY, Tenants
from tests.support.threads import wait_until

RESOLVE = "resolve {} --all --failed --error AccountClosed --not-performed refused"


@pytest.mark.parametrize(
    "commands", [[f"{RESOLVE} --resend"], [RESOLVE, "retry {} payouts --all"]], ids=["resend", "retry"]
)
def test_cost_of_each_event_does_not_grow_with_the_group(
    new_postgres_url: Callable[[], str], counts: Counter[str], commands: list[str]
) -> None:
    def bytes_per_event(count: int) -> list[float]:
        url = new_postgres_url()
        costs = []
        with journal.open(url, create=True) as j:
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


def test_consumer_does_not_read_newer_actions_again_for_each_resend(
    tmp_path: Path, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_actions(*arguments: Any) -> Any:
        actions = original(*arguments)
        counts.append(len(actions))
        return actions

    original = cursor_actions.read_actions
    counts: list[int] = []
    with journal.open(tmp_path, create=True) as j:
        tenants = Tenants(j)
        tenants.fail("ann")
        tenants.append(*(f"ann-{number}" for number in range(400)))
        with tenants.running():
            tenants.wait_for(blocked=1, deferred=400)
            tenants.admin.dismiss_stream("hooks", "ann", **BY)
            tenants.catch_up()
            races.before(KnownActions, "read_retries", lambda: tenants.admin.resend_stream("hooks", "ann", **BY))
            monkeypatch.setattr(cursor_actions, "read_actions", read_actions)

            tenants.admin.resend_stream("hooks", "ann", through=tenants.at["ann-199"], **BY)

            wait_until(lambda: not races.pending)
            j.wait_for_cursor("hooks", j.append("bob", {}, op_id="bob-1").position)
    assert sum(counts) < 10 * 400
