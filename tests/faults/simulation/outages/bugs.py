"""Planted bugs that let one provider's outage delay other work. Each comes with an outage that exposes it."""

from __future__ import annotations

from typing import Any, Final

from journal._engine.consumers.concurrent import coordinator
from journal._engine.consumers.events.effect_calls import ConsumerWork
from recovery.scheduling.providers import Providers
from recovery.scheduling.retry_queue import Backoff
from recovery.scheduling.scheduler import Scheduler
from recovery.scheduling.shares import Shares
from recovery.scheduling.turns import Turn
from tests.faults.simulation.bugs import Bug

_WAITS: Final = "healthy order waits"
_BUSY: Final[dict[str, Any]] = {"failing": 1, "orders": 70, "healthy": 8, "concurrency": 8}
PARTIAL_OUTAGE: Final = _BUSY | {"shape": "partial", "trouble": "hangs"}
DEAD_GATEWAY: Final = _BUSY | {"shape": "text events", "trouble": "errs", "healthy": 2}
MANY_DEAD: Final = _BUSY | {"shape": "one step", "trouble": "refuses", "failing": 20}
HANGING: Final = _BUSY | {"shape": "one step", "trouble": "hangs", "failing": 3, "timeout": 5}
THROTTLE: Final = _BUSY | {"shape": "one step", "trouble": "throttles", "retry-after": 60, "failing": 3}


def _with_every_answer(_real: Any, work: ConsumerWork) -> list[Any]:
    return [getattr(effect, "provider", None) for effect in work.effects[: len(work.outcomes)]]


def _also_blame_consumer(
    real: Any, scheduler: Scheduler[Any], turn: Turn[Any], backoff: Backoff, now: float, retry_after: float = 0
) -> None:
    if backoff.provider is not None and turn.kind != "retry":
        scheduler._breaker.note_failure()
        if turn.kind == "probe":
            scheduler._breaker.note_failed_probe(now, retry_after)
    real(scheduler, turn, backoff, now, retry_after)


OUTAGE_BUGS: Final = {
    "first request closes the circuit of a partial outage": Bug(
        coordinator, "answered_providers", _with_every_answer, _WAITS, PARTIAL_OUTAGE
    ),
    "dead gateway only gets probes": Bug(Providers, "reset_breakers", lambda *_: None, "fewer orders", DEAD_GATEWAY),
    "dead providers open the consumer's breaker": Bug(Scheduler, "fail", _also_blame_consumer, _WAITS, MANY_DEAD),
    "hanging providers take every worker": Bug(Shares, "allows", lambda *_: True, _WAITS, HANGING),
    "throttle pauses the whole consumer": Bug(Scheduler, "fail", _also_blame_consumer, _WAITS, THROTTLE),
}
