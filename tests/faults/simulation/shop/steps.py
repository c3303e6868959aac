"""What has really happened to each step of a saga. No restore changes these records."""

from __future__ import annotations

from contextvars import Context
from typing import TYPE_CHECKING, Any, Final

from journal import NotPerformed, Refused, Transaction
from journal._base.format.records import INTENT, StoredEffectEvent
from tests.faults.simulation.processes import Call, current_call
from tests.faults.simulation.providers import Declined, Provider
from tests.faults.simulation.scheduler import SECOND, pause
from tests.faults.simulation.shop.plans import Key, Step
from tests.support.attempts import current_entry

if TYPE_CHECKING:
    from tests.faults.simulation.shop.workload import ShopSimulation

WEAKNESSES: Final = ("request-rejected", "request-lost", "reply-lost", "request-times-out", "request-times-out", "")
"""The faults of which a provider suffers one at first, if its effect can give up or fail without a handler."""
WEAK_REQUESTS_MAX: Final = 6
THROTTLED_SUCCESS: Final = ("reply-lost", "retry-throttled")
"""The faults with which a request succeeds, but `run` raises `RetryAfter`. They would rarely coincide by chance."""
COMMAND_STEPS_MAX: Final = 100

IN_DOUBT: Final = "declines of a charge that had succeeded"
FAILED_UNHANDLED: Final = "permanent failures without a handler"
LEFT_TO_OPERATOR: Final = "declines in doubt with neither a handler nor a lookup"
UNWANTED_UNSENT: Final = "effects unwanted before their first request"
UNWANTED_SENT: Final = "effects unwanted after a request"
OUT_OF_TIME: Final = "effects that ran out of time"
AFTER_SILENCE: Final = "effects given up after a request without a reply"
GIVEN_UP_IN_DOUBT: Final = "effects given up in doubt"
GIVEN_UP_AGAIN: Final = "effects given up again after a restore"
FOUND: Final = "unwanted effects that a lookup found"
STORED: Final = "commands of consumers that stored their event"
STORED_AGAIN: Final = "such commands stored again after a restore"
RACES: Final = "such commands run by two workers at once"
REFUSED_UNHANDLED: Final = "refusals without a handler"
REFUSED_AFTER_SUCCESS: Final = "refusals of a command whose success a restore had lost"
COUNTS: Final = (
    IN_DOUBT,
    FAILED_UNHANDLED,
    LEFT_TO_OPERATOR,
    UNWANTED_UNSENT,
    UNWANTED_SENT,
    OUT_OF_TIME,
    AFTER_SILENCE,
    GIVEN_UP_IN_DOUBT,
    GIVEN_UP_AGAIN,
    FOUND,
    STORED,
    STORED_AGAIN,
    RACES,
    REFUSED_UNHANDLED,
    REFUSED_AFTER_SUCCESS,
)


