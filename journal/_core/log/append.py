"""Appending operations."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final
from uuid import UUID

import msgspec
from msgspec.structs import replace

from journal import _store
from journal._codec.keys import check_name
from journal._codec.payloads import TypeMismatchError, ValueRejectedError, decode_json
from journal._core import tombstones
from journal._core.log import replicas, snapshots
from journal._core.log.hooks import Hooks, State, as_hook
from journal._core.log.schemas import Schema
from journal._core.log.streams import FIRST_EPOCH, Epoch, epoch_of, sequence_of
from journal._core.requests import Context, Steps
from journal._core.validation import check_int, check_iterable, check_stream
from journal._format.records import (
    ERASED_PREFIX,
    CompactionRecord,
    JobRecord,
    OperationRecord,
    ReplicaRecord,
    ResetRecord,
    is_erased,
)
from journal._support.sizes import ACTOR_BYTES_MAX, OP_ID_BYTES_MAX, STREAM_BYTES_MAX, VALUE_BYTES_MAX
from journal.errors import IdentityConflictError, InvalidOperationError, SequenceConflictError
from journal.values import AlreadyCommitted, Committed

EPOCHS_CACHED_MAX: Final = 16_384
"""The size limit of `Hooks.epochs`, which caches the epochs of compacted and reset streams.

A cache miss only makes `append` try its write a second time.
"""

Draft = tuple[bytes, Any]
"""An operation's payload, and the value decoded from it."""
_Result = Committed | AlreadyCommitted


_Request = _store.Write | _store.Decision
Commit = Callable[[_Request, list[OperationRecord]], Steps[_store.Receipt | _store.Conflict]]
"""Commits the request that appends some operations, with changes of its own."""


class Encoded(msgspec.Struct, frozen=True):
    """Operations for `append` that are already encoded, by op_id, and the function that commits them.

    `parent` is the job that submits them, if any.
    """

    drafts: dict[str, Draft]
    commit: Commit
    parent: JobRecord | None = None


def extended(request: _Request, extra: _store.Write) -> _Request:
    """Return a request that also has the guards, records and rows of `extra`, after its own, and its `restored_at`."""
    if isinstance(request, _store.Decision):
        return _store.Decision(lambda reader, cache: _extend(request.decide(reader, cache), extra))
    return _extend(request, extra)


def _extend(write: _store.Write, extra: _store.Write) -> _store.Write:
    records, rows = [*write.records, *extra.records], [*write.rows, *extra.rows]
    return replace(write, guards=write.guards | extra.guards, records=records, rows=rows, restored_at=extra.restored_at)


def append(  # noqa: PLR0917 - the parameters of `Journal.append_all`
    ctx: Context,
    hooks: Hooks,
    stream: str,
    operations: Iterable[tuple[str | UUID, Any]] | Encoded,
    actor: str,
    expected: int | None,
    schema: Schema | None = None,
    *,
    replica: str | None = None,
) -> Steps[list[_Result]]:
    """Append `(op_id, operation)` pairs atomically. If given, `schema` encodes them instead of `hooks.schema`.

    To avoid a read, the first write assumes that the cached epoch is current and that every op_id is new. If not, the
    store returns a `Conflict` with the current epoch and the existing operations, and the rest are written again.
    """
    stream = check_stream(stream)
    actor = check_name(actor, "actor", ACTOR_BYTES_MAX, empty=True)
    if expected is not None:
        check_int(expected, "expected", 0)
    if replica is not None:
        replica = check_name(replica, "replica", STREAM_BYTES_MAX)
    schema = schema or hooks.schema
    commit, parent = None, None
    if isinstance(operations, Encoded):
        op_ids, drafts = list(operations.drafts), operations.drafts
        commit, parent = operations.commit, operations.parent
    else:
        op_ids, drafts = encode_operations(schema, stream, operations)
    epoch = hooks.epochs.get(stream, FIRST_EPOCH)
    results: dict[str, _Result] = {}
    new = drafts
    while new:
        at, number = ctx.now(), epoch.number
        guards, records = {_store.EPOCHS + stream.encode(): epoch.position}, []
        for op_id, (payload, _) in new.items():
            guards[_store.identity_key(stream, number, op_id)] = 0
            records.append(OperationRecord(stream, number, op_id, actor, at, _store.digest(payload), payload))
        if expected is None and replica is None and not hooks.run_on_append:
            write = _store.Write(guards, records)
            reply: _store.Receipt | _store.Conflict = (yield from commit(write, records)) if commit else (yield write)
        else:
            reply = yield from _commit_checked(hooks, guards, records, expected, commit, replica=replica)
        if isinstance(reply, _store.Receipt):
            sequence, offset = reply.sequence, reply.position - reply.sequence
            for op_id, (_, value) in new.items():
                results[op_id] = Committed(stream, sequence, sequence + offset, op_id, actor, at, value, False, number)
                sequence += 1
            break
        epoch = _cache_epoch(hooks, stream, reply.rows[_store.EPOCHS + stream.encode()])
        if epoch.number == number:
            for op_id, draft in new.items():
                row = reply.rows[_store.identity_key(stream, number, op_id)]
                if row and not (ctx.forgetter and (yield from ctx.forgetter.forget_id(row, parent))):
                    results[op_id] = _answer_repeat(schema, tombstones.operation_of(row), epoch, actor, draft)
        else:
            results.clear()
        new = {op_id: draft for op_id, draft in drafts.items() if op_id not in results}
    return _in_order(op_ids, results)


