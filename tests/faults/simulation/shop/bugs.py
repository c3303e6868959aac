"""Planted bugs in timers and handled failures, which show that the shop's invariants can fail."""

from __future__ import annotations

from typing import Any, Final

from journal._effects import handlers, ledger
from journal._timers import cron, firing, permission, setting
from journal._timers.firing import Firing
from recovery.settler import Settler
from tests.faults.simulation.bugs import Bug


def _fire_without_reading_again(
    real: Any, attempt: Firing, ticks: Any, successors: Any, reader: Any, stored: Any
) -> Any:
    """Fire a timer although a command has cancelled it since the poll."""
    assumed = {timer.stream: stored[timer.stream] or [timer] for timer in ticks}
    return real(attempt, ticks, successors, reader, assumed)


def _drop_later_timers(real: Any, *arguments: Any) -> Any:
    return {stream: [timer for timer in timers if timer.cron] for stream, timers in real(*arguments).items()}


def _continue_after_handler(real: Any, settler: Settler[Any, Any], operation: Any, handler: Any) -> Any:
    replaced = operation.effects[len(operation.outcomes) :]
    yield from real(settler, operation, handler)
    operation.effects += replaced


def _ignore_logged_failure(real: Any, call: Any, state: Any) -> Any:
    return None if call.logged else real(call, state)


def _handle_unconfirmed_failure(real: Any, call: Any, state: Any) -> Any:
    if state is not None and ledger.is_unconfirmed_failure(state.record):
        return state.record.error
    return real(call, state)


SHOP_BUGS: Final = {
    "command ignores a due timer": Bug(firing, "due_before_command", lambda *_: [], "late command won"),
    "firing ignores a cancellation": Bug(
        Firing, "_replace_timers", _fire_without_reading_again, "fired after it was cancelled"
    ),
    "firing drops the later timers": Bug(Firing, "_replace_timers", _drop_later_timers, "timer was dropped"),
    "firing ignores a corrected clock": Bug(
        Firing, "_check_still_due", lambda *_: None, "fired early", {"set_clock": 8, "restore": 0}
    ),
    "late timer holds no others": Bug(
        permission, "find_timer_holding_all", lambda *_: None, "held timer fired", {"set_clock": 4}
    ),
    "timers ignore a restore": Bug(
        permission, "is_restore_unconfirmed", lambda *_: False, "before the restore was confirmed"
    ),
    "unchanged timer gets a new ID": Bug(setting, "_is_same_timer", lambda *_: False, "changed its ID"),
    "cron makes up for every tick": Bug(cron, "latest_tick", lambda _real, timer, _now: timer, "never the latest"),
    "replaced intents run too": Bug(Settler, "_call_handler", _continue_after_handler, "replaced intent ran"),
    "restore forgets that a failure was handled": Bug(
        handlers, "unrecorded_failure", _ignore_logged_failure, "after it was compensated", {"restore": 1}
    ),
    "decline in doubt is handled": Bug(
        handlers,
        "unrecorded_failure",
        _handle_unconfirmed_failure,
        "failure became final|answer about an earlier",
        {"reply-lost": 0.4},
    ),
}
