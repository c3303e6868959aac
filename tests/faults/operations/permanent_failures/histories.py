"""Enumerates the histories of one charge, and judges each one by the provider's ledger."""

import contextlib
import itertools
import random
from collections.abc import Iterator
from typing import NamedTuple

from journal.testing import ManualClock
from tests.faults.operations.permanent_failures.shop import KILL, RETRY_SECONDS, Shop, World, serve_until_killed
from tests.faults.operations.provider import Fate, Lookup
from tests.support.processes import KILLED, Processes

VIOLATIONS = ("repeated", "resent", "hidden", "unpaid", "needless-operator", "stuck")
LIMITS = ("misled",)
"""The wrong endings that the journal cannot avoid. docs/internals/claims.md explains them."""


class Result(NamedTuple):
    """`verdict` is "right", "operator", or in `VIOLATIONS` or `LIMITS`. `branches` lead to other histories."""

    history: str
    ending: str
    verdict: str
    branches: list[list[str]]


def explore(
    route: str, location: str, processes: Processes, *, share: float = 1, kill_share: float = 1
) -> Iterator[Result]:
    """Run the histories in one journal.

    Args:
        route: One of `ROUTES`.
        location: An unused location.
        processes: Starts the processes that are killed.
        share: The probability of following each other fate or lookup. The sample is the same in each run.
        kill_share: The same for each kill.
    """
    chance = random.Random(1)
    scripts: list[list[str]] = [[]]
    with contextlib.closing(Runner(route, location, processes)) as runner:
        while scripts:
            result = runner.run(scripts.pop())
            yield result
            for script in result.branches:
                probability = kill_share if script[-1].startswith(KILL) else share
                if chance.random() < probability:
                    scripts.append(script)


class Runner:
    """Runs one history after another in the same journal, each with an order of its own."""

    def __init__(self, route: str, location: str, processes: Processes) -> None:
        self._route = route
        self._location = location
        self._processes = processes
        self._numbers = itertools.count()
        self._world = World("", ManualClock().now, [])
        self._shop = Shop(route, location, self._world)

    def close(self) -> None:
        self._shop.close()

    def run(self, script: list[str]) -> Result:
        """Make the choices of `script`, and let the order end. Only a history with a kill needs a second process."""
        world = World(f"order-{next(self._numbers)}", self._world.clock.now, script)
        if any(choice.startswith(KILL) for choice in script):
            world = self._run_until_killed(world)
        self._world = world
        ending = self._shop.serve(world)
        return Result(" ".join(world.choices), ending, _judge(world, ending), world.branches)

    def _run_until_killed(self, world: World) -> World:
        process = self._processes.start(serve_until_killed, self._route, self._location, world)
        last_state = process.receive()
        assert isinstance(last_state, World)
        assert process.wait() == KILLED
        self._processes.release(process)
        last_state.clock.advance(RETRY_SECONDS)
        return last_state


def _judge(world: World, ending: str) -> str:
    payments = world.provider.count_deliveries()
    if payments > 1:
        return "repeated"
    if world.has_resent:
        return "resent"
    if ending == "failed" and payments:
        return "hidden"
    if ending == "accepted" and not payments:
        has_missed_decline = Fate.DECLINE in world.choices and not world.has_seen_failure
        return "misled" if world.lookup is Lookup.ANY_STATUS and has_missed_decline else "unpaid"
    if ending in ("accepted", "failed"):
        return "right"
    if ending != "uncertain":
        return "stuck"
    return "operator" if _is_ambiguous(world, payments) else "needless-operator"


def _is_ambiguous(world: World, payments: int) -> bool:
    """Return whether the responses that the journal has received leave open what has happened."""
    if world.lookup in (Lookup.QUERYABLE, Lookup.BLIND):
        return True
    if not world.has_seen_failure:
        return False
    # The journal cannot tell whether a lookup has returned a paid charge or a declined one.
    if world.lookup is Lookup.ANY_STATUS and Fate.DECLINE in world.choices:
        return True
    return payments > 0
