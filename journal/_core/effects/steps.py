"""`Journal.step`: a computation whose result is recorded after it has run."""

from __future__ import annotations

from collections.abc import Callable
from operator import methodcaller
from typing import Any

import msgspec

from journal._codec.keys import encode_key
from journal._codec.payloads import TypeMismatchError, ValueRejectedError
from journal._core.effects.protocol import unreadable_result
from journal._core.requests import Acquire, CallbackError, Context, Read, Run, Steps
from journal._core.validation import check_function, describe_mistake
from journal._limits import VALUE_BYTES_MAX
from journal._records import ERASED, StepRecord
from journal._store import PRUNED, STEPS, Conflict, Row, Write, digest, shorten
from journal.errors import CorruptRecordError, EffectConflictError, EffectPrunedError


def step(
    ctx: Context,
    key: Any,
    body: Callable[[], Any],
    returns: Any,
    *,
    request: bytes | None = None,
    commit: Callable[[Write], Steps[Any]] | None = None,
) -> Steps[Any]:
    """Return a step's recorded result, running `body` first if there is none. See `Journal.step`.

    `App` passes two more arguments. `request` is the fingerprint of the step's arguments, which must match any recorded
    fingerprint. `commit` commits the write of the result, and can add records to it.
    """
    encoded_key = encode_key(key)
    check_function(body, "body", (), ctx.is_async)
    codec = ctx.codec.of(returns, "returns")
    row_key = STEPS + shorten(encoded_key)
    keys = (row_key, PRUNED + digest(row_key))

    def read() -> Steps[Row | None]:
        row: Row | None
        try:
            row, tombstone = yield Read(methodcaller("get", keys))
        except CorruptRecordError as error:
            raise CorruptRecordError(error.position, error.reason, key) from error
        if tombstone is not None:
            raise EffectPrunedError(key, tombstone.position)
        return row

    def run() -> Steps[Row | None]:
        try:
            value = yield Run(body)
        except Exception as error:
            raise CallbackError(error) from error
        try:
            record = StepRecord(encoded_key, ctx.now(), codec.dump(value, VALUE_BYTES_MAX)[0], request)
        except ValueRejectedError as error:
            problem = describe_mistake("body", value) or error
            raise TypeError(f"the result of step {key!r} cannot be stored: {problem}") from error
        write = Write(dict.fromkeys(keys, 0), [record])
        result = (yield from commit(write)) if commit else (yield write)
        return None if isinstance(result, Conflict) else Row(row_key, result.position, record)

    row = None
    while row is None and (row := (yield from read())) is None:
        if lease := (yield Acquire(row_key, key)):
            try:
                row = (yield from read()) or (yield from run())
            except Exception as error:
                lease.release(error)
                raise
            finally:
                lease.release()
    if request is not None and row.record.request not in (None, request):
        raise EffectConflictError(key, "the step was recorded with different arguments; use another key, or exclude=")
    if row.record.value == ERASED:
        raise EffectPrunedError(key, row.position)
    try:
        return codec.load(row.record.value)
    except (TypeMismatchError, msgspec.DecodeError) as error:
        raise unreadable_result(key, codec, row.position, error) from error
