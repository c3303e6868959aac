"""The workload in which customers cancel sagas while `Saga.run` and workers start, retry and wait to send steps."""

from __future__ import annotations

import json
from collections import Counter
from functools import partial
from typing import Any, Final

from journal import Journal, NotPerformed, Refused, Retry, Saga, SagaState, Step, Undo
from journal._base.codec.keys import decode_key
from journal._base.format.records import FAILED, INTENT, OperationRecord, StoredEffectEvent
from journal._base.storage import StoredRow
from journal.sagas.decisions import TooLate
from tests.faults.simulation.audit import is_open
from tests.faults.simulation.processes import Process
from tests.faults.simulation.runs import RunSimulation
from tests.faults.simulation.simulation import Events, consumer_call
from tests.support.stubs import Boom

NAME: Final = "order"
NOTIFICATION: Final = "apologize"
LIMITED: Final = "bank"
"""The provider that has a rate limit."""
KINDS: Final = ("looked-up", "repeated", "harmless")
METHODS: Final = ("run", "consumer", "recover")
TROUBLES: Final = ("refuses", "refuses", "loses requests", "loses replies")
RETRY: Final = Retry(initial=0.01, maximum=0.1)
REQUEST_SECONDS: Final = 0.005
CALM_RUNS_MAX: Final = 5
GAP_SECONDS: Final = 600
"""The time between two runs without faults, which outlasts any backoff."""
BEFORE_FIRST: Final = "cancellations before a step's first attempt"
BEFORE_RETRY: Final = "cancellations before the retry of a failed step"
BEFORE_LIMITED: Final = "cancellations before a step with a rate limit"
IN_RUN: Final = "cancellations during Saga.run"
REPEATS: Final = "steps in doubt that were repeated after a cancellation"
UNDOS: Final = "undos"


class SagaProcess(Process):
    """Has the saga's reducer and the rate limit."""

    def __init__(self, sim: CancellationSimulation) -> None:
        self.reducer = sim.saga.reducer
        self._sim = sim
        super().__init__(sim)

    def hooks(self) -> dict[str, Any]:
        return {"rate_limits": {LIMITED: self._sim.rate}}


