"""The effects that the old logs name and a restored journal lacks, and whether a consumer may still redo them."""

from __future__ import annotations

from collections.abc import Iterator

from journal._effects.after_restore import logged_effects
from journal._effects.ledger import idempotency_keys
from journal._format.records import LoggedEffectRow, RestoredRow
from journal._log.cursors import READ_MODEL_KINDS
from journal._operator.reports.cursor_failures import STUCK_SECONDS
from journal._store import LOGGED_EFFECTS, Reader, Store, scan_all
from journal.values.admin import CursorStatus


def read_all(reader: Reader) -> Iterator[LoggedEffectRow]:
    """Yield each effect that the old logs name, and that has not been recorded again since the restore."""
    return map(logged_effects.decode, scan_all(reader, LOGGED_EFFECTS))


def read_missing(reader: Reader) -> Iterator[LoggedEffectRow]:
    """Yield each logged effect that may have happened, and has been neither recovered nor acknowledged."""
    return (effect for effect in read_all(reader) if effect.is_missing)


def describe(store: Store, effect: LoggedEffectRow) -> dict[str, str]:
    """Return what an operator needs to find a logged effect at its provider."""
    # The logs do not tell a tuple from a string that looks like it. Most keys are tuples.
    candidates = idempotency_keys(store.journal_id, effect.key)
    return {
        "outcome": "started" if effect.has_failed_in_doubt else effect.outcome,
        "key": effect.key,
        "idempotency_key": candidates[-1] if candidates else "",
        "acknowledgement": effect.acknowledgement,
    }


def is_catching_up(cursors: list[CursorStatus], restore: RestoredRow | None, now: int) -> bool:
    """Return whether a consumer may be about to redo logged effects.

    At first any unhandled event counts, because the service may still be starting, and effects append events and wait
    for grace periods. Later, neither new traffic nor a consumer that is paused, failing or stopped may hide a loss.
    """
    if restore is None or not restore.confirmed_at:
        return False
    is_early = now < restore.confirmed_at + STUCK_SECONDS * 10**9
    for cursor in cursors:
        if cursor.position is None or cursor.kind in READ_MODEL_KINDS:
            continue
        is_healthy = cursor.is_running and cursor.reason is None
        if is_early or (is_healthy and restore.may_have_lost(cursor.position)):
            return True
    return False
