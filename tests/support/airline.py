"""A service whose trips need several providers, for the tests of one provider's outage."""

import contextlib
import itertools
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from journal import Committed, Intent, Journal, NotPerformed, Retry
from journal.admin import CursorStatus, OpenCircuit
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import TIMEOUT_SECONDS, wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}
QUICK = Retry(initial=0.001, maximum=0.001)
HOUR = 3600
DOWN = raising(TimeoutError("503 Service Unavailable"))
REFUSING = raising(NotPerformed("connection refused"))


def passengers(count: int, prefix: str = "passenger") -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


class Airline:
    """Runs the steps that each booking lists. A step's provider has its name, and a withdrawal releases the seat.

    The consumer has two workers, so four events in doubt reach a limit.

    Attributes:
        troubles: What happens before a step succeeds, by passenger or else by provider.
        options: Replaces the default options of a step's `Intent`.
        attempts: For each step, the passengers whose requests have reached it.
        done: For each step, the passengers for whom it has succeeded.
        positions: Each passenger's last event.
        withdrawn_elsewhere: The passengers who have withdrawn without an event in their stream.
    """

    def __init__(self, j: Journal, log: RecordingLogger, *, consumer: str = "trips") -> None:
        self.j = j
        self.troubles: dict[str, Callable[[], object]] = {}
        self.options: defaultdict[str, dict[str, Any]] = defaultdict(dict)
        self.attempts: defaultdict[str, list[str]] = defaultdict(list)
        self.done: defaultdict[str, list[str]] = defaultdict(list)
        self.positions: dict[str, int] = {}
        self.withdrawn_elsewhere: set[str] = set()
        self._log = log
        self._consumer = consumer
        self._op_ids = map(str, itertools.count())

    def book(self, *passengers: str, steps: list[str]) -> None:
        for passenger in passengers:
            self.positions[passenger] = self.j.append(passenger, steps, op_id=next(self._op_ids)).position

    def withdraw(self, passenger: str) -> None:
        self.positions[passenger] = self.j.append(passenger, "withdrawn", op_id=next(self._op_ids)).position

    def fail_without_a_streak(self, *passengers: str, step: str, trouble: Callable[[], object]) -> None:
        """Begin an outage in which these passengers have failed. Successes in between spare us the probes' pauses."""
        for passenger in passengers:
            regular = f"regular before {passenger}"
            self.book(regular, steps=[step])
            self.wait_for(regular)
            self.troubles[passenger] = trouble
            self.book(passenger, steps=[step])
            self.wait_for_failure(passenger)
            del self.troubles[passenger]
        self.troubles[step] = trouble

    def intents(self, event: Committed) -> list[Intent]:
        steps = ["release"] if event.data == "withdrawn" else event.data
        return [self._intent(step, event.stream) for step in steps]

    def _intent(self, step: str, passenger: str) -> Intent:
        options: dict[str, Any] = {"provider": step, "idempotent": 23 * HOUR}
        if step == "payments":
            options |= {"on_uncertain": "stop", "give_up_if": partial(self._has_withdrawn, passenger)}
        options |= self.options[step]
        return Intent((step, passenger), partial(self._send, step, passenger, options["provider"] or step), **options)

    def _has_withdrawn(self, passenger: str) -> bool:
        if passenger in self.withdrawn_elsewhere:
            return True
        return any(event.data == "withdrawn" for event in self.j.read(passenger))

    def _send(self, step: str, passenger: str, provider: str) -> None:
        self.attempts[step].append(passenger)
        if trouble := self.troubles.get(passenger) or self.troubles.get(provider) or self.troubles.get(step):
            trouble()
        self.done[step].append(passenger)

    def consumer(self, **options: Any) -> contextlib.AbstractContextManager[Any]:
        defaults: dict[str, Any] = {"concurrency": 2, "retry": Retry(initial=HOUR)}
        return self.j.consumer(self._consumer, intents=self.intents, start="beginning", **defaults | options)

    def status(self) -> CursorStatus:
        (cursor,) = self.j.admin.consumers()
        return cursor

    def failed_streams(self) -> set[str]:
        return {line.values["stream"] for line in self._log.named("consumer_failed")}

    def wait_for(self, *passengers: str) -> None:
        for passenger in passengers:
            self.j.wait_for_cursor(self._consumer, self.positions[passenger], only=True, timeout=TIMEOUT_SECONDS)

    def wait_for_failure(self, passenger: str) -> None:
        wait_until(lambda: passenger in self.failed_streams())

    def wait_for_circuit(self, circuit: OpenCircuit) -> None:
        wait_until(lambda: circuit in self.status().open_circuits)
