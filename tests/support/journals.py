"""Helpers that prepare and inspect journals through the public API."""

from pathlib import Path
from typing import Any

import msgspec

from journal import EffectFailedError, EffectUnresolvedError, Journal, NotPerformed, Reducer, Uncertain
from tests.support.stubs import Boom, Stub, unused
from tests.support.threads import wait_until

Key = str | tuple[str | int, ...]


def accept(j: Journal, key: Key, proof: Any = "proof", **options: Any) -> Any:
    """Record an accepted effect and return its outcome."""
    return j.effect(key, run=lambda: proof, reconcile=unused(), **options)


def leave_open(j: Journal, key: Key, error: BaseException | None = None, **options: Any) -> None:
    """Record an intent with no outcome and no running owner."""
    import pytest  # Imported here to halve the startup time of peer processes.

    with pytest.raises((EffectUnresolvedError, KeyboardInterrupt)):
        j.effect(key, run=Stub(error or Boom("boom")), reconcile=unused(), **options)


def wait_for_waiters(j: Journal, count: int) -> None:
    """Wait until `count` calls have joined the only effect that is in flight."""
    (call,) = j._handle.in_flight.unfinished()
    wait_until(lambda: len(call.waiters) == count)


def leave_failed(j: Journal, key: Key, why: str = "refused", **options: Any) -> None:
    """Record an effect that was not performed."""
    import pytest

    with pytest.raises(EffectFailedError):
        j.effect(key, run=Stub(NotPerformed(why)), reconcile=unused(), **options)


def leave_uncertain(j: Journal, key: Key, **options: Any) -> None:
    """Record an effect whose reconciliation found nothing."""
    leave_open(j, key, **options)
    assert j.effect(key, run=unused(), reconcile=Stub(None), **options) == Uncertain()


def phases(j: Journal, key: Key) -> list[str]:
    """Return the phases in the history of `key`, in order."""
    return [event.phase for event in j.store.history(key)]


def nested(depth: int) -> Any:
    """Return lists nested `depth` levels deep."""
    value: Any = []
    for _ in range(depth - 1):
        value = [value]
    return value


def data_file(path: Path) -> Path:
    """Return the path of the journal's LMDB data file."""
    (found,) = [name for name in path.rglob("*.mdb") if "lock" not in name.name]
    return found


def sum_reducer(*fields: str, **options: Any) -> Reducer:
    """Return a reducer whose state has `fields`, each the sum of `operation["n"]`."""
    state_type: Any = msgspec.defstruct("Tally", [(name, int, 0) for name in fields])

    def apply(state: Any, operation: Any) -> Any:
        return state_type(*(part + operation["n"] for part in msgspec.structs.astuple(state)))

    return Reducer(state_type, apply, state_type, **options)
