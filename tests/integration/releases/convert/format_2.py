"""Converts formats 1 and 2. Their keys are encoded as today's are, but they hashed with BLAKE2 instead of SHA-256."""

import contextlib
import hashlib
import json
from collections.abc import Iterator, Mapping, Set as AbstractSet
from pathlib import Path
from typing import Any, Final

import msgspec
from contents import Contents, Log, build, require_confirmed
from dump import ConversionError, Dump

from journal._base.codec.keys import encode_key
from journal._base.format import records, tables
from journal._base.format.packing import DIGEST_BYTES, digest, encode
from journal._base.storage import StoredRow

_CURSORS: Final = b"\x03"
_SNAPSHOTS: Final = b"\x0b"
_DELETIONS: Final = b"\x0d"

_LINKS_NOTE: Final = (
    "Keep your program's effect keys exactly as they are, and don't switch to effect_key() for the events up to "
    "position {head}. This format didn't link events to their effects, so a changed key would run its effect again "
    "without any error."
)
_KEYS_NOTE: Final = (
    "This format had no idempotency keys. A lookup for an unfinished effect has to search for what your old program "
    "sent, because the provider has never seen current_attempt().idempotency_key. An intent with idempotent= stops at "
    "such an effect, so check with the provider, and record the outcome with `journal resolve`."
)


def convert(dump: Dump, pruned_keys: Path | None, *, forget_pruned: bool) -> Contents:
    """Return the contents of the new journal. Raise if a pruned effect could run again, unless `forget_pruned`."""
    tombstones = _read_pruned_keys(pruned_keys) if pruned_keys else {}
    in_doubt: dict[bytes, int] = {}
    unnamed = 0
    for old in dump.records():
        if old.kind == "EffectEntry" and _is_in_doubt(old.fields):
            in_doubt[old.fields["key"]] = old.position
        elif old.kind == "EffectEntry":
            in_doubt.pop(old.fields["key"], None)
        elif old.kind == "PrunedRecord" and old.fields["key"]:
            unnamed += old.fields["key"] not in tombstones

    notes = [_LINKS_NOTE.format(head=dump.header().head)]
    if in_doubt:
        notes.append(_KEYS_NOTE)
    if unnamed and not forget_pruned:
        problem = f"{pruned_keys} lacks the keys of pruned effects" if pruned_keys else "The journal has pruned effects"
        raise ConversionError(
            f"{problem} ({unnamed:,}), which could run again, because format 2 only kept a hash of each key. List "
            'the keys in a file, one on each line and a tuple as in ["orders", 1, "order-7", "charge"], and pass '
            "--pruned-keys FILE. If your program will never use them again, pass --forget-pruned."
        )
    if unnamed:
        notes.append(f"The forgotten effects ({unnamed:,}) will run again if your program uses their keys.")
    return Contents(_log(dump, tombstones, set(in_doubt.values())), _rows(dump), notes=notes)


def _is_in_doubt(effect: Mapping[str, Any]) -> bool:
    """Return whether a record leaves its effect unfinished, although an attempt may have reached the provider."""
    if effect["phase"] in (records.INTENT, records.RELEASED):
        return True
    # An idempotent effect was recorded as failed after any exception, even a timeout. Only an operator knew better.
    has_failed = effect["phase"] == records.FAILED and effect["attempts"] > 0
    return bool(has_failed and effect["guarantee"] == records.IDEMPOTENT and effect["via"] != records.VIA_RESOLVE)


def _read_pruned_keys(path: Path) -> dict[bytes, bytes]:
    """Map the old hash of each key in a file to the hash that a tombstone has today."""
    try:
        with path.open(encoding="utf-8-sig") as lines:
            return {
                hashlib.blake2b(key, digest_size=DIGEST_BYTES).digest(): digest(tables.EFFECTS + tables.shorten(key))
                for line in lines
                for key in _possible_keys(line.removesuffix("\n"))
            }
    except UnicodeDecodeError:
        raise ConversionError(f"{path} isn't UTF-8. Save it in that encoding.") from None
    except OSError as error:
        raise ConversionError(f"Can't read {path} ({error.strerror}). Check the path after --pruned-keys.") from None


