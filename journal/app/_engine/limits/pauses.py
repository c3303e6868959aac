"""Pausing and resuming handlers and effects.

Every claim and every intent of an app conflicts while there is a pause.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from journal import _store as store
from journal._core.requests import Context, Steps
from journal._core.rows import all_rows, combine
from journal._core.stored_jobs.reading import check_saved, find_handler
from journal._core.stored_jobs.states import supersede
from journal._core.validation import check_choice
from journal._format import job_index as keys
from journal._format.records import EffectRow, PauseRecord
from journal._store import Decision, Reader, Row, SpaceClass, Write
from journal.app._engine.limits.limits import LimitStates


def set_paused(
    ctx: Context, kind: Any, name: str, *, is_paused: bool, actor: str, note: str, position: int | None = None
) -> Steps[bool]:
    """Pause or resume a handler or an effect, and return whether that changed anything. See `Admin.pause`."""
    check_choice(kind, "kind", "handler", "effect")
    record = PauseRecord(kind, name, ctx.now(), state="paused" if is_paused else "active", actor=actor, note=note)

    def decide(reader: Reader, _: object) -> Write:
        if kind == "handler":
            find_handler(reader, name)
        else:
            check_saved(kind, name, read_saved_effects(reader))
        (row,) = reader.get([keys.pause_key(kind, name)])
        if row is not None and position not in (None, row.position):
            return Write()
        writes = []
        if (row is not None) != is_paused:
            writes.append(replace_pause(row, record))
        resumes_effect = kind == "effect" and not is_paused
        if resumes_effect and (row is not None or position is None):
            writes += _end_holds(reader, name, record.at)
        return combine(writes)

    receipt = yield Decision(decide)
    return bool(receipt.write.records)


def _end_holds(reader: Reader, effect: str, now: int) -> list[Write]:
    """Return the writes that end every `RetryAfter` that holds an effect. A worker then wakes the jobs in line."""
    prefixes = [keys.count_key(limit) for limit in read_saved_effects(reader)[effect].limits]
    prefixes.append(keys.count_key("", keys.count_key(effect)))
    wanted = []
    for prefix in prefixes:
        wanted += [row.record.count for row in all_rows(reader, keys.LIMITS + prefix) if row.record.held_until > now]
    counts = LimitStates(reader, now)
    for count in counts.load(wanted):
        count.held_until = 0
    return counts.writes()


def replace_pause(row: Row[PauseRecord] | None, record: PauseRecord) -> Write:
    """Return the write that puts `record` in the place of the current pause, `row`. It works on a full journal."""
    write = supersede(row or Row(b"", 0, record), record.at, state=record.state, actor=record.actor, note=record.note)
    return replace(write, space_class=SpaceClass.CLEANUP)


def read_pauses(reader: Reader) -> list[Row[PauseRecord]]:
    """Read the handlers and effects that are paused or retired."""
    return all_rows(reader, keys.PAUSES)


def read_saved_effects(reader: Reader) -> dict[str, EffectRow]:
    """Read the effects that apps have declared, by name."""
    return {row.key[1:].decode(): store.decode_row(row, EffectRow) for row in all_rows(reader, store.EFFECT_NAMES)}
