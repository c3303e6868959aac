"""A shop that charges for each order, with or without a handler for permanent failures."""

from collections.abc import Sequence
from datetime import datetime

import journal
from journal import Committed, EffectFailedError, Intent, current_attempt
from journal.testing import ManualClock
from tests.faults.operations.provider import GRACE_SECONDS, Fate, Lookup, PermanentError, Provider
from tests.support.processes import crash, send_to_parent
from tests.support.stubs import RecordingLogger

FATES = (Fate.SUCCEED, Fate.LOSE_RESPONSE, Fate.LOSE_REQUEST, Fate.ARRIVE_LATE, Fate.DECLINE, Fate.ACCOUNT_CLOSED)
LOOKUPS = (Lookup.AUTHORITATIVE, Lookup.QUERYABLE, Lookup.BLIND, Lookup.ANY_STATUS)
ATTEMPTS = 3
RETRY_SECONDS = 10
ROUTES = ("recover", "saga")
"""A `saga` handles a declined charge, and its journal has `uncertain_after_grace`."""
WINDOW_SECONDS = 25
"""The charge's `idempotent`. The window closes after three attempts."""
ROUNDS_MAX = 12
SURVIVE = "survive"
KILL = "kill"


class World:
    """Everything about one order that survives a kill, apart from the journal.

    Attributes:
        choices: The fates, the lookup and the kill so far. After those of `script`, each is the first option.
        branches: The scripts that would have chosen another option after `script`.
        has_seen_failure: Whether the journal has received a permanent failure, and has had the time to record it.
    """

    def __init__(self, order: str, now: datetime, script: Sequence[str]) -> None:
        self.order = order
        self.clock = ManualClock(now)
        self.provider = Provider(self.clock, memory_seconds=WINDOW_SECONDS + GRACE_SECONDS)
        self._script = list(script)
        self.choices: list[str] = []
        self.branches: list[list[str]] = []
        self.attempts = 0
        self.lookup: Lookup | None = None
        self.was_killed = False
        self.has_seen_failure = False
        self.has_resent = False

    def charge(self) -> str:
        self.attempts += 1
        self.may_die("before-request")
        self.has_resent |= self.has_seen_failure
        fate = Fate(self._choose(FATES)) if self.attempts <= ATTEMPTS else Fate.SUCCEED
        try:
            status = self.provider.send(current_attempt().idempotency_key, fate)
        except (PermanentError, TimeoutError) as error:
            self.may_die("before-record")
            self.has_seen_failure |= isinstance(error, PermanentError)
            raise
        self.may_die("before-record")
        return status

    def look_up(self) -> str | None:
        if self.lookup is None:
            self.lookup = Lookup(self._choose(LOOKUPS))
            self.may_die("in-lookup")
        return self.provider.look_up(current_attempt().idempotency_key, self.lookup)

    def may_die(self, stage: str) -> None:
        """Let the history choose whether the process is killed here. It has at most one kill."""
        if self.was_killed or self.attempts > ATTEMPTS:
            return
        if self._choose([SURVIVE, f"{KILL}-{stage}"]) != SURVIVE:
            self.was_killed = True
            send_to_parent(self)
            crash()

    def _choose(self, options: Sequence[str]) -> str:
        choice = options[0]
        if not self._script:
            self.branches += [[*self.choices, option] for option in options[1:]]
        elif self._script[0] in options:
            choice = self._script.pop(0)
        if choice != SURVIVE:
            self.choices.append(choice)
        return choice


class Shop:
    """One process of the shop. It serves one order after another."""

    def __init__(self, route: str, location: str, world: World) -> None:
        self._route = route
        self._world = world
        self._cancelled: set[str] = set()
        self._journal = journal.open(
            location,
            create=True,
            clock=lambda: self._world.clock(),  # noqa: PLW0108 - each order has another world
            logger=RecordingLogger(),
            uncertain_after_grace=route == "saga",
        )

    def close(self) -> None:
        self._journal.close()

    def serve(self, world: World) -> str:
        """Work until the order has ended. Return "accepted", "failed", or the reason why it needs an operator."""
        self._world = world
        for _ in range(ROUNDS_MAX):
            attempts = world.attempts
            ending = self._recover()
            if ending is not None:
                return ending
            if world.attempts > attempts:
                world.may_die("after-record")
                world.clock.advance(RETRY_SECONDS)
            else:
                world.clock.advance(GRACE_SECONDS)
        return "stuck"

    def _recover(self) -> str | None:
        order = self._world.order
        event = self._journal.append(order, "placed", op_id="placed")
        settled = self._journal.recover(0, intents=self._intents, stream=order)
        if settled.stopped:
            record = self._journal.get_effect(event.effect_key("charge"))
            return "uncertain" if record and record.phase == "uncertain" else None
        has_failed = order in self._cancelled if self._route == "saga" else settled.failed_permanently
        return "failed" if has_failed else "accepted"

    def _intents(self, event: Committed) -> list[Intent]:
        def cancel(_error: EffectFailedError) -> list[Intent]:
            return [Intent(event.effect_key("cancel"), lambda: self._cancelled.add(event.stream), idempotent="forever")]

        intent = Intent(
            event.effect_key("charge"),
            run=self._world.charge,
            reconcile=self._world.look_up,
            idempotent=WINDOW_SECONDS,
            permanent=PermanentError,
            on_permanent_failure=cancel if self._route == "saga" else None,
        )
        return [intent]


def serve_until_killed(route: str, location: str, world: World) -> None:
    Shop(route, location, world).serve(world)