def _possible_keys(line: str) -> Iterator[bytes]:
    """Yield each encoded key that a line could mean. A wrong one does no harm, because it matches no hash."""
    keys: list[object] = [line, line.strip()]
    with contextlib.suppress(ValueError):
        parsed = json.loads(line)
        keys.append(tuple(parsed) if isinstance(parsed, list) else parsed)
    for key in keys:
        try:
            yield encode_key(key)
        except (TypeError, ValueError):
            continue


def _log(dump: Dump, tombstones: Mapping[bytes, bytes], in_doubt: AbstractSet[int]) -> Log:
    resets: dict[str, int] = {}
    for old in dump.records():
        fields = old.fields
        record: records.LogRecord
        match old.kind:
            case "OperationRecord":
                if fields["payload"]:  # A compacted event keeps its old hash, which no repeat will match.
                    fields["payload_hash"] = digest(fields["payload"])
                record = build(records.OperationRecord, fields)
            case "EffectEntry":
                record = _effect(fields, is_in_doubt=old.position in in_doubt)
            case "StepRecord":
                record = build(records.StepRecord, fields)
            case "ResetRecord":
                resets[fields["stream"]] = old.position
                record = records.ResetRecord(fields["stream"], fields["epoch"], fields["at"], previous=0)
            case "CompactionRecord":
                record = records.CompactionRecord(
                    fields["stream"],
                    fields["epoch"],
                    fields["at"],
                    previous=0,
                    epoch_position=resets.get(fields["stream"], 0),
                    last_dropped=fields["floor"],
                    floor=max(fields["through"], fields["floor"]),  # The first builds left `through` at 0.
                )
            case "PrunedRecord":
                record = build(records.PrunedRecord, fields | {"key": tombstones.get(fields["key"])})
            case _:
                raise ConversionError(f"Position {old.position} has a record of the unknown type {old.kind}.")
        yield old.position, record


def _effect(fields: dict[str, Any], *, is_in_doubt: bool) -> records.StoredEffectEvent:
    # The request itself wasn't stored, so we can't hash it again. Without a fingerprint, any request matches.
    fields["request"] = None
    if is_in_doubt:
        # The old program chose its own idempotency key, and we can't tell whether the new one will send the same.
        # A repeat with another key would be a duplicate, so demand a lookup or an operator.
        fields["guarantee"] = records.AT_MOST_ONCE
        if fields["phase"] == records.FAILED:  # With that guarantee, a failure would mean that nothing has happened.
            fields |= {"phase": records.RELEASED, "via": None, "reason": "run-failed"}
    return build(records.StoredEffectEvent, fields)


def _rows(dump: Dump) -> Iterator[StoredRow]:
    for row in dump.rows():
        table, name = row.key[:1], row.key[1:]
        if row.key == tables.RESTORED_KEY:  # Once it was confirmed, it had no further meaning in these formats.
            require_confirmed(row.value)
        elif table == _CURSORS:
            yield StoredRow(tables.CURSORS + name, row.position, value=row.value)
        elif table == _DELETIONS:
            yield StoredRow(tables.DELETIONS + name, row.position, value=row.value)
        elif table == _SNAPSHOTS:
            # No type has this hash, so a reducer replays the stream, or passes a compacted state to its `upgrade`.
            epoch, sequence, position, version, state, *_ = msgspec.msgpack.decode(row.value)
            snapshot = records.SnapshotRow(epoch, sequence, position, version, state, schema_hash=bytes(DIGEST_BYTES))
            yield StoredRow(tables.SNAPSHOTS + name, row.position, value=encode(snapshot))