def encode_operations(
    schema: Schema, stream: str, operations: Iterable[tuple[str | UUID, Any]]
) -> tuple[list[str], dict[str, Draft]]:
    """Encode `(op_id, operation)` pairs. Return `(all op_ids in order, {op_id: (JSON, value decoded from it)})`."""
    op_ids: list[str] = []
    drafts: dict[str, Draft] = {}
    dump = schema.type_codec.dump
    for item in check_iterable(operations, "operations"):
        if not isinstance(item, tuple | list) or len(item) != 2:
            raise TypeError(f"operations must be pairs of op_id and operation, but item {len(op_ids)} is not")
        op_id, operation = item
        op_id = check_name(op_id, "op_id", OP_ID_BYTES_MAX)
        try:
            draft = dump(operation, VALUE_BYTES_MAX)
            if schema.upcasts:
                draft = draft[0], schema.decode(draft[0])
        except (ValueRejectedError, TypeMismatchError) as error:
            raise InvalidOperationError(stream, op_id, str(error)) from error
        first = drafts.setdefault(op_id, draft)
        if first is not draft and first[0] != draft[0] and schema.fingerprint(first[1]) != schema.fingerprint(draft[1]):
            raise IdentityConflictError(stream, op_id, 0)
        op_ids.append(op_id)
    return op_ids, drafts


def _commit_checked(
    hooks: Hooks,
    guards: dict[bytes, int],
    records: list[OperationRecord],
    expected: int | None,
    commit: Commit | None,
    *,
    replica: str | None,
) -> Steps[_store.Receipt | _store.Conflict]:
    """Commit operations if the guards hold, the stream's sequence is as expected, and the hooks accept them.

    A new replica is bound in the same commit. The position in the receipt is that of the first operation.
    """
    stream = records[0].stream

    def decide(loaded: State | None, reader: _store.Reader, cache: _store.DecisionCache) -> _store.Write:
        binding = replicas.bind(reader, replica, records[0])
        stream_row, epoch_row, *identities = reader.get([_store.STREAMS + stream.encode(), *guards])
        epoch, sequence = epoch_of(epoch_row), sequence_of(stream_row)
        if any(identities) or epoch.position != guards[_store.EPOCHS + stream.encode()]:
            return _store.Write(guards)  # positions are provisional here, but final in the resulting conflict
        if expected is not None and expected != sequence:
            raise SequenceConflictError(stream, sequence, expected)
        if hooks.reducer is None:
            for record in records:
                hooks.check(stream, record.op_id, record.actor, record.payload, None)
            return _store.Write(guards, [*binding, *records])
        projector = snapshots.Projector(hooks, stream)
        state = cache.get((State, stream))
        if state is None or (state.epoch, state.sequence) != (epoch.number, sequence):
            loaded = loaded if generation == hooks.states.generation else None
            state = cache[State, stream] = projector.current(reader, epoch, sequence, loaded)
        state, rows = projector.snapshot_if_due(reader, epoch, projector.apply_new(state, records))
        cache[State, stream] = state
        return _store.Write(guards, [*binding, *records], rows, answer=state)

    loaded, generation = None, hooks.states.generation
    while True:
        with contextlib.suppress(snapshots.StaleStateError):
            decision = _store.Decision(partial(as_hook, decide, loaded))
            reply = (yield from commit(decision, records)) if commit else (yield decision)
            if isinstance(reply, _store.Receipt) and isinstance(reply.write.records[0], ReplicaRecord):
                reply = replace(reply, position=reply.position + 1)
            if isinstance(reply, _store.Receipt) and hooks.reducer is not None:
                state = replace(reply.write.answer, position=reply.position + len(records) - 1)
                hooks.states.put(stream, state, generation)
            return reply
        generation = hooks.states.generation
        loaded = yield from snapshots.Projector(hooks, stream).catch_up()


def _cache_epoch(hooks: Hooks, stream: str, row: _store.Row[CompactionRecord | ResetRecord] | None) -> Epoch:
    epoch = epoch_of(row)
    if row is not None:
        if len(hooks.epochs) >= EPOCHS_CACHED_MAX:
            hooks.epochs.clear()
        hooks.epochs[stream] = epoch
    return epoch


def is_repeat(schema: Schema, record: OperationRecord, draft: Draft) -> bool:
    """Return whether a stored operation, read with the current type and its defaults, equals a new one."""
    payload, value = draft
    if record.payload_hash == _store.digest(payload):
        return True
    stored = record.fingerprint.removeprefix(ERASED_PREFIX)
    if record.payload:
        stored = schema.stored_fingerprint(record.payload)
    # A handle without the operation type may have compacted the stream.
    return stored in (schema.fingerprint(value), schema.fingerprint(decode_json(payload)))


def _answer_repeat(schema: Schema, row: _store.Row[OperationRecord], epoch: Epoch, actor: str, draft: Draft) -> _Result:
    """Return the earlier commit of a repeated op_id. Raise `IdentityConflictError` if the content or actor differs."""
    record = row.record
    identity = (record.stream, record.sequence, row.position, record.op_id, record.actor)
    envelope = Committed(*identity, record.at, record.payload, repeated=True, epoch=record.epoch)
    if not is_repeat(schema, record, draft) or record.actor != actor:
        if record.actor == actor and record.payload and schema.is_upcast(record.payload):
            schema.decode_operation(envelope)  # report a faulty upcast function instead of a conflict
        raise IdentityConflictError(record.stream, record.op_id, row.position)
    if row.position <= epoch.last_dropped or is_erased(record):
        return AlreadyCommitted(*identity, record.epoch)
    return schema.decode_operation(envelope)


def _in_order(op_ids: list[str], results: dict[str, _Result]) -> list[_Result]:
    """Return the result for each op_id, marked as repeated from its second occurrence on."""
    ordered = []
    for op_id in op_ids:
        ordered.append(result := results[op_id])
        if not result.repeated:
            results[op_id] = replace(result, repeated=True)
    return ordered
