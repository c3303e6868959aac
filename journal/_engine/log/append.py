"""Appending events, and recognizing those that are already stored."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from operator import attrgetter
from typing import Any, Final
from uuid import UUID

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.errors import TypeMismatchError, ValueRejectedError
from journal._base.codec.keys import check_name
from journal._base.codec.payloads import decode_json
from journal._base.format import packing, tables
from journal._base.format.records import ERASED_PREFIX, OperationRecord, is_erased
from journal._base.primitives import holds
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.rows import get_all
from journal._base.primitives.validation import check_int, check_iterable, check_stream
from journal._base.support.sizes import ACTOR_BYTES_MAX, OP_ID_BYTES_MAX, STREAM_BYTES_MAX, VALUE_BYTES_MAX
from journal._engine.log.checks import CheckedWrite, Commit, check_conflict, extended, tagged, with_sequences
from journal._engine.log.hooks import Hooks
from journal._engine.log.metadata import decode_metadata, encode_metadata
from journal._engine.log.new_operation import Appended, NewOperation, WriteSize
from journal._engine.log.schemas import Schema
from journal._engine.log.streams import FIRST_EPOCH, Epoch, epoch_of
from journal._engine.log.tags import appending as tags
from journal.errors import IdentityConflictError, InvalidOperationError, JournalBusyError
from journal.values import AlreadyCommitted, Committed

Draft = tuple[bytes, Any]
"""An event's payload, and the value decoded from it."""
_Result = Committed | AlreadyCommitted
_has_erasures: Final = attrgetter("has_erasures")


def append(
    ctx: Context,
    hooks: Hooks,
    stream: str,
    operations: Iterable[tuple[str | UUID, Any]],
    actor: str,
    expected: int | None,
    *,
    replica: str | None = None,
    metadata: Mapping[str, str] | None = None,
) -> Steps[list[_Result]]:
    """Append `(op_id, event)` pairs atomically."""
    stream = check_stream(stream)
    actor = check_name(actor, "actor", ACTOR_BYTES_MAX, empty=True)
    sequences = {} if expected is None else {stream: check_int(expected, "expected", 0)}
    if replica is not None:
        replica = check_name(replica, "replica", STREAM_BYTES_MAX)
    json = encode_metadata(metadata, ctx.tracing)
    op_ids, drafts = encode_operations(hooks.schema, stream, operations, shared_bytes=len(actor) + len(json))
    distinct = [
        NewOperation(stream=stream, op_id=op_id, actor=actor, draft=draft, metadata=json)
        for op_id, draft in drafts.items()
    ]
    results = yield from commit_operations(ctx, hooks, distinct, sequences, replica=replica)
    return results if len(results) == len(op_ids) else _with_duplicates(results, op_ids)


def _with_duplicates(results: list[_Result], op_ids: list[str]) -> list[_Result]:
    """Return the result for each op_id, marked as repeated from its second occurrence on."""
    by_id = {result.op_id: result for result in results}
    ordered = []
    for op_id in op_ids:
        ordered.append(by_id[op_id])
        if not by_id[op_id].repeated:
            by_id[op_id] = replace(by_id[op_id], repeated=True)
    return ordered


