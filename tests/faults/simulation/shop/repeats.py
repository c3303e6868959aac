"""A bank that has idempotency keys but no lookup, so that its charges have `reconcile="repeat"`."""

from __future__ import annotations

import math
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from journal import NotPerformed
from journal._base.format.records import UNCERTAIN, StoredEffectEvent
from tests.faults.simulation.audit import is_open
from tests.faults.simulation.processes import current_call
from tests.faults.simulation.providers import Declined
from tests.faults.simulation.scheduler import SECOND
from tests.faults.simulation.shop.plans import Key, Step
from tests.faults.simulation.shop.steps import StepProvider
from tests.faults.simulation.shop.timers import DAY
from tests.support.attempts import current_entry

if TYPE_CHECKING:
    from tests.faults.simulation.shop.workload import ShopSimulation

WINDOWS: Final = (300, 1_000, DAY, None)
WEAKNESSES: Final = ("reply-lost", "reply-lost", "request-times-out", "request-lost", "request-rejected")

AFTER_ENDING: Final = "charges repeated after their order had ended"
AFTER_PATIENCE: Final = "charges repeated after their time had run out"
TURNED_AWAY: Final = "repeats turned away with a 401"
DECLINED: Final = "charges compensated after a repeat was declined"
EXPIRED: Final = "charges whose key expired in doubt"
EXPIRED_DURING_REPEAT: Final = "keys that expired between a repeat and its decline"
FORGOTTEN: Final = "repeats declined because the bank had forgotten their charge"
COUNTS: Final = (AFTER_ENDING, AFTER_PATIENCE, TURNED_AWAY, DECLINED, EXPIRED, EXPIRED_DURING_REPEAT, FORGOTTEN)


class KeyedProvider(StepProvider):
    """Answers a repeat with the first outcome, even a decline, until it forgets the key. It then decides again.

    As the guide advises, the intent declares a shorter period than the real one. The difference is `grace`, so that the
    request of an attempt that has timed out still finds the key.

    The journal can't notice that a key has expired if its clock goes back. Where that can happen, the bank therefore
    keeps its keys, although the declared period still ends. The checks are the same in both cases.
    """

    sim: ShopSimulation

    def __init__(self, sim: ShopSimulation, key: Key, step: Step) -> None:
        super().__init__(sim, key, step)
        choose = sim.random.choice
        self.deduplicates = True
        self.lookup = ""
        self.on_uncertain = None
        self.window = choose(WINDOWS)
        self.grace = choose((20, 100)) if sim.uses_time else 0
        self._weakness = choose(WEAKNESSES)
        self._weak_requests = choose((1, 1, 3))
        self._period = (self.window or math.inf) * SECOND
        self._forgets_at = -math.inf
        self._is_declined = False

    @property
    def has_reconcile(self) -> bool:
        return True

    @property
    def may_be_sent_after_ending(self) -> bool:
        return super().may_be_sent_after_ending or self._is_repeat()

    def _is_repeat(self) -> bool:
        """Return whether the current attempt follows one that may have happened."""
        return is_open(self.sim.audit.history(self.key, through=current_entry().previous))

    def check_wanted(self) -> None:
        if not self._is_repeat():
            super().check_wanted()
            return
        _, _, op_id, _ = self.key
        self.sim.check(not self.gave_up, "effect was sent after it was given up", self.key)
        self.sim.coverage[AFTER_ENDING] += self.sim.has_ended(op_id)
        self.sim.coverage[AFTER_PATIENCE] += self._spans_patience(self._sent_at)

    def run(self) -> Any:
        sim = self.sim
        is_live_repeat = self._is_repeat() and not current_call.get().process.is_killed
        if self.window and is_live_repeat and sim.chance(0.6):  # Few keys would expire just now by chance.
            sim.jump_clock(sim.random.choice((1, 2, 2)) * self.window)
        return super().run()

    def _receive(self, sent_at: int) -> Any:
        sim = self.sim
        if self._suffers("request-rejected"):
            return NotPerformed("unavailable")
        if self.requests > 1 and sim.chance(0.2):
            sim.coverage[TURNED_AWAY] += 1
            return _unauthorized()
        if self._suffers("request-lost"):
            return self._error_without_reply("request lost")
        if sim.now() >= self._forgets_at:
            self._decide(sent_at)
        if self._suffers("reply-lost"):
            return self._error_without_reply("reply lost")
        return Declined("card declined") if self._is_declined else self.proof

    def _decide(self, sent_at: int) -> None:
        """Treat a request as new, and store its outcome under the key."""
        sim = self.sim
        self._forgets_at = sim.now() + self._period + self.grace * SECOND if sim.uses_time else math.inf
        if self.deliveries:
            # The journal can't stop a repeat that it began in time, however late that arrives. Decline such a repeat,
            # as if the first charge had emptied the account. A later repeat is the journal's fault, and charges again.
            self._is_declined = sent_at < self.deliveries[0] + self._period
            sim.coverage[FORGOTTEN] += self._is_declined
        else:
            self._is_declined = sim.chance(0.5)
        sim.log(f"{self.key} is {'declined' if self._is_declined else 'delivered'}")
        if not self._is_declined:
            self.deliveries.append(sim.now())
            self._check_delivery()

    def check_record(self, entry: StoredEffectEvent) -> None:
        """Check that the charge doesn't need an operator while its key lives."""
        super().check_record(entry)
        sim = self.sim
        is_unconfirmed = entry.reason == "refusal-unconfirmed"
        if entry.phase is UNCERTAIN or is_unconfirmed:
            # After a restore, the period of a lost attempt counts from the backup, which can have any age.
            first_at = 0 if self.is_rewound else min(self.started_at)
            sim.check(sim.latest_time >= first_at + self._period, "operator is needed although the key lives", self.key)
        if not self.is_rewound:
            sim.coverage[EXPIRED] += entry.phase is UNCERTAIN
            sim.coverage[EXPIRED_DURING_REPEAT] += is_unconfirmed
            sim.coverage[DECLINED] += entry.reason == "handled" and is_open(sim.audit.history(self.key))


def _unauthorized() -> Declined:
    """Return what `run` raises if it takes every 4xx status for a decline, and its credentials have expired."""
    error = Declined("unauthorized")
    vars(error)["response"] = SimpleNamespace(status_code=401)
    return error
