"""Calling an effect or step with a key that retention may have deleted, or should have forgotten by now."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from journal._codec.keys import encode_key
from journal._core import tombstones
from journal._core.requests import Context, Read, Steps
from journal._core.stored_jobs.reading import state_keys
from journal._format.job_index import CALLERS, callee_key
from journal._format.records import CallRecord, ExpiredKey, StepRecord
from journal._store import PRUNED, Reader, Write
from journal._support.generics import T
from journal.errors import EffectPrunedError


def despite_retention(
    ctx: Context,
    call: CallRecord,
    attempt: Callable[[], Steps[T]],
    *,
    is_new: bool = True,
    before_write: Callable[[], None] = lambda: None,
) -> Steps[T]:
    """Run `attempt()`. If it meets the tombstone of the result `None`, put that result back and run it again.

    If the call `is_new`, so that it is no replay, a key that is older than `forget_after` is forgotten first.
    """
    if ctx.forgetter and call.is_keyed and is_new:
        before_write()
        yield from ctx.forgetter.forget_key(call)
    while True:
        try:
            return (yield from attempt())
        except EffectPrunedError as error:
            write = yield from Read(partial(_put_back, call, error, ctx.now()))
            if write is None:
                raise
        before_write()
        yield write


def _put_back(call: CallRecord, error: EffectPrunedError, now: int, reader: Reader) -> Write | None:
    """Return the write after which a call can be tried again, or `None` if its result is lost.

    The result gets its old time and a direct call, so that it expires as before unless a job uses it.
    """
    if encode_key(error.key) != call.key:  # It comes from a nested call.
        return None
    caller, *rows = reader.get([CALLERS + callee_key(call.kind, call.key), *state_keys(call)])
    row = next(filter(None, rows), None)
    if row is None or row.position != error.position:  # It has changed since the attempt.
        return Write()
    if not row.key.startswith(PRUNED):
        return None
    tombstone = tombstones.find(row)
    if not (isinstance(tombstone, ExpiredKey) and tombstone.is_none):
        return None
    result: Any = StepRecord(call.key, tombstone.finished_at, tombstones.NONE, tombstone.request)
    if call.kind == "effect":
        result = tombstones.accepted_event(tombstone, call.key)
    write = tombstones.remove_key(row, now)
    write.records = [result, *write.records]
    if caller is None:
        direct = CallRecord(b"", call.kind, call.key, call.name, is_keyed=True, at=tombstone.finished_at)
        write.records = [*write.records, direct]
        write.guards[CALLERS + callee_key(call.kind, call.key)] = 0
    return write