class CancellationSimulation(RunSimulation):
    """Each round starts a few orders, and cancels them at random moments.

    Attributes:
        rate: The requests per second that each process may send to the `LIMITED` provider.
    """

    name = "cancellations"
    process_type = SagaProcess
    rejections = (TooLate,)

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings)
        self._fault_levels = (0.0, 0.0, 0.0, 0.0, 0.01)
        self.fault_probabilities = {"always-silent": 0, "request-fails": self.setting("request-fails", 0, 0.5, 0.8)}
        self.rate = self.setting("rate", 2, 10)
        self._methods = self.setting("methods", METHODS, METHODS, ("run",), ("consumer",))
        self._limited_share = self.setting("limited", 0, 0.5, 1)
        self._overtaking_share = self.setting("overtaking", 0, 0.5, 1)
        self._steps = [self._new_step(f"step-{number}") for number in range(self.random.randint(2, 3))]
        if self.chance(0.3):
            self._steps.append(self._new_step("ship", "impossible"))
        apology = Step(NOTIFICATION, partial(self._send, "step", NOTIFICATION), idempotent="forever")
        self.saga = Saga(NAME, str, self._steps, on_undone=apology)
        self._orders: list[str] = []
        self._done: Counter[tuple[str, str, str]] = Counter()  # the providers' books, by the key of an effect
        self._cancelled_at: dict[str, int] = {}  # by stream, the position of the cancellation
        self.coverage.clear()
        self.coverage.update(dict.fromkeys([BEFORE_FIRST, BEFORE_RETRY, BEFORE_LIMITED, IN_RUN, REPEATS, UNDOS], 0))

    def _new_step(self, name: str, undo: Any = None) -> Step[str]:
        kind = "looked-up" if undo else self.random.choice(KINDS)
        provider = LIMITED if self.chance(self._limited_share) else None
        run = partial(self._send, "step", name)
        if kind == "harmless":
            return Step(name, run, undo=None, on_uncertain="continue", provider=provider)
        undo = undo or Undo(partial(self._send, "undo", name), idempotent="forever")
        if kind == "repeated":
            return Step(name, run, undo=undo, idempotent="forever", reconcile="repeat", provider=provider)
        return Step(name, run, undo=undo, reconcile=partial(self._look_up, name), provider=provider)

    # The providers

    def _send(self, kind: str, name: str, order: SagaState[str], _result: object = None) -> str:
        self.check_alive()
        trouble = self.random.choice(TROUBLES) if self.injects("request-fails") else None
        if trouble in (None, "loses replies"):
            self._done[_stream_of(order.id), kind, name] += 1
        self.sleep(REQUEST_SECONDS)
        if trouble == "refuses":
            raise NotPerformed("connection refused")
        if trouble:
            raise Boom("no answer")
        return "done"

    def _look_up(self, name: str, order: SagaState[str]) -> str:
        self.sleep(REQUEST_SECONDS)
        if not self._done[_stream_of(order.id), "step", name]:
            raise NotPerformed("not found")
        return "done"

    # The service and its customers

    def set_up(self) -> Events:
        return {}

    def _run_with_faults(self) -> None:
        for _ in range(self.setting("rounds", 1, 1, 2)):
            new = [str(len(self._orders) + number) for number in range(self.setting("orders", 1, 2, 3))]
            self._orders += new
            self.run_command("start", partial(self._store_orders, new))
            website = self._website = self.process_type(self)
            if "run" in self._methods:
                for order in new:  # They share a process, and so they wait for each other's permits.
                    run = partial(self.saga.run, id=order, input="basket")
                    self.start(f"run {order}", run, errors=(Boom, NotPerformed), process=website)
            if set(self._methods) != {"run"}:
                self.start_random_call()
            self._cancel_at_random(new)
            self.end_processes()

    def _store_orders(self, orders: list[str], j: Journal) -> None:
        for order in orders:
            self.saga.start(j, order, "basket")

    def start_random_call(self) -> None:
        """Start a worker in a process of its own."""
        method = self.random.choice([method for method in self._methods if method != "run"])
        concurrency = self.random.choice((1, 4))

        def work(j: Any) -> Any:
            if method == "recover":
                return self.saga.recover(j, concurrency=concurrency)
            return consumer_call("consumer", NAME, intents=self.saga.intents(j), concurrency=concurrency, retry=RETRY)(
                j
            )

        self.start(f"{method} with {concurrency}", work, process=self.process_type(self))

    def _cancel_at_random(self, orders: list[str]) -> None:
        horizon = self.random.choice((100, 300))
        cancellations = {self.random.randrange(horizon): order for order in orders if self.chance(0.7)}
        for step in range(horizon + 150):
            if order := cancellations.get(step):
                self._cancel(order)
            self.checked_step()

    def race_with_intent(self, intent: StoredEffectEvent) -> None:
        """Sometimes stall the calling thread until `cancel` has returned. Few would hit that moment by chance."""
        stream, kind, _ = decode_key(intent.key)
        share = self._overtaking_share * (1 if intent.attempts > 1 else 0.2)  # Leave some steps to be retried.
        if kind == "step" and self.has_faults and not self._website.is_closing and self.chance(share):
            self._cancel(_order_of(stream))
            self.wait_for(self.calls[-1])

    def _cancel(self, order: str) -> None:
        cancel = partial(self.saga.cancel, id=order)
        self.start(f"cancel {order}", cancel, errors=(Refused,), is_sync=True, process=self._website)

    # The checks

    def check_record(self, process: Process, row: StoredRow) -> None:
        record = row.record
        if isinstance(record, OperationRecord) and json.loads(record.payload).get("kind") == "cancelled":
            self.log(f"{process} cancels {record.stream} at position {row.position}")
            self._cancelled_at[record.stream] = row.position
            self._count_cancellation(record.stream)
        elif isinstance(record, StoredEffectEvent) and record.phase is INTENT:
            self._check_intent(row)

    def _check_intent(self, row: StoredRow) -> None:
        """Check that a step only follows a cancellation if its repeat has to tell whether an undo is needed."""
        stream, kind, name = key = decode_key(row.record.key)
        self.coverage[UNDOS] += kind == "undo"
        cancelled_at = self._cancelled_at.get(stream, row.position)
        if kind == "undo" or name == NOTIFICATION or row.position <= cancelled_at:
            return
        earlier = self.audit.history(key, row.position - 1)
        step = next(step for step in self._steps if step.name == name)
        if step.reconcile == "repeat" and is_open(earlier):
            self.coverage[REPEATS] += 1
        else:
            attempt = "retry" if earlier else "first attempt"
            self.check(False, f"{attempt} follows its saga's cancellation", key, row.position, cancelled_at)

    def _count_cancellation(self, stream: str) -> None:
        self.coverage[IN_RUN] += any(call.name.startswith(f"run {_order_of(stream)} ") for call in self.calls)
        for step in self._steps:
            history = self.audit.history((stream, "step", step.name))
            if not history or history[-1].phase is FAILED:
                self.coverage[BEFORE_RETRY if history else BEFORE_FIRST] += 1
                self.coverage[BEFORE_LIMITED] += step.provider == LIMITED
                return

    def recover_and_check(self) -> None:
        """Check that every saga ends, and that a cancelled one has undone exactly the steps that have happened."""
        self.log("faults end")
        self.has_faults, self.stall_probability = False, 0
        for _ in range(CALM_RUNS_MAX):
            self.clock_offset += GAP_SECONDS
            self.finish("recover", self.saga.recover)
            if not (unfinished := self.finish("list", self.saga.unfinished)):
                break
        self.check(not unfinished, "saga never ended", unfinished)
        for stream in map(_stream_of, self._orders):
            for step in self._steps:
                self._check_step(stream, step)

    def _check_step(self, stream: str, step: Step[str]) -> None:
        count, is_undone = self._done[stream, "step", step.name], self._done[stream, "undo", step.name] > 0
        is_cancelled = stream in self._cancelled_at
        self.check(count <= 1 or step.idempotent, "step was repeated", stream, step.name)
        if step.undo is not None:
            self.check(count or is_cancelled, "step was lost", stream, step.name)
            self.check(is_undone == (is_cancelled and count > 0), "undo doesn't match its step", stream, step.name)


def _stream_of(order: str) -> str:
    return f"{NAME}/{order}"


def _order_of(stream: str) -> str:
    return stream.removeprefix(f"{NAME}/")
