"""Planted bugs that let one provider's outage harm other work. Each comes with an outage that exposes it."""

from __future__ import annotations

import math
from typing import Any, Final

from journal._base.primitives.requests import NoSlotError
from journal._engine.consumers.concurrent import coordinator
from journal._engine.consumers.events.effect_calls import ConsumerWork
from recovery.scheduling.backoffs import Backoff
from recovery.scheduling.bulkhead import Bulkhead
from recovery.scheduling.lanes import Lane, Provider
from recovery.scheduling.scheduler import Scheduler
from recovery.scheduling.slots import Slots
from recovery.scheduling.turns import Turn
from tests.faults.simulation.bugs import Bug
from tests.faults.simulation.outages.plans import (
    FEW_DEAD_TENANTS,
    FEW_MAILS,
    LONG_CALLS,
    MANY_IN_DOUBT,
    MANY_SLOW,
    UPLOADS,
)

_WAITS: Final = "healthy order waits"
_STARVES: Final = "starves its healthy tenants"
_BUSY: Final[dict[str, Any]] = {"failing": 1, "orders": 70, "healthy": 8, "concurrency": 8}
DEAD_GATEWAY: Final = _BUSY | {"shape": "text events", "trouble": "errs", "healthy": 2}
LAST_TEXTS: Final = _BUSY | {"shape": "last text", "trouble": "errs"}
MANY_DEAD: Final = _BUSY | {"shape": "one step", "trouble": "refuses", "failing": 20}
PARTIAL_OUTAGE: Final = MANY_IN_DOUBT | {"shape": "partial"}
HANGING: Final = _BUSY | {"shape": "one step", "trouble": "hangs", "failing": 3, "timeout": 5}
SLOW: Final = _BUSY | {"shape": "one step", "trouble": "is slow"}
SLOW_BACKLOG: Final = SLOW | {"timeout": 5, "backlog": 1, "healthy": 16}
THROTTLE: Final = _BUSY | {"shape": "one step", "trouble": "throttles", "retry-after": 60, "failing": 3}


def _with_every_answer(_real: Any, work: ConsumerWork) -> list[Any]:
    return [getattr(effect, "provider", None) for effect in work.effects[: len(work.outcomes)]]


def _also_blame_consumer(
    real: Any,
    scheduler: Scheduler[Any],
    turn: Turn[Any],
    backoff: Backoff,
    now: float,
    retry_after: float = 0,
    **options: Any,
) -> None:
    if backoff.provider is not None and not turn.is_retry:
        scheduler.breaker.note_failure()
        if turn.is_probe:
            scheduler.breaker.note_failed_probe(now, retry_after)
    real(scheduler, turn, backoff, now, retry_after, **options)


def _keep_common_slot(_real: Any, _slots: Slots, turn: Turn[Any]) -> None:
    turn.is_calling = True


def _halve_slots(real: Any, slots: Slots, provider: str | None) -> Any:
    return real(slots, provider) and (provider is None or 2 * len(slots.turns_at(provider)) < slots._concurrency)


def _hurry_texts(real: Any, *arguments: Any, will_be_passed: bool) -> None:
    real(*arguments, will_be_passed=False)


def _first_attempts_first(_real: Any, _bulkhead: Bulkhead, _name: str | None, provider: Provider) -> tuple[Lane, Lane]:
    return provider.first, provider.retries


def _end_turn_without_slot(real: Any, bulkhead: Bulkhead, turn: Turn[Any]) -> bool:
    if not real(bulkhead, turn):
        raise NoSlotError(None)
    return True


def _forget_idle(real: Any, bulkhead: Bulkhead, name: str | None) -> None:
    real(bulkhead, name)
    if name in bulkhead._idle:
        bulkhead.note_answer(name)


OUTAGE_BUGS: Final = {
    "dead providers open the consumer's breaker": Bug(Scheduler, "fail", _also_blame_consumer, _WAITS, MANY_DEAD),
    "throttle pauses the whole consumer": Bug(Scheduler, "fail", _also_blame_consumer, _WAITS, THROTTLE),
    "hanging providers get no extra threads": Bug(Slots, "next_check", lambda *_: math.inf, _WAITS, HANGING),
    "slow provider gets no extra threads": Bug(Slots, "next_check", lambda *_: math.inf, _WAITS, SLOW),
    "call to a slow provider starts in a common slot": Bug(
        Slots,
        "begin_call",
        _keep_common_slot,
        _WAITS,
        SLOW_BACKLOG,
    ),
    "provider has no limit of slots": Bug(Slots, "has_slot", lambda *_: True, "too many requests at one", SLOW),
    "extra threads have no limit": Bug(Slots, "count_spare", lambda *_: 1_000, "too many requests in all", MANY_SLOW),
    "retries take every slot": Bug(Slots, "count_retries", lambda *_: 0, "more than half of the slots", HANGING),
    "named provider gets half of the slots": Bug(Slots, "has_slot", _halve_slots, _STARVES, FEW_DEAD_TENANTS),
    "first request closes the circuit of a partial outage": Bug(
        coordinator, "answered_providers", _with_every_answer, "adds to many doubts", PARTIAL_OUTAGE
    ),
    "many doubts don't lower the limit": Bug(
        Bulkhead, "_has_many_doubts", lambda *_: False, "adds to many doubts", MANY_IN_DOUBT
    ),
    "answer elsewhere hurries a text": Bug(Bulkhead, "note_failure", _hurry_texts, "uses up the texts", LAST_TEXTS),
    "dead gateway only gets probes": Bug(Bulkhead, "note_work_behind", lambda *_: None, "fewer orders", DEAD_GATEWAY),
    "retry waits for all first attempts": Bug(
        Bulkhead, "_lanes_in_turn", _first_attempts_first, "starves a retry", LONG_CALLS
    ),
    "generator needs a common slot": Bug(
        Bulkhead, "take_common", _end_turn_without_slot, "generator restarts", UPLOADS
    ),
    "idle provider is forgotten": Bug(Bulkhead, "_update", _forget_idle, "loses more mails", FEW_MAILS),
}
