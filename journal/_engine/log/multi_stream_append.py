"""Appending to several streams in one commit. `append` has the rules."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any
from uuid import UUID

from journal._base.codec.keys import check_name
from journal._base.primitives.requests import Context, Steps
from journal._base.primitives.validation import check_int, check_iterable, check_stream
from journal._base.support.sizes import ACTOR_BYTES_MAX, OP_ID_BYTES_MAX
from journal._engine.log.append import commit_operations, encode_operation
from journal._engine.log.hooks import Hooks
from journal._engine.log.metadata import encode_metadata
from journal._engine.log.new_operation import NewOperation, WriteSize
from journal.values import AlreadyCommitted, Committed


def append_across(
    ctx: Context,
    hooks: Hooks,
    triples: Iterable[tuple[str, str | UUID, Any]],
    actor: str,
    expected: Mapping[str, int] | None,
    *,
    metadata: Mapping[str, str] | None = None,
) -> Steps[list[Committed | AlreadyCommitted]]:
    """Append `(stream, op_id, event)` triples atomically. See `Journal.append_across`."""
    actor = check_name(actor, "actor", ACTOR_BYTES_MAX, empty=True)
    expected = _check_expected(expected)
    operations = _encode(hooks, triples, actor, encode_metadata(metadata, ctx.tracing))
    return (yield from commit_operations(ctx, hooks, operations, expected, is_indivisible=True))


def _check_expected(expected: Mapping[str, int] | None) -> dict[str, int]:
    if expected is None:
        return {}
    if not isinstance(expected, Mapping):
        raise TypeError(f"expected must map streams to sequences, as in {{'ann': 3}}. Got {type(expected).__name__}.")
    return {check_stream(name): check_int(sequence, f"expected[{name!r}]", 0) for name, sequence in expected.items()}


def _encode(hooks: Hooks, triples: object, actor: str, metadata: bytes) -> list[NewOperation]:
    """Return the events in order."""
    operations: dict[tuple[str, str], NewOperation] = {}
    size = WriteSize(len(actor) + len(metadata))
    for index, triple in enumerate(check_iterable(triples, "operations")):
        if not isinstance(triple, tuple | list) or len(triple) != 3:
            raise TypeError(f"operations must be triples of stream, op_id and event, but item {index} is not")
        stream, op_id, value = triple
        stream = check_stream(stream)
        op_id = check_name(op_id, "op_id", OP_ID_BYTES_MAX)
        if (stream, op_id) in operations:
            raise ValueError(f"the ID {op_id!r} appears twice for stream {stream!r}. Give each event its own ID.")
        draft = encode_operation(hooks.schema, stream, op_id, value)
        size.add(stream, op_id, draft[0])
        operations[stream, op_id] = NewOperation(
            stream=stream,
            op_id=op_id,
            actor=actor,
            draft=draft,
            metadata=metadata,
        )
    return list(operations.values())