class StepProvider(Provider):
    """A provider that never lies. It declines each charge at random, so a forbidden repeat may well succeed.

    Attributes:
        handled_by: The owner numbers of the processes that have called the step's `on_permanent_failure`.
        patience: The step's `give_up_after` in seconds, if it has one.
        has_failed: Whether a permanent failure without a handler has ended its event.
        gave_up: Why the effect has failed by giving up, if it has.
        is_in_doubt: Whether it gave up without knowing the outcome, which only `on_uncertain="continue"` allows.
        unwanted_in: The calls in which its `give_up_if` has returned `True`.
        is_rewound: Whether a restore may have lost some of its records.
        is_resent: Whether an operator may have allowed another attempt.
        started_at: The time of each intent, even if its process died before it could send the request.
    """

    def __init__(self, sim: ShopSimulation, key: Key, step: Step) -> None:
        super().__init__(sim, key)
        choose = sim.random.choice
        self.step = step
        self.handled_by: set[int] = set()
        self.is_unreliable = False
        self.run_timeout = self.window = None
        # Only a repeat can use up `give_up_after`, or be declined, while an attempt is in doubt.
        is_fragile = step.can_give_up or (step.is_charge and step.undo is None)
        if is_fragile:
            self.deduplicates = sim.chance(0.7)
        # `on_uncertain="continue"` must never pass a missing step. A lookup can therefore be inconclusive only if its
        # intent has a handler, or is repeated until it gives up.
        is_never_passed = step.undo is not None or (step.can_give_up and self.deduplicates)
        lookups = ["authoritative", "queryable"] if is_never_passed else ["authoritative"]
        self.lookup = choose([*lookups, ""] if self.deduplicates else lookups)
        self.patience = choose((10, 100, 1_000)) if step.can_run_out_of_time else None
        self.on_uncertain = self._choose_on_uncertain()
        is_plain = not step.can_give_up and step.undo is None
        if is_plain and sim.chance(sim.bare_share):
            self.make_bare()
        self.has_failed = False
        self.gave_up: str | None = None
        self.is_in_doubt = False
        self.unwanted_in: set[Call] = set()
        self.is_rewound = False
        self.is_resent = False
        self.started_at: list[int] = []
        self._weakness = choose(WEAKNESSES) if is_fragile else ""
        self._weak_requests = WEAK_REQUESTS_MAX
        self._first_faults = choose(((), THROTTLED_SUCCESS))
        self._sent_at: list[int] = []
        self._has_kept_silent = False

    def _choose_on_uncertain(self) -> str | None:
        if not self.step.can_give_up and self.step.undo is None:
            return None if self.step.is_charge else self.sim.random.choice((None, "continue"))
        if not (self.step.can_give_up and self.deduplicates):
            return None
        if self.step.undo is None and self.sim.chance(0.8):
            return "continue"
        return None if self.lookup else "stop"

    @property
    def may_stop_repeating(self) -> bool:
        return self.step.can_give_up

    @property
    def may_be_sent_after_ending(self) -> bool:
        """Whether the current attempt may start although its order has ended, as the repeat of a lost one may."""
        return self.is_rewound and self.deduplicates

    @property
    def is_abandoned(self) -> bool:
        """Whether the step's `undo`, if it has one, replaces the rest of its event."""
        return bool(self.handled_by or self.gave_up or self.has_failed)

    def run(self) -> Any:
        if not current_call.get().process.is_killed:
            self._sent_at.append(current_entry().at)
        try:
            return super().run()
        except BaseException as error:
            self._has_kept_silent |= not isinstance(error, NotPerformed)
            raise

    def check_wanted(self) -> None:
        """Check that a request may be sent, as far as giving up is concerned."""
        check, key = self.sim.check, self.key
        check(not self.gave_up, "effect was sent after it was given up", key)
        check(current_call.get() not in self.unwanted_in, "effect was sent after its condition was true", key)
        has_simple_history = self.sim.uses_time and not self.is_rewound and not self.is_resent
        if has_simple_history:
            check(not self._spans_patience(self._sent_at), "effect was sent after its time ran out", key)

    def _spans_patience(self, times: list[int]) -> bool:
        if self.patience is None or not times:
            return False
        return max(times) - min(times) >= self.patience * SECOND

    def _suffers(self, fault: str) -> bool:
        is_weak = fault == self._weakness and self.requests <= self._weak_requests
        is_first_fault = self.has_sdk_retries and self.requests == 1 and fault in self._first_faults
        return is_weak or is_first_fault or super()._suffers(fault)

    def _receive(self, sent_at: int) -> Any:
        sim = self.sim
        if self.step.is_charge and sim.chance(0.5):
            sim.log(f"{self.key} is declined")
            sim.coverage[IN_DOUBT] += bool(self.deliveries)
            return Declined("card declined")
        earlier_deliveries = len(self.deliveries)
        reply = super()._receive(sent_at)
        if len(self.deliveries) > earlier_deliveries:
            self._check_delivery()
        return reply

    def _check_delivery(self) -> None:
        check, key = self.sim.check, self.key
        check(len(self.deliveries) == 1, "duplicate delivery", key)
        check(not self.handled_by, "effect happened after it was compensated", key)
        may_still_arrive = self.is_in_doubt and not self.grace
        check(not self.gave_up or may_still_arrive, "effect happened after it was given up", key)

    def reconcile(self) -> Any:
        answer = super().reconcile()
        self.sim.coverage[FOUND] += answer is not None and current_call.get() in self.unwanted_in
        return answer

    def check_record(self, entry: StoredEffectEvent) -> None:
        """Observe a record of the effect, which has just been committed."""
        if entry.phase is INTENT:
            self.started_at.append(entry.at)
        elif entry.reason == "permanent" and entry.gave_up is None:
            self.sim.check(not self.deliveries, "charge that happened has failed permanently", self.key)
            self.sim.coverage[FAILED_UNHANDLED] += not self.has_failed
            self.has_failed = True
        elif entry.reason == "refusal-unconfirmed":
            self.sim.coverage[LEFT_TO_OPERATOR] += self.step.undo is None and not self.lookup

    def give_up(self, cause: str, *, is_in_doubt: bool) -> None:
        """Check that the effect may fail by giving up, and forbid further requests."""
        sim, key = self.sim, self.key
        sim.check(self.on_uncertain == "continue" or not is_in_doubt, "effect was given up in doubt", key)
        sim.check(is_in_doubt or not self.deliveries, "effect that happened was given up as if it hadn't", key)
        if self.gave_up:
            sim.check(cause == self.gave_up, "effect was given up again for another reason", key)
            sim.coverage[GIVEN_UP_AGAIN] += 1
            return
        if cause == "Unwanted":
            sim.check(self.unwanted_in, "wanted effect was given up", key)
            sim.coverage[UNWANTED_SENT if self._sent_at else UNWANTED_UNSENT] += 1
        else:
            sim.check(self._spans_patience(self.started_at), "effect ran out of time early", key)
            sim.coverage[OUT_OF_TIME] += 1
        sim.coverage[AFTER_SILENCE] += self._has_kept_silent
        sim.coverage[GIVEN_UP_IN_DOUBT] += is_in_doubt
        self.gave_up = cause
        self.is_in_doubt = is_in_doubt


