"""Remembers the effects that the old log files show but the restored journal lacks, until they are recorded again."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from typing import Final, NamedTuple

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import key_text, keys_with_text
from journal._base.format import packing, tables
from journal._base.format.records import (
    ACCEPTED,
    CLEARED,
    IDEMPOTENT,
    INTENT,
    LATE,
    VIA_RESOLVE,
    VIA_RUN,
    LoggedEffectRow,
    StoredEffectEvent,
)
from journal._base.primitives.requests import Context
from journal._engine.effects import ledger
from journal._engine.effects.reading import read_events
from journal.errors import Key

ACKNOWLEDGE_LOST: Final = "acknowledge_lost"
"""The action in the log line for each missing effect that an operator has acknowledged."""
_BY_CAUTION: Final = ("not-performed", "started", "succeeded")
"""If two readings of the logs end with the same line but disagree, the outcome that comes later here applies."""


class RowKeys(NamedTuple):
    """The keys that an effect's row can have. An acknowledgement moves the row, so that a guard can detect it."""

    unacknowledged: bytes
    acknowledged: bytes


def row_keys(text: str) -> RowKeys:
    """Return the possible keys of an effect's row, given the effect's key as the logs spell it."""
    key = tables.LOGGED_EFFECTS + packing.digest(text.encode())
    return RowKeys(key, key + b"/acknowledged")


def _storing(effect: LoggedEffectRow) -> dict[bytes, bytes | None]:
    """Return the changes that make `effect` the only row of its key."""
    keys = row_keys(effect.key)
    if effect.acknowledgement:
        return {keys.unacknowledged: None, keys.acknowledged: packing.encode(effect)}
    return {keys.unacknowledged: packing.encode(effect), keys.acknowledged: None}


