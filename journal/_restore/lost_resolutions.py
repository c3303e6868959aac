"""Decides which of the resolutions that a restore has lost should be repeated.

"It did not happen" is only true of the attempts before it. Repeating it after a later attempt can duplicate the effect.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from journal import _store
from journal._audit.log_reader import Line
from journal._codec.keys import keys_with_text
from journal._effects import ledger
from journal._effects.after_restore.rules import DOUBTS, Report, has_open_attempt
from journal._effects.reading import read_events
from journal._format.records import ACCEPTED, CLEARED, INTENT, VIA_RESOLVE, StoredEffectEvent
from journal._restore.lost_effects import report_of
from journal.errors import EffectPrunedError

OUTCOMES = {"effect_accepted": "accepted", "effect_failed": "not-performed", "effect_uncertain": "uncertain"}
"""The outcome that a resolution has recorded, by the event of its log line."""


class EffectLine(NamedTuple):
    """The log line of an effect's lost record."""

    key: str
    position: int
    event: str
    report: Report
    is_resolution: bool


def effect_line(line: Line) -> EffectLine:
    """Return the parts of a line that `resolution_to_repeat` needs."""
    is_resolution = line.event in OUTCOMES and line.fields.get("via") == "resolve"
    return EffectLine(line.fields["key"], line.position, line.event, report_of(line), is_resolution)


def resolution_to_repeat(reader: _store.Reader, history: Sequence[EffectLine]) -> EffectLine | None:
    """Return the last resolution in one key's sorted lines, unless the logs or the journal have newer knowledge."""
    resolution = next(line for line in reversed(history) if line.is_resolution)
    later = [line.report for line in history if line.position > resolution.position]
    if _is_superseded_in_logs(resolution, later):
        return None
    if any(_is_superseded_in_journal(reader, key, resolution.position) for key in keys_with_text(resolution.key)):
        return None
    return resolution


def _is_superseded_in_logs(resolution: EffectLine, later: list[Report]) -> bool:
    if "overruled" in later:  # The effect was cleared.
        return True
    if resolution.report == "accepted":
        return False
    # Attempts that did nothing leave the resolution true, and the effect may need it in order to be sent at all.
    endings = ("accepted", "declined", "result-lost", "success-denied", "acknowledged-lost")
    return has_open_attempt(later) or any(report in endings for report in later)


def _is_superseded_in_journal(reader: _store.Reader, encoded_key: bytes, position: int) -> bool:
    """Return whether an effect has been decided or attempted after a lost position."""
    try:
        state = ledger.read_state(reader, encoded_key)
    except EffectPrunedError:
        return True
    if state is None or state.position <= position:
        return False
    since = [row.record for row in reversed(read_events(reader, state)) if row.position > position]
    was_decided = any(record.via is VIA_RESOLVE or record.phase in (ACCEPTED, CLEARED) for record in since)
    return was_decided or _has_attempt(since)


def _has_attempt(records: list[StoredEffectEvent]) -> bool:
    if records[-1].phase is INTENT:
        return True
    # A doubt is recorded with an intent that never runs.
    return any(record.phase is INTENT and following.reason not in DOUBTS for record, following in pairwise(records))
