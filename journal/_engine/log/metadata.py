"""The metadata of an event: strings that are stored beside its payload, and are not part of its identity."""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from types import MappingProxyType
from typing import Final

import msgspec

from journal._base.format.records import TimerRow
from journal._base.support.sizes import METADATA_BYTES_MAX
from journal._base.support.tracing import TRACEPARENT, Tracing
from journal.values import Committed

IMPORTED: Final = "$imported"
"""The key that marks an imported event. Its value is the time of the import, in nanoseconds."""

_TRACE_KEYS: Final = ("correlation_id", TRACEPARENT)

inherited_ids: Final[ContextVar[Mapping[str, str]]] = ContextVar("journal_trace_ids", default=MappingProxyType({}))
"""The `trace_ids` of the event for which the current code runs. New events and the log lines of effects get them."""

_decode: Final = msgspec.json.Decoder(dict[str, str]).decode


def trace_ids(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the items that are logged and inherited. Others may hold personal data, which erasure would not reach."""
    return {name: metadata[name] for name in _TRACE_KEYS if name in metadata}


def encode_metadata(metadata: Mapping[str, str] | None, tracing: Tracing | None = None) -> bytes:
    """Return the stored form of a `metadata` argument, or raise `TypeError` or `ValueError`.

    The current span and the inherited IDs fill in the keys that the argument doesn't have, in that order.
    """
    own = _encode_own(metadata)
    inherited = inherited_ids.get()
    if tracing is not None:
        inherited = {**inherited, **tracing.current()}
    if not inherited:
        return own
    merged = msgspec.json.encode({**inherited, **decode_metadata(own)})
    return merged if len(merged) <= METADATA_BYTES_MAX else own  # Another event's IDs must not make an append fail.


def encode_for_timer(timer: TimerRow, tracing: Tracing) -> bytes:
    """Return the metadata for a timer's event, which gets a trace of its own.

    If it joined the trace that set the timer, a subscription's renewals would extend one trace for years.
    """
    stored = decode_metadata(timer.metadata)
    new_trace = tracing.start_timer_trace(stored.get(TRACEPARENT, ""), stream=timer.stream, op_id=timer.op_id)
    merged = msgspec.json.encode(stored | new_trace)
    return merged if new_trace and len(merged) <= METADATA_BYTES_MAX else timer.metadata


def _encode_own(metadata: object) -> bytes:
    """Act like `encode_metadata`, but inherit nothing."""
    if metadata is None:
        return b""
    if not isinstance(metadata, Mapping):
        raise TypeError(f"metadata must be a dict of strings, not {type(metadata).__name__}")
    kept = {}
    for name, text in metadata.items():
        if not isinstance(name, str) or not isinstance(text, str):
            found = f"{type(name).__name__} to {type(text).__name__}"
            raise TypeError(f"metadata must map str to str, but its item {name!r} maps {found}. Use str() or omit it.")
        if name != IMPORTED:  # An event that copies the metadata of an imported one still has effects.
            kept[str.__str__(name)] = str.__str__(text)
    if (chars := sum(map(len, [*kept, *kept.values()]))) > METADATA_BYTES_MAX:  # Encoding could exhaust the memory.
        raise ValueError(f"metadata is too large: over {chars} bytes of JSON, and the limit is {METADATA_BYTES_MAX}")
    try:
        json = msgspec.json.encode(kept)
    except UnicodeEncodeError:
        raise ValueError("metadata contains a lone surrogate. Pass valid Unicode.") from None
    if len(json) > METADATA_BYTES_MAX:
        raise ValueError(f"metadata is too large: {len(json)} bytes of JSON, and the limit is {METADATA_BYTES_MAX}")
    return json if kept else b""


def encode_imported(metadata: Mapping[str, str] | None, now: int) -> bytes:
    """Act like `encode_metadata`, but inherit nothing, and add the mark of an import.

    The mark does not count towards the limit, so that any export can be imported. It comes last, where the SQL function
    `without_payload` looks for it.
    """
    return msgspec.json.encode(decode_metadata(_encode_own(metadata)) | {IMPORTED: str(now)})


def stored_at(event: Committed) -> int:
    """Return when an event reached this journal. That differs from its `at` if it was imported."""
    return int(event.metadata.get(IMPORTED, event.at_ns))


def decode_metadata(json: bytes) -> dict[str, str]:
    """Decode the result of `encode_metadata`."""
    return _decode(json) if json else {}


def check_encoded(json: bytes) -> None:
    """Raise `msgspec.DecodeError` unless `encode_metadata` can return this for an event that is not imported."""
    metadata = decode_metadata(json)
    if len(json) > METADATA_BYTES_MAX or IMPORTED in metadata or json not in (b"", msgspec.json.encode(metadata)):
        raise msgspec.DecodeError("invalid metadata")