def commit_operations(
    ctx: Context,
    hooks: Hooks,
    operations: list[NewOperation],
    expected: Mapping[str, int],
    *,
    replica: str | None = None,
    commit: Commit | None = None,
    is_indivisible: bool = False,
    is_authorized: bool = False,
    assumed_epochs: Mapping[str, Epoch] = {},
    used_streams: Collection[str] = (),
) -> Steps[list[_Result]]:
    """Commit the events that aren't stored yet, and return a result for each of `operations`, in order.

    `operations` must not contain the same ID twice for one stream.

    To avoid a read, the first write assumes that the cached epochs are current and that every op_id is new. If not, the
    store returns a `Conflict` with the current epochs and the existing events, and the rest are written again.

    Any events that wait in the outbox for these streams have to be appended first. This function drains them, unless
    you pass your own `commit` function, in which case you have to.

    If `commit` guards the epochs of some streams, pass those as `assumed_epochs`. The guards of `commit` override this
    function's guards for the same keys, so both must assume the same epochs. For a command, pass every stream that it
    has used as `used_streams`.

    Raises:
        IdentityConflictError: An op_id is stored with other content, or `is_indivisible` is set and some of the events
            are already stored, but one earlier commit hasn't stored them all. Also raised for an op_id that was erased
            in an earlier epoch.
        JournalBusyError: Other processes kept building a tag that this handle lacks until `wait_timeout` had passed.
            Also raised if a stream is on hold after a restore and this isn't the next lost request that the stream is
            waiting for, or if a stream has an enqueued event that this handle can't append.
    """
    assumed_empty = ctx.assumed_empty
    if ctx.drains_outbox and commit is None and assumed_empty is None:
        yield from _drain_first(ctx, hooks, operations, expected)
    epochs = _epochs_of(hooks, operations, None)
    epochs.update(assumed_epochs)
    results: dict[NewOperation, _Result] = {}
    new = operations
    are_new = False  # whether a conflict has shown that none of `new` is a repeat
    tag_deadline = None
    hold_guards: dict[bytes, int] = {}
    while new:
        if any(map(_has_erasures, epochs.values())):
            yield from _check_not_erased(new, epochs)
        guards, records = guards_and_records(new, epochs, ctx.now())
        # A stream whose events were all repeats gets no record, so the commit must leave its state alone.
        written_epochs = {each.stream: epochs[each.stream] for each in new}
        restored_at = ctx.store.restored_at
        if ctx.store.is_restored:  # Assume that nothing is held, until a conflict shows otherwise.
            keys = map(holds.hold_key, [*written_epochs, *used_streams])
            hold_guards = {key: hold_guards.get(key, 0) for key in keys}
            guards |= hold_guards
        conflict = None
        tagging = storage.Write()  # If the tags raise, there is a conflict and nothing is written.
        try:
            # If the server has failed over without this handle knowing, a stream may be on hold although we have no
            # guard for that. This is safe, because the write's `restored_at` will be out of date, and the store will
            # reject it.
            tagging = yield from tags.prepare(ctx, hooks, new, restored_at, are_new=are_new)
            guards |= tagging.guards
        except InvalidOperationError:
            # A tag's function has raised. If the event is already stored, the retry must still succeed, so check for a
            # repeat before we report the error.
            conflict = yield from Read(partial(_find_conflict, guards))
            if conflict is None:
                raise
        reply: storage.Receipt | storage.Conflict
        try:
            if conflict is not None:
                reply = conflict
            elif hooks.run_on_append or replica is not None:
                checked = CheckedWrite(
                    hooks=hooks,
                    guards=guards,
                    new=new,
                    operations=records,
                    epochs=written_epochs,
                    expected=expected,
                    replica=replica,
                    tagging=tagging,
                    is_authorized=is_authorized,
                    assumed_empty=assumed_empty,
                )
                reply = yield from checked.commit(commit, is_remote=ctx.store.is_remote)
            else:
                write = tagged(
                    storage.Write(with_sequences(guards, expected) if expected else guards, records), tagging
                )
                write.answer = Appended(new)
                if commit is None:
                    write.assumed_empty = assumed_empty
                    reply = yield from write
                else:
                    reply = yield from commit(partial(extended, write), records)
        except storage.NotEmptyError:
            if commit is not None:
                raise
            assumed_empty = None
            yield from _drain_first(ctx, hooks, operations, expected)
            continue
        if isinstance(reply, storage.Receipt):
            results |= _answer_new(new, records, reply)
            break

        check_conflict(reply, guards, expected)
        tags.note_conflict(hooks, reply, restored_at)
        epochs = _epochs_of(hooks, operations, reply)
        were_epochs_current = all(record.epoch == epochs[record.stream].number for record in records)
        if were_epochs_current:
            results |= _answer_repeats(hooks.schema, new, epochs, reply)
        else:
            # A stream was reset after we read its epoch, which makes its IDs new again. If we kept the repeats
            # that we found earlier, we would report events as stored that the new epoch doesn't have.
            results.clear()
        new = [each for each in operations if each not in results]
        are_new = were_epochs_current
        if is_indivisible and results:
            _check_whole_repeat(results.values(), new)
        if are_new and new:
            hold_guards = yield from _pass_holds(ctx, new, used_streams, {key: reply.rows[key] for key in hold_guards})
            tag_deadline = tags.check_deadline(ctx, hooks, new, tag_deadline)
    return [results[each] for each in operations]


def _drain_first(
    ctx: Context, hooks: Hooks, operations: list[NewOperation], expected: Mapping[str, int]
) -> Steps[None]:
    """Append the events that wait in the outbox for a write's streams.

    If they can't be appended yet, raise, unless the write only repeats events that are already stored.
    """
    try:
        yield from ctx.drain_streams(ctx, hooks, {*expected, *(each.stream for each in operations)}, "this write")
    except JournalBusyError:
        for each in operations:
            if not (yield from Read(partial(find, hooks=hooks, stream=each.stream, op_id=each.op_id))):
                raise


def _pass_holds(
    ctx: Context, new: list[NewOperation], used_streams: Collection[str], rows: dict[bytes, storage.StoredRow | None]
) -> Steps[dict[bytes, int]]:
    """Raise `JournalBusyError` if new events would change or rely on a stream that is on hold after a restore.

    Such a stream only accepts the events that the restore has lost, in their original order.

    `rows` has each stream's hold, or `None`, as the last conflict showed it. Return guards that make the next write
    fail if one of those holds has changed.
    """
    if any(rows.values()):
        yield from Read(partial(holds.check_request, ctx, [(each.stream, each.op_id) for each in new], used_streams))
    return {key: row.position if row else 0 for key, row in rows.items()}