class StepCommand:
    """The command of an `Execute`. It's also refused at random, so a forbidden repeat may well decide otherwise.

    Attributes:
        deliveries: The ID of its event each time that was stored, which only a restore can make more than once.
        handled_by: The owner numbers of the processes that have called its `on_refused`.
    """

    def __init__(self, sim: ShopSimulation, key: Key, step: Step) -> None:
        self.key = key
        self.step = step
        self.deliveries: list[str] = []
        self.handled_by: set[int] = set()
        self._sim = sim
        self._running = 0

    @property
    def is_abandoned(self) -> bool:
        """Whether the step's `undo` replaces the rest of its event."""
        return bool(self.handled_by)

    @property
    def event(self) -> str:
        """The event that the command appends."""
        _, _, op_id, name = self.key
        return f"{name} {op_id}"

    def linger(self) -> None:
        """Take long enough for another worker to start the same command."""
        sim = self._sim
        sim.coverage[RACES] += self._running > 0
        if sim.has_faults and not current_call.get().process.is_killed and sim.chance(0.3):
            stream, _, op_id, _ = self.key
            Context().run(sim.race, stream, op_id)  # A task would otherwise count as part of this command.
        self._running += 1
        try:
            pause(sim.random.randrange(COMMAND_STEPS_MAX) if sim.has_faults else 0)
        finally:
            self._running -= 1

    def decide(self, *, has_ended: bool) -> None:
        """Raise `Refused`, or return. A refusal that only blocks the stream must not last for ever."""
        sim = self._sim
        is_handled = self.step.undo is not None and not self.deliveries
        if is_handled and has_ended:
            raise Refused("the order has ended")
        if sim.chance(0.7 if self.deliveries else 0.3):
            sim.coverage[REFUSED_UNHANDLED] += self.step.undo is None
            sim.coverage[REFUSED_AFTER_SUCCESS] += self.step.undo is not None and bool(self.deliveries)
            raise Refused("out of stock")

    def store(self, op_id: str) -> None:
        """Check the command's event, which has just been committed."""
        sim = self._sim
        sim.check(not self.handled_by, "command succeeded after it was compensated", self.key)
        sim.check(not sim.awaits_confirmation(), "command ran before the restore was confirmed", self.key)
        sim.check(self.count_stored() == 1, "command stored its event twice", self.key)
        sim.check(set(self.deliveries) <= {op_id}, "command's event changed its ID", self.key)
        sim.coverage[STORED_AGAIN if self.deliveries else STORED] += 1
        self.deliveries.append(op_id)

    def count_stored(self) -> int:
        """Return how many of the journal's events are this command's."""
        return sum(event.data == self.event for event in self._sim.events())


def perform_step(tx: Transaction, stream: str, epoch: int, op_id: str, name: str) -> None:
    """Run the command of a step."""
    sim: Any = current_call.get().process.sim
    command = sim.sagas.commands[stream, epoch, op_id, name]
    order = tx.load(stream)
    sim.may_raise()
    command.linger()
    command.decide(has_ended=op_id in order.ended)
    tx.append(stream, command.event)
