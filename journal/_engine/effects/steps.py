"""`Journal.step`: a computation whose result is recorded after it has run."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

import msgspec

from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.keys import encode_key
from journal._base.format.packing import digest
from journal._base.format.records import StepRecord
from journal._base.format.tables import PRUNED, STEPS, shorten
from journal._base.primitives.requests import Acquire, CallbackError, Context, Read, Run, Steps
from journal._base.primitives.validation import check_function, describe_mistake
from journal._base.storage import Conflict, StoredRow, Write
from journal._base.support.sizes import VALUE_BYTES_MAX
from journal._engine.effects.results import load_result
from journal.errors import CorruptRecordError, EffectPrunedError, Key


class _StepCall:
    """One call of a step, with its validated arguments."""

    def __init__(self, ctx: Context, key: Key, body: Callable[[], Any], returns: object) -> None:
        self.ctx = ctx
        self.key = key
        self.encoded_key = encode_key(key)
        check_function(body, "body", (), ctx.is_async)
        self._body = body
        self._codec = ctx.codec.of(returns, "returns")
        self._keys = step_row_keys(self.encoded_key)
        self._row_key = self._keys[0]

    def read(self) -> Steps[StoredRow[StepRecord] | None]:
        """Read the recorded result."""
        try:
            row, tombstone = yield from Read(lambda reader: reader.get(self._keys))
        except CorruptRecordError as error:
            raise CorruptRecordError(error.position, error.reason, self.key) from error
        if tombstone is not None:
            raise EffectPrunedError(self.key, tombstone.position)
        return row

    def settle(self) -> Steps[StoredRow[StepRecord]]:
        """Return the result, running the step if there is none."""
        while True:
            row = None
            if lease := (yield from Acquire(self._row_key, self.key, self.encoded_key)):
                try:
                    row = yield from self.read()
                    if row is None:
                        row = yield from self._run()
                except Exception as error:
                    lease.release(error)
                    raise
                finally:
                    lease.release()
            # Another thread held the lock, or another process committed its result before ours. Use the stored result,
            # or two callers would continue with different values for the same step.
            if row is None:
                row = yield from self.read()
            if row is not None:
                return row

    def _run(self) -> Steps[StoredRow[StepRecord] | None]:
        try:
            value = yield Run(self._body)
        except Exception as error:
            raise CallbackError(error) from error
        try:
            data, _ = self._codec.dump(value, VALUE_BYTES_MAX)
        except ValueRejectedError as error:
            problem = describe_mistake("body", value) or error
            raise TypeError(f"the result of j.step {self.key!r} cannot be stored: {problem}") from error
        record = StepRecord(self.encoded_key, self.ctx.now(), data)
        write = Write(dict.fromkeys(self._keys, 0), [record])
        result = yield from write
        return None if isinstance(result, Conflict) else StoredRow(self._row_key, result.position, record)

    def value(self, row: StoredRow[StepRecord]) -> Any:
        """Decode a result."""
        return load_result(self.key, self._codec, row.position, row.record.value)


def step_row_keys(encoded_key: bytes) -> tuple[bytes, bytes]:
    """Return the keys of the rows for a step's result and for its tombstone."""
    row_key = STEPS + shorten(encoded_key)
    return row_key, PRUNED + digest(row_key)


def step(ctx: Context, key: Key, body: Callable[[], Any], returns: object) -> Steps[Any]:
    """Return a step's recorded result, running `body` first if there is none. See `Journal.step`."""
    call = _StepCall(ctx, key, body, returns)
    row = yield from call.read()
    if row is None:
        row = yield from call.settle()
    return call.value(row)


class CommandOutcome(msgspec.Struct, frozen=True):
    """The value of a command's step. `events` has their positions; a negative one is relative to the step."""

    module: str | None
    command: str
    events: list[int]


decode_outcome: Final = msgspec.json.Decoder(CommandOutcome).decode
_EVENT_ID: Final = re.compile(r"((?:[^#]|##)*+)(?:#\d+)?")


def event_positions(step: StoredRow[StepRecord]) -> list[int]:
    """Return the position of each event of a command whose step is not erased."""
    return [each if each > 0 else step.position + each for each in decode_outcome(step.record.value).events]


def command_event_id(key: str, number: int) -> str:
    """Return the `op_id` of a command's event. `number` counts the command's events in that stream, from 1."""
    op_id = key.replace("#", "##")  # Otherwise the key "a#2" would collide with the second event of "a".
    if number > 1:
        op_id += f"#{number}"
    return op_id


def command_key_in(op_id: str) -> str:
    """Return the key from which `command_event_id` would make an ID, or "" if the ID has another form."""
    match = _EVENT_ID.fullmatch(op_id)
    return match[1].replace("##", "#") if match else ""