def _answer_new(
    operations: list[NewOperation], records: list[OperationRecord], receipt: storage.Receipt
) -> dict[NewOperation, _Result]:
    """Return the result of each event that a write has stored."""
    results: dict[NewOperation, _Result] = {}
    for index, each in enumerate(operations):
        sequence = receipt.sequences[index]
        position = receipt.position + index
        at = records[index].at
        epoch = records[index].epoch
        metadata = decode_metadata(records[index].metadata)
        results[each] = Committed(
            stream=each.stream,
            sequence=sequence,
            position=position,
            op_id=each.op_id,
            actor=each.actor,
            at_ns=at,
            data=each.draft[1],
            repeated=False,
            epoch=epoch,
            metadata=metadata,
        )
    return results


def _check_whole_repeat(stored: Collection[_Result], missing: list[NewOperation]) -> None:
    """Raise `IdentityConflictError` unless one earlier commit has stored all the events of a call."""
    if missing or not _are_one_commit(stored):
        first = next(iter(stored))
        raise IdentityConflictError(first.stream, first.op_id, first.position, is_partial=True)


def _check_not_erased(operations: list[NewOperation], epochs: dict[str, Epoch]) -> Steps[None]:
    """Raise `IdentityConflictError` if an ID is new in its epoch, but was erased in an earlier one."""
    for each in operations:
        epoch = epochs[each.stream]
        if not epoch.has_erasures or epoch.number == FIRST_EPOCH.number:
            continue
        keys = [tables.identity_key(each.stream, number, each.op_id) for number in range(epoch.number, 0, -1)]
        rows = yield from Read(partial(get_all, wanted=keys))
        current, *earlier = (rows[key] for key in keys)
        for row in filter(None, earlier):
            if current is None and is_erased(row.record):
                raise IdentityConflictError(each.stream, each.op_id, row.position, is_erased=True)


def _find_conflict(guards: dict[bytes, int], reader: storage.Reader) -> storage.Conflict | None:
    """Return the conflict that a write with these guards would get, if any."""
    conflict = storage.Conflict(dict(zip(guards, reader.get(list(guards)), strict=True)))
    return conflict if conflict.failed(guards) else None


def _are_one_commit(results: Collection[_Result]) -> bool:
    """Return whether stored events have consecutive positions and the same time. Compacted events have no time."""
    positions = [each.position for each in results]
    times = {each.at_ns for each in results if isinstance(each, Committed)}
    return max(positions) - min(positions) < len(positions) and len(times) <= 1


def _epochs_of(hooks: Hooks, operations: list[NewOperation], conflict: storage.Conflict | None) -> dict[str, Epoch]:
    """Return the epoch of each stream, from a conflict or else the cache."""
    epochs = {}
    for each in operations:
        if conflict is None:
            epoch = hooks.epochs.get(each.stream, FIRST_EPOCH)
        else:
            epoch = hooks.cache_epoch(each.stream, epoch_of(conflict.rows[tables.EPOCHS + each.stream.encode()]))
        epochs[each.stream] = epoch
    return epochs


def guards_and_records(
    operations: Iterable[NewOperation], epochs: dict[str, Epoch], at: int
) -> tuple[dict[bytes, int], list[OperationRecord]]:
    """Return guards which require that the epochs are current and the IDs are new, and the records to append."""
    guards, records = {}, []
    for stream, epoch in epochs.items():
        guards[tables.EPOCHS + stream.encode()] = epoch.position
    for each in operations:
        number, payload = epochs[each.stream].number, each.draft[0]
        guards[tables.identity_key(each.stream, number, each.op_id)] = 0
        metadata = each.metadata
        digest = packing.digest(payload + metadata)
        records.append(
            OperationRecord(
                stream=each.stream,
                epoch=number,
                op_id=each.op_id,
                actor=each.actor,
                at=each.original_at or at,
                payload_hash=digest,
                payload=payload,
                metadata=metadata,
            )
        )
    return guards, records


def find(reader: storage.Reader, hooks: Hooks, stream: str, op_id: str | UUID) -> _Result | None:
    """Return what a repeated `append` of an op_id would return, or `None` if the ID is new."""
    stream = check_stream(stream)
    op_id = check_name(op_id, "op_id", OP_ID_BYTES_MAX)
    epoch = hooks.epochs.get(stream, FIRST_EPOCH)
    while True:
        assumed = epoch.number
        epoch_row, row = reader.get([tables.EPOCHS + stream.encode(), tables.identity_key(stream, assumed, op_id)])
        epoch = hooks.cache_epoch(stream, epoch_of(epoch_row))
        if epoch.number == assumed:
            return None if row is None else stored_result(hooks.schema, row, epoch)


