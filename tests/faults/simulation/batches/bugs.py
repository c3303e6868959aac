"""Planted bugs that do a row twice, hide it, or never finish it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from journal import Leftover
from journal._engine.effects import corrections
from journal._ops.reports import leftovers
from tests.faults.simulation.batches.workload import PRESETS
from tests.faults.simulation.bugs import REPEATS_BARE_INTENTS, Bug

_TWICE: Final = "done twice"
_MISSING: Final = "missing from left"
_DISAGREES: Final = "status disagrees"
_SMALL: Final[dict[str, Any]] = {"rows": 4}
_CORRECTIONS: Final[dict[str, Any]] = {"correct": 6, "request-fails": 0.3, "gives-up": False, "rows": 4}


def _ignoring(obstacle: str, violation: str, settings: dict[str, Any]) -> Bug:
    def find_obstacle(real: Any, *arguments: Any) -> Any:
        return None if real(*arguments) == obstacle else real(*arguments)

    return Bug(corrections, "_find_obstacle", find_obstacle, violation, settings)


def _editing_left(edit: Callable[[Leftover], Leftover | None], violation: str) -> Bug:
    return Bug(
        leftovers, "_add_effects", lambda real, *case: tuple(filter(None, map(edit, real(*case)))), violation, _SMALL
    )


def _omitting(state: str) -> Bug:
    return _editing_left(lambda item: None if item.state == state else item, f"{_MISSING}|{_DISAGREES}")


def _keep_first_result(real: Any, ctx: Any, *arguments: Any) -> Any:
    """Ignore the second reading, which follows an action of the operator. Each run has a process of its own."""
    return vars(ctx.store).setdefault("first_result", real(ctx, *arguments))


BATCH_BUGS: Final = {
    "script repeats a bare intent": REPEATS_BARE_INTENTS._replace(violation=_TWICE, settings={"kinds": ["bare"]}),
    # The correction is either sent too, or takes over the outcome of the old request and looks finished.
    "request in doubt is corrected": _ignoring(corrections._MAY_HAVE_HAPPENED, f"{_TWICE}|{_MISSING}", _CORRECTIONS),
    "handled failure is corrected": _ignoring(
        corrections._WAS_HANDLED, "done and compensated", _CORRECTIONS | {"handlers": 0.5}
    ),
    "rejected row is never corrected": Bug(
        corrections, "_is_revision", lambda *_: False, "healthy row never finishes", {"correct": 6, "troubles": 0.5}
    ),
    "left omits rejected rows": _omitting("failed-permanently"),
    "left omits parked rows": _omitting("parked"),
    "left omits conflicts": _omitting("conflict"),
    "left omits rows that haven't had a turn": _omitting("waiting"),
    "left misses a row that is resolved meanwhile": Bug(
        leftovers, "_read_result", _keep_first_result, _MISSING, PRESETS[3]
    ),
    "no leftover needs an operator": _editing_left(lambda item: replace(item, needs_operator=False), _DISAGREES),
    "every leftover needs an operator": _editing_left(lambda item: replace(item, needs_operator=True), _DISAGREES),
}
