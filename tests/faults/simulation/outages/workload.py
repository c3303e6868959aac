"""One consumer during an outage. There aren't any other faults, so that only the outage can delay an order."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, Final

from journal import Committed, Intent, Journal, NotPerformed, RetryAfter
from journal._base.storage import Pending
from tests.faults.simulation.outages import twins
from tests.faults.simulation.outages.delays import Delays
from tests.faults.simulation.outages.limits import Limits
from tests.faults.simulation.outages.plans import END_SECONDS, PRESETS, Order, Plan
from tests.faults.simulation.outages.restarts import Restarts
from tests.faults.simulation.outages.traffic import Traffic
from tests.faults.simulation.processes import Process
from tests.faults.simulation.simulation import Events, consumer_call
from tests.faults.simulation.timed import TimedSimulation
from tests.support.stubs import Boom

TIMEOUTS_SECONDS: Final = (5, 30)
RETRY_AFTER_SECONDS: Final = (2, 60)
SPARE_SECONDS: Final = 30
"""A history with names may take this much longer than its twin, because their backoffs and probes are random."""
STEPS_MAX: Final = 1_000_000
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


class OutageSimulation(TimedSimulation):
    """Checks that healthy orders don't wait, and that naming the providers doesn't harm the other orders.

    The journal's own work takes no time here.
    """

    name = "outages"
    process_type = FaultlessProcess

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings or PRESETS[seed % len(PRESETS)])
        self.stall_probability = 0
        self.has_faults = False
        self.coverage.clear()
        self._has_names = self._settings.get("has-names", True)
        self._plan = Plan(self)
        self._orders = {order.stream: order for order in self._plan.orders}
        self._timeout = self.setting("timeout", *TIMEOUTS_SECONDS)
        self._retry_after = self.setting("retry-after", *RETRY_AFTER_SECONDS)
        self._traffic = Traffic(self)
        self._delays = Delays(self, self._plan, self._traffic)
        self._limits = Limits(self, self._plan, self._traffic, has_names=self._has_names)
        self._restarts = Restarts(self)
        self._is_over = False
        self._service = self._service_without_names = twins.Service()
        self.coverage[MANY_PROVIDERS] = int(self._plan.failing == 47)
        self.coverage.update(dict.fromkeys(twins.COUNTS, 0))

    def run(self) -> int:
        if self._has_names and self._plan.is_comparable:
            twin = OutageSimulation(self.seed, self._settings | {"has-names": False})
            twin.run()
            self._service_without_names = twin._service
        return super().run()

    def check_sleep(self, seconds: float) -> None:
        if self._has_names and not self._is_over:
            self._delays.check_sleep(seconds)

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
        self._service = twins.measure(self._plan, self._traffic)
        if self._has_names and self._plan.is_comparable:
            twins.compare(self, self._plan, self._service, self._service_without_names)
        trace, self.trace = self.trace, []
        self._is_over = True
        self.any_process().shut_down()
        self.drain(self.step)
        self.trace = trace

    def _send_orders(self, j: Journal) -> None:
        """Append each order at its time, and return when the history is over."""
        for order in self._plan.orders:
            if order.arrives_at > self._seconds:
                self.sleep(order.arrives_at - self._seconds)
            if self.violations:
                return
            indexes = list(range(len(order.steps)))
            events = [[index] for index in indexes] if order.is_split else [indexes]
            self._traffic.arrived[order.stream] = order
            j.append_all(order.stream, [(str(each), each) for each in events])
            if order.is_healthy:
                self.log(f"{order.stream} arrives, and is healthy")
        self.sleep(END_SECONDS - self._seconds)
        # A lane is served in order of arrival, so a gateway that hangs may get every order's first text before any
        # second one. The first payments then come up to one round later than in the twin, but the last ones don't.
        rounds = len(self._orders) / self._plan.concurrency if self._plan.has_slow_requests else 0
        while self._seconds < END_SECONDS + SPARE_SECONDS + rounds * self._timeout and self._is_behind_twin():
            self.sleep(1)

    def _is_behind_twin(self) -> bool:
        return twins.measure(self._plan, self._traffic).passed_texts < self._service_without_names.passed_texts

    def _intents(self, event: Committed) -> Iterable[Intent]:
        order = self._orders[event.stream]
        if order.is_generator:
            return self._generate(order, event.data)
        return [self._intent(order, index) for index in event.data]

    def _generate(self, order: Order, indexes: list[int]) -> Iterator[Intent]:
        self._restarts.check_start(order)
        if order.render_seconds:
            self.log(f"{order.stream} renders")
            self.sleep(order.render_seconds)
        for index in indexes:
            yield self._intent(order, index)
            self._restarts.note_resumption(order, index)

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
        request = self._traffic.note_request(order, index)
        trouble = None if request.step.is_transient and request.is_retry else request.step.trouble
        self.log(f"{order.stream} calls {request.step.provider}, which {trouble or 'answers'}")
        self._limits.check_request(order, request)
        self.sleep(self._timeout if trouble in ("hangs", "is slow") else request.step.seconds)
        self._traffic.note_reply(order, index, has_succeeded=trouble in (None, "is slow"))
        self._delays.count_served(order)
        match trouble:
            case "refuses":
                raise NotPerformed("connection refused")
            case "throttles":
                raise RetryAfter(self._retry_after)
            case "errs" | "hangs":
                raise Boom("no answer")
        self._restarts.note_success(order)