def acknowledge(texts: list[str], note: str, reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that acknowledges each of these effects that is missing. Its `answer` lists their new rows."""
    rows = reader.get([row_keys(text).unacknowledged for text in texts])
    effects = [decode(row) for row in rows if row is not None]
    # An operator may supply more of the old logs after this acknowledgement. `_merge` prefers the higher position, so
    # use the head. Otherwise a line from the lost period could undo the acknowledgement.
    head = int(reader.head())
    acknowledged = [replace(each, acknowledgement=note, position=head) for each in effects if each.is_missing]
    changes = [change for each in acknowledged for change in _storing(each).items()]
    return storage.Write(rows=changes, answer=acknowledged)


def is_acknowledged(logged: LoggedEffectRow | None) -> bool:
    """Return whether an operator has dealt with the loss of an effect, and so may have undone it."""
    return logged is not None and bool(logged.acknowledgement)


def remember(effects: list[LoggedEffectRow], reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that stores logged effects, except those of which the journal has later knowledge.

    Its `answer` lists the keys that succeeded before the restore, and have run again without being idempotent. For each
    of them, the write also adds a `LATE` record, so that the journal reports the effect as a duplicate.
    """
    related = _read_related(reader, effects)
    new_rows: dict[bytes, bytes | None] = {}
    repeated = []
    late_successes = []
    for logged in effects:
        effect = logged
        is_known = False
        for row in related[logged.key]:
            if row.key.startswith(tables.LOGGED_EFFECTS):
                effect = _merge(decode(row), logged)
            elif row.key.startswith(tables.PRUNED):
                is_known = True
            elif ledger.is_handled(row.record):  # No call will record it again.
                is_known = True
                if effect.outcome == "succeeded":
                    late_successes += _unreported_success(reader, row)
            elif _supersedes(reader, row, effect):
                is_known = True
                if _was_repeated(reader, row, effect):
                    repeated.append(effect.key)
                    late_successes += _unreported_success(reader, row)
        if not is_known:
            new_rows |= _storing(effect)
    return storage.Write(records=late_successes, rows=list(new_rows.items()), answer=repeated)


def _read_related(reader: storage.Reader, effects: list[LoggedEffectRow]) -> dict[str, list[storage.StoredRow]]:
    """Return each key's earlier row, followed by its state or tombstone. One read fetches the whole batch."""
    wanted = []
    for effect in effects:
        wanted += [(effect.key, key) for key in row_keys(effect.key)]
        for encoded_key in keys_with_text(effect.key):
            wanted += [(effect.key, key) for key in ledger.row_keys(encoded_key)]
    rows = reader.get([key for _, key in wanted])
    related: dict[str, list[storage.StoredRow]] = {effect.key: [] for effect in effects}
    for (text, _), row in zip(wanted, rows, strict=True):
        if row is not None:
            related[text].append(row)
    return related


def _was_repeated(reader: storage.Reader, state: ledger.State, effect: LoggedEffectRow) -> bool:
    has_run = state.record.via is VIA_RUN and ledger.may_have_happened(state.record)
    if not has_run or effect.outcome != "succeeded" or state.record.guarantee is IDEMPOTENT:
        return False
    return not any(_allows_repeat(row.record) for row in read_events(reader, state) if row.position > effect.position)


def _allows_repeat(entry: StoredEffectEvent) -> bool:
    """Return whether a record shows that any further run is deliberate. After "result-lost", one needs a `resolve`."""
    reasons = ("result-lost", "success-denied", "acknowledged-lost", ledger.REPEATS_SUCCESS)
    return entry.phase is CLEARED or entry.reason in reasons


def _unreported_success(reader: storage.Reader, state: ledger.State) -> list[StoredEffectEvent]:
    """Return the `LATE` record that reports an effect's success in the old logs, unless it is already stored."""
    late = late_success(state.record)
    return [] if any(reader.get(tables.index_keys(late))) else [late]


def late_success(entry: StoredEffectEvent) -> StoredEffectEvent:
    """Build a `LATE` record for a success that the old logs show, in addition to the attempts up to `entry`.

    The record's owner is 0, because the restore has lost which owner made that attempt.
    """
    return replace(entry, phase=LATE, previous=0, owner=0, proof=None, reason=ACCEPTED.label)


def _supersedes(reader: storage.Reader, state: ledger.State, effect: LoggedEffectRow) -> bool:
    """Return whether an effect was accepted, or may have run, after its logged attempt."""
    entries = [row.record for row in takewhile(lambda row: row.position > effect.position, read_events(reader, state))]
    if effect.failure and any(map(ledger.is_permanent, entries)):  # The failure has been recorded again.
        return True
    if any(entry.reason == "acknowledged-lost" for entry in entries):  # Its intent may be in the backup.
        return True
    was_decided = any(entry.phase is CLEARED or entry.via is VIA_RESOLVE for entry in entries)
    has_only_failed = not was_decided and not ledger.may_have_happened(state.record)
    return not has_only_failed and any(entry.phase in (INTENT, ACCEPTED) for entry in entries)


def _merge(stored: LoggedEffectRow, logged: LoggedEffectRow) -> LoggedEffectRow:
    """Combine an effect's stored row with what a later confirmation has found in the logs.

    Either confirmation may have been given incomplete logs. A later failure does not undo a success.
    """
    earlier, later = sorted(
        (stored, logged), key=lambda row: (row.position, row.is_overruled, _BY_CAUTION.index(row.outcome))
    )
    outcome = later.outcome
    failure = later.failure
    acknowledgement = later.acknowledgement
    give_up = later
    if earlier.position == later.position:
        failure = failure or earlier.failure
        give_up = later if later.gave_up else earlier
        acknowledgement = stored.acknowledgement or logged.acknowledgement
    is_not_performed = outcome == "not-performed" and not later.is_overruled
    is_retry = outcome == "started" and not later.is_overruled
    if earlier.outcome == "succeeded" and (is_not_performed or is_retry):
        outcome = earlier.outcome
    stays_open = earlier.may_have_happened and is_not_performed and not failure
    return replace(
        later,
        outcome=outcome,
        not_before=min(stored.not_before, logged.not_before),
        is_overruled=stored.is_overruled or logged.is_overruled,
        failure=failure if outcome == "not-performed" else "",
        has_open_attempt=later.has_open_attempt or stays_open,
        is_failure_in_doubt=stored.is_failure_in_doubt or logged.is_failure_in_doubt,
        handled_failure=later.handled_failure or earlier.handled_failure,
        acknowledgement=acknowledgement,
        gave_up=give_up.gave_up,
        gave_up_for=give_up.gave_up_for,
    )


def forgetting(ctx: Context, key: Key, logged: LoggedEffectRow | None, write: storage.Write) -> storage.Write:
    """Make a write that records an effect also remove the effect's row, which the caller has read as `logged`."""
    if logged is None and not ctx.store.is_restored:
        return write
    keys = row_keys(key_text(key))
    if is_acknowledged(logged):
        write.rows = (*write.rows, (keys.acknowledged, None))
        return write
    # An operator may refund and acknowledge the effect while the caller looks it up. Without this guard, the caller
    # would then record the refunded charge as paid.
    write.guards[keys.acknowledged] = 0
    # An operator may confirm the restore with more logs after the caller found no row. If those logs name this effect,
    # the write must fail, or the caller would repeat an effect that has already happened.
    if logged is None:
        write.guards[keys.unacknowledged] = 0
    else:
        write.rows = (*write.rows, (keys.unacknowledged, None))
    return write


def decode(row: storage.StoredRow) -> LoggedEffectRow:
    """Decode the row of a logged effect, or raise `CorruptRecordError`."""
    return storage.decode_row(row, LoggedEffectRow)


def pick(rows: Iterable[storage.StoredRow | None]) -> LoggedEffectRow | None:
    """Decode the row that was found at one of an effect's `row_keys`, or return `None`."""
    return next((decode(row) for row in rows if row is not None), None)


def has_lost_success(store: storage.Store, key: Key) -> bool:
    """Return whether the old logs show a success that the effect's own records don't account for yet."""
    logged = read_row(store, key) if store.is_restored else None
    return logged is not None and logged.outcome == "succeeded"


def read_row(reader: storage.Reader, key: Key) -> LoggedEffectRow | None:
    """Return the row of an effect, or `None` if it has none."""
    return pick(reader.get(list(row_keys(key_text(key)))))