def encode_operations(
    schema: Schema, stream: str, operations: Iterable[tuple[str | UUID, Any]], *, shared_bytes: int = 0
) -> tuple[list[str], dict[str, Draft]]:
    """Encode `(op_id, event)` pairs. Return `(all op_ids in order, {op_id: (JSON, value decoded from it)})`."""
    op_ids: list[str] = []
    drafts: dict[str, Draft] = {}
    size = WriteSize(shared_bytes)
    for item in check_iterable(operations, "operations"):
        if not isinstance(item, (tuple, list)) or len(item) != 2:
            raise TypeError(f"operations must be pairs of op_id and event, but item {len(op_ids)} is not")
        op_id, data = item
        op_id = check_name(op_id, "op_id", OP_ID_BYTES_MAX)
        draft = encode_operation(schema, stream, op_id, data)
        size.add(stream, op_id, draft[0])
        first = drafts.setdefault(op_id, draft)
        if first[0] != draft[0]:  # The ID occurs twice. Equal events can still differ in their JSON.
            has_other_content = schema.fingerprint(first[1]) != schema.fingerprint(draft[1])
            if has_other_content or schema.is_other_class(first[0], draft[1]):
                raise IdentityConflictError(stream, op_id, 0)
        op_ids.append(op_id)
    return op_ids, drafts


def encode_operation(schema: Schema, stream: str, op_id: str, data: Any) -> Draft:
    """Encode one event. Raise `InvalidOperationError` if it cannot be stored."""
    try:
        draft = schema.type_codec.dump(data, VALUE_BYTES_MAX)
        if schema.upcasts:
            draft = draft[0], schema.upcast_new(*draft)
    except (ValueRejectedError, TypeMismatchError) as error:
        reason = str(error)
        if schema.names.is_undeclared_model(type(data)):
            # The error would only show how its fields fit those of the declared classes.
            reason = (
                f"{type(data).__qualname__} is not one of this journal's event types. "
                "Add it to the events= of open(), or to a reducer's events if those supply the types. "
                "If you have defined the class again, as in a notebook, close the journal and open it again"
            )
        raise InvalidOperationError(stream, op_id, reason) from error
    return draft


def is_repeat(schema: Schema, record: OperationRecord, draft: Draft) -> bool:
    """Return whether a stored event, read with the current type and its defaults, equals a new one."""
    payload, value = draft
    if record.payload_hash == packing.digest(payload + record.metadata):
        return True
    stored = record.fingerprint.removeprefix(ERASED_PREFIX)
    if stored.endswith(packing.digest(payload)):
        return True
    if record.payload:
        if schema.is_other_class(record.payload, value):
            return False
        stored = schema.stored_fingerprint(record.payload)
    # A handle without the event type may have compacted the stream.
    return stored.startswith((schema.fingerprint(value), schema.fingerprint(decode_json(payload))))


def _answer_repeats(
    schema: Schema, operations: Iterable[NewOperation], epochs: dict[str, Epoch], conflict: storage.Conflict
) -> dict[NewOperation, _Result]:
    """Return the earlier commits that a conflict shows."""
    results = {}
    for each in operations:
        epoch = epochs[each.stream]
        row = conflict.rows[tables.identity_key(each.stream, epoch.number, each.op_id)]
        if row is not None:
            results[each] = _answer_repeat(schema, each, row, epoch)
    return results


def _answer_repeat(schema: Schema, new: NewOperation, row: storage.StoredRow[OperationRecord], epoch: Epoch) -> _Result:
    """Return the earlier commit of a repeated op_id. Raise `IdentityConflictError` if the content or actor differs."""
    record = row.record
    has_same_content = is_repeat(schema, record, new.draft)
    if record.actor == new.actor:
        if has_same_content:
            return stored_result(schema, row, epoch)
        if record.payload and schema.is_upcast(record.payload):
            # If the upcast function is faulty, raise its error instead of a conflict.
            stored_result(schema, row, epoch)
    raise IdentityConflictError(record.stream, record.op_id, row.position)


def stored_result(schema: Schema, row: storage.StoredRow[OperationRecord], epoch: Epoch) -> _Result:
    """Return the result for a repeat of a stored event, which may be from an epoch before the current `epoch`."""
    record = row.record
    identity = (record.stream, record.sequence, row.position, record.op_id, record.actor)
    if row.position <= epoch.last_dropped or not record.payload:
        return AlreadyCommitted(*identity, record.epoch)
    metadata = decode_metadata(record.metadata)
    envelope = Committed(*identity, record.at, record.payload, repeated=True, epoch=record.epoch, metadata=metadata)
    return schema.decode_operation(envelope)
