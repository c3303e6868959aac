"""One consumer during an outage. There aren't any other faults, so that only the outage can delay an order."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, Final

import pytest
from greenlet import getcurrent

from journal import Committed, Intent, Journal, NotPerformed, RetryAfter
from journal._base.storage import Pending
from journal._engine.runtime import sync_driver
from journal._engine.runtime.watcher import Watcher
from tests.faults.simulation import processes, scheduler
from tests.faults.simulation.outages.delays import Delays
from tests.faults.simulation.outages.plans import ARRIVAL_SECONDS, Order, Plan
from tests.faults.simulation.processes import Process
from tests.faults.simulation.scheduler import SECOND, Loop, Thread
from tests.faults.simulation.simulation import Events, Simulation, consumer_call
from tests.support.stubs import Boom

REQUEST_SECONDS: Final = 0.02
TIMEOUTS_SECONDS: Final = (5, 30)
RETRY_AFTER_SECONDS: Final = (2, 60)
END_SECONDS: Final = ARRIVAL_SECONDS + 5
SPARE_SECONDS: Final = 30
"""A history with names may take this much longer than its twin, because their backoffs and probes are random."""
LONG_WAIT_SECONDS: Final = 3_600
"""Replaces the longest wait of a thread. Waking twice a second for nothing would make up most of the steps."""
STEPS_MAX: Final = 1_000_000
COMPARED: Final = "orders completed past a failed text, in the histories without names"
MANY_PROVIDERS: Final = "histories with 50 providers"


class FaultlessProcess(Process):
    """A process whose commits succeed. It skips the audit, which the other workloads provide."""

    def listen(self, **callbacks: Any) -> Any:
        return self.sim.store.listen(**callbacks)

    def _store(self) -> Any:
        return self.sim.store if self.closed_reason is None else super()._store()

    def _rejection(self, write: Pending) -> Exception | None:
        return None if self.closed_reason is None else super()._rejection(write)

    def _apply(self, write: Pending) -> Any:
        self.sim.store.commit(lambda: [write], 0)
        return write.result


def _poll_once(watcher: Watcher) -> None:
    """Find the commits that came before a wait. With only one process, each later commit wakes the call itself."""
    if watches := list(watcher._watches):
        watcher._poll(watches)


class OutageSimulation(Simulation):
    """Checks that healthy orders don't wait, and that naming the providers doesn't leave more orders incomplete.

    The journal's own work takes no time here. Once every thread is asleep, the clock jumps to the next timer.
    """

    name = "consumers"
    has_delays = True
    process_type = FaultlessProcess

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings)
        self.stall_probability = 0
        self.has_faults = False
        self.coverage.clear()
        self._seconds = 0.0
        self._has_names = self._settings.get("has-names", True)
        self._plan = Plan(self)
        self._orders = {order.stream: order for order in self._plan.orders}
        self._timeout = self.setting("timeout", *TIMEOUTS_SECONDS)
        self._retry_after = self.setting("retry-after", *RETRY_AFTER_SECONDS)
        self._delays = Delays(self, self._plan)
        self._passed_texts = 0  # the orders that were completed after a failed text
        self._passed_without_names = 0

    def run(self) -> int:
        if self._has_names and self._plan.is_comparable:
            twin = OutageSimulation(self.seed, self._settings | {"has-names": False})
            twin.run()
            self._passed_without_names = twin._passed_texts
        self.coverage.update({COMPARED: self._passed_without_names, MANY_PROVIDERS: int(self._plan.failing == 47)})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Watcher, "_run_poller", _poll_once)
            for module in (processes, scheduler, sync_driver):
                patch.setattr(module, "WAIT_SECONDS_MAX", LONG_WAIT_SECONDS)
            return super().run()

    # The clock

    def monotonic(self) -> float:
        return self._seconds

    def now(self) -> int:
        return round((self.clock_offset + self._seconds) * SECOND)

    def set_timer(self, waiter: Thread | Loop, seconds: float) -> None:
        # `timers` counts steps, so keep the microseconds as numbers that no step reaches.
        self.timers[waiter] = STEPS_MAX * 2 + math.ceil((self._seconds + seconds) * 1e6) + 1

    def step(self) -> None:
        if self.timers and not self.ready and not self.sleeping:
            first = min(self.timers.values())
            seconds = (first - STEPS_MAX * 2) / 1e6
            if self._has_names:
                self._delays.check_sleep(seconds - self._seconds)
            self._seconds = seconds
            self.timers.update({waiter: 0 for waiter, at in self.timers.items() if at == first})
        super().step()

    def log(self, text: str) -> None:
        self.trace.append(f"{self._seconds:>8.3f}  {text}")

    def _sleep(self, seconds: float) -> None:
        thread: Any = getcurrent()
        self.set_timer(thread, seconds)
        while thread in self.timers:
            thread.block()

    # The history

    def set_up(self) -> Events:
        self.log(f"{self._plan.concurrency} workers, {self._plan.failing} failing providers")
        options = {"intents": self._intents, "start": "beginning", "concurrency": self._plan.concurrency}
        self.start("consume", consumer_call("consumer", "orders", **options), is_sync=True)
        self.start_random_call()
        return {}

    def start_random_call(self) -> None:
        self.start("traffic", self._send_orders, is_sync=True)

    def _run_with_faults(self) -> None:
        self.set_up()
        while len(self.calls) == 2 and not self.violations:
            self.step()
            self.check(self.steps < STEPS_MAX, "livelock")

    def recover_and_check(self) -> None:
        counts = self._passed_texts, self._passed_without_names
        self.check(counts[0] >= counts[1], "fewer orders are completed with names than without", *counts)
        trace, self.trace = self.trace, []
        self._has_names = False  # Orders may wait from here on.
        self.any_process().shut_down()
        self.drain(self.step)
        self.trace = trace

    def _send_orders(self, j: Journal) -> None:
        """Append each order at its time, and return when the history is over."""
        for order in self._plan.orders:
            if order.arrives_at > self._seconds:
                self._sleep(order.arrives_at - self._seconds)
            if self.violations:
                return
            indexes = list(range(len(order.steps)))
            events = [[index] for index in indexes] if order.is_split else [indexes]
            j.append_all(order.stream, [(str(each), each) for each in events])
            self._delays.note_arrival(order)
            if order.is_healthy:
                self.log(f"{order.stream} arrives, and is healthy")
        self._sleep(END_SECONDS - self._seconds)
        # Trials only get half of the workers, rounded down, and so they take longer if they hang.
        slowdown = self._plan.concurrency / (self._plan.concurrency // 2) if self._plan.hangs else 1
        end = slowdown * END_SECONDS + SPARE_SECONDS
        while self._passed_texts < self._passed_without_names and self._seconds < end:
            self._sleep(1)

    def _intents(self, event: Committed) -> Iterable[Intent]:
        order = self._orders[event.stream]
        if order.steps[0].continues:
            return self._yield_intents(order, event.data)
        return [self._intent(order, index) for index in event.data]

    def _yield_intents(self, order: Order, indexes: list[int]) -> Iterator[Intent]:
        for index in indexes:
            yield self._intent(order, index)
            self._delays.note_passed(order, index)

    def _intent(self, order: Order, index: int) -> Intent:
        step = order.steps[index]
        return Intent(
            (order.stream, index),
            partial(self._request, order, index),
            provider=step.provider if self._has_names else None,
            idempotent=step.idempotent,
            on_uncertain="continue" if step.continues else None,
        )

    def _request(self, order: Order, index: int) -> None:
        step = order.steps[index]
        self.log(f"{order.stream} calls {step.provider}, which {step.trouble or 'answers'}")
        self._delays.note_request(order, step)
        self._sleep(self._timeout if step.trouble == "hangs" else REQUEST_SECONDS)
        self._delays.note_reply(order, index)
        match step.trouble:
            case None:
                self._passed_texts += order.steps[0].continues
            case "refuses":
                raise NotPerformed("connection refused")
            case "throttles":
                raise RetryAfter(self._retry_after)
            case _:
                raise Boom("no answer")
