"""Describes what is left of a list from `run_rows`, with one entry for each row."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Final

from msgspec.structs import replace

from journal._base.codec.keys import encode_key
from journal._base.format.packing import digest
from journal._base.format.records import ACCEPTED, UNCERTAIN, VIA_RESOLVE, ActionRow
from journal._base.format.stop_causes import WITHHELD
from journal._base.primitives import holds
from journal._base.primitives.rows import read_each
from journal._base.storage import Reader, Store, read_restored
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.consumers.repairs.cursor_actions import Indexes, is_set_aside
from journal._engine.consumers.repairs.set_aside import find_set_aside, is_retried
from journal._engine.effects import ledger
from journal._ops import checks
from journal.values.rows import LeftRow, RowState
from recovery import Leftover

_STATES: Final[dict[str, RowState]] = {
    "failed-permanently": "rejected",
    "uncertain": "uncertain",
    "failed-permanently-in-doubt": "uncertain",
    "proof-rejected": "uncertain",  # It has happened, but only a resolution can record that.
    "parked": "parked",
    WITHHELD: "missing",
    "at-limit": "waiting",
    "blocked": "waiting",
}


def describe_rows(indexes: Indexes, name: str, left: Iterable[Leftover], store: Store) -> list[LeftRow]:
    """Describe each row by its first entry that needs an operator, or else by its first entry."""
    chosen: dict[str | int, Leftover] = {}
    for item in sorted(left, key=lambda each: (not each.needs_operator, each.position, each.state == "parked")):
        chosen.setdefault(item.stream or item.position, item)  # An erased row has no stream.
    if not chosen:
        return []
    store = store.for_report()
    # An outcome that was recorded as unknown no longer blocks its row, but is still in doubt.
    unknown = (state for state in ledger.scan_phases(store, UNCERTAIN) if state.problem is None)
    unfinished = (state.record for state in chain(checks.read_unfinished(store), unknown))
    doubts = (each.stream_hash for each in unfinished if each.consumer == name and ledger.may_have_happened(each))
    in_doubt = {digest(item.stream.encode()) for item in chosen.values()}.intersection(doubts)
    halt = _find_halt(indexes, name, store)

    def describe(reader: Reader, item: Leftover) -> LeftRow:
        row = _describe(indexes, name, item, reader)
        if row.state == "waiting" and (cause := halt or _find_hold(name, item, reader)):
            row = replace(row, state="stuck", error=cause, needs_operator=True)
        return replace(row, may_have_happened=digest(row.id.encode()) in in_doubt)

    return list(read_each(store, describe, chosen.values()))


def _find_halt(indexes: Indexes, name: str, reader: Reader) -> str | None:
    """Return why no run can send anything for a list until an operator acts, if that is so."""
    if pause := cursor_actions.read_index(reader, name, indexes).pause:
        return f"the list was paused by {pause.actor}, and has to be resumed: {pause.reason}"
    restore = read_restored(reader)
    return "the journal was restored, and that has to be confirmed" if restore and not restore.confirmed_at else None


def _find_hold(name: str, item: Leftover, reader: Reader) -> str | None:
    is_held = item.state == "restored" and holds.is_held(reader, item.stream, name)
    return "it is held after a restore, and has to be released" if is_held else None


def _describe(indexes: Indexes, name: str, item: Leftover, reader: Reader) -> LeftRow:
    state = _STATES.get(item.state, "stuck" if item.needs_operator else "waiting")
    row = LeftRow(item.stream, state, item.key, item.error, item.position, item.needs_operator)
    effect = ledger.read_effect(reader, encode_key(item.key)) if item.key else None
    # Two rows that have the same key by mistake conflict too, but the second one hasn't been sent.
    if effect and effect.record.stream_hash == digest(item.stream.encode()):
        if item.state == "conflict" and effect.record.phase is ACCEPTED:
            return replace(row, state="changed", error="it was already sent with the data of an earlier version")
        if effect.record.phase is UNCERTAIN and effect.record.via is not VIA_RESOLVE and state != "parked":
            return replace(row, state="uncertain")
    may_be_set_aside = item.state in ("conflict", WITHHELD)
    if may_be_set_aside and (earlier := find_set_aside(indexes, name, item.stream, item.position, reader)):
        error = f"an earlier version was {describe_action(earlier)}"
        return replace(row, state="parked", error=error, position=earlier.position or 0)
    last = cursor_actions.read_last(reader, name, item.position, indexes) if state == "parked" else None
    if last is not None and is_set_aside(last):
        return replace(row, error=f"it was {describe_action(last)}")
    if last is not None and is_retried(last, reader):
        return replace(row, state="waiting", needs_operator=False)
    return replace(row, error=None) if state == "missing" else row


def describe_action(action: ActionRow) -> str:
    """Say who has stopped a row, and why."""
    verb = "dismissed" if action.action == "dismiss" else "parked"
    return f"{verb} by {action.actor} with the reason {action.reason!r}"
