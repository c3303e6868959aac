"""Planted bugs that miss a changed key, or stop a program that hasn't changed one."""

from __future__ import annotations

from typing import Any, Final

from recovery import orphans
from tests.faults.simulation.bugs import Bug

_REPEATED: Final = "step was repeated"


def _find_any_missing(_real: Any, work: Any) -> bytes | None:
    returned = {effect.encoded_key for effect in work.effects}
    return next((each.encoded_key for each in work.begun if each.encoded_key not in returned), None)


def _only_in_lists(real: Any, work: Any) -> Any:
    return real(work) if work.iterator is None else None


def _drop_stop(real: Any, *arguments: Any) -> Any:
    yield from real(*arguments)


RELEASE_BUGS: Final = {
    "renamed key isn't noticed": Bug(orphans, "find_replaced", lambda *_: None, _REPEATED, {"changes": ["rename"]}),
    "random key isn't noticed in a generator": Bug(
        orphans,
        "find_replaced",
        _only_in_lists,
        _REPEATED,
        {"changes": ["randomize"], "generators": 1, "request-fails": 0},
    ),
    "removed step stops its event": Bug(
        orphans, "find_replaced", _find_any_missing, "needless stop", {"changes": ["remove"]}
    ),
    "unfinished orphan is passed": Bug(
        orphans, "stop_at_unfinished", _drop_stop, "left in doubt", {"changes": ["remove"]}
    ),
}
