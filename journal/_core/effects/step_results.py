"""`Journal.step_result`: reading a step's result without running the step."""

from __future__ import annotations

from typing import Any

import msgspec

from journal import _store
from journal._codec.keys import encode_key
from journal._codec.payloads import TypeMismatchError
from journal._core.effects.protocol import unreadable_result
from journal._core.requests import Context
from journal._records import ERASED, StepRecord
from journal.errors import CorruptRecordError, EffectPrunedError
from journal.values import Found


def step_result(reader: _store.Reader, ctx: Context, key: Any, returns: Any) -> Found[Any] | None:
    """Return a step's recorded result, or `None` if there is none. See `Journal.step_result`."""
    row_key = _store.STEPS + _store.shorten(encode_key(key))
    codec = ctx.codec.of(returns, "returns")
    row: _store.Row[StepRecord] | None
    try:
        row, tombstone = reader.get([row_key, _store.PRUNED + _store.digest(row_key)])
    except CorruptRecordError as error:
        raise CorruptRecordError(error.position, error.reason, key) from error
    if tombstone is not None:
        raise EffectPrunedError(key, tombstone.position)
    if row is None:
        return None
    if row.record.value == ERASED:
        raise EffectPrunedError(key, row.position)
    try:
        return Found(codec.load(row.record.value))
    except (TypeMismatchError, msgspec.DecodeError) as error:
        raise unreadable_result(key, codec, row.position, error) from error
