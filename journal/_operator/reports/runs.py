"""The kinds of effect that have failed, or were unwanted, ten times in a row."""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import takewhile
from typing import Final, NamedTuple

from journal import _storage
from journal._codec.keys import decode_key
from journal._effects import ledger
from journal._format.records import ACCEPTED, FAILED, UNWANTED, VIA_RESOLVE, PrunedRecord, StoredEffectEvent
from journal._operator.reports.key_names import names_in
from journal._operator.reports.permanent_failures import is_unwanted
from journal._support.times import to_datetime
from journal.errors import CorruptRecordError
from journal.values.admin import CursorStatus

_RUN_MIN: Final = 10
"""If one card in five is declined, so many failures in a row have a chance of 1 in 10 million."""
_RECENT_RECORDS: Final = (1_024, 128, 32)
"""How much of the log's end each status searches. The first count whose records fit in `PAGE_BYTES_MAX` applies."""

_Run = list[StoredEffectEvent]
"""The failures of one kind of effect, oldest first."""


class Runs(NamedTuple):
    """The kinds of effect that have ended in the same way ten times in a row, sorted by name.

    Attributes:
        failing: The latest error of each kind that keeps failing permanently.
        unwanted: The kinds that keep being unwanted.
    """

    failing: dict[str, str]
    unwanted: list[str]


def runs_of_failures(reader: _storage.Reader, cursors: list[CursorStatus]) -> Runs:
    """Return the kinds of effect for `Status.failed_in_a_row` and `Status.unwanted_in_a_row`.

    All consumers count together, so one tenant's dead endpoint is left out.
    """
    rows = _read_recent(reader)
    failed = _current_runs(rows, lambda failure: not _was_never_wanted(failure))
    unwanted = _current_runs(rows, _was_never_wanted)
    latest_errors = {name: failed[name][-1].error or "" for name in _long_runs(failed, cursors)}
    return Runs(latest_errors, _long_runs(unwanted, cursors))


def recently_unwanted(reader: _storage.Reader) -> Iterator[StoredEffectEvent]:
    """Yield the consumers' unwanted effects among the records in which `runs_of_failures` looks for a run."""
    entries = (row.record for row in _read_recent(reader) if isinstance(row.record, StoredEffectEvent))
    return (entry for entry in entries if entry.consumer and is_unwanted(entry))


def _was_never_wanted(failure: StoredEffectEvent) -> bool:
    """Return whether an effect was dropped before its first attempt, which says nothing about its provider.

    While a provider is down, deadlines can end each effect that it has failed before the consumer counts as stuck.
    """
    return failure.gave_up == UNWANTED and failure.attempts == 0


def _long_runs(runs: dict[str, _Run], cursors: list[CursorStatus]) -> list[str]:
    starts = {name: run[-_RUN_MIN].at for name, run in runs.items() if len(run) >= _RUN_MIN}
    names = [name for name, start in starts.items() if not _was_dismissed(name, cursors, since=to_datetime(start))]
    # "orders" adds nothing to "orders charge".
    return sorted(name for name in names if not any(other.startswith(f"{name} ") for other in names))


def _read_recent(reader: _storage.Reader) -> list[_storage.Row]:
    """Return the last records of the log, or none if the whole journal has too few failures for a run."""
    prefix = ledger.phase_prefix(FAILED)
    with contextlib.suppress(CorruptRecordError):  # The rest of a status must still be shown.
        (failed,) = reader.locate([(prefix, _storage.prefix_end(prefix))], _RUN_MIN)
        if len(failed) < _RUN_MIN:
            return []
        log = range(1, reader.head() + 1)
        for positions in (list(log[-count:]) for count in _RECENT_RECORDS):
            rows = reader.read_records(positions)
            if len(rows) == len(positions):  # Otherwise the newest records are missing, and may have a success.
                return rows
    return []


def _current_runs(rows: list[_storage.Row], counts: Callable[[StoredEffectEvent], bool]) -> dict[str, _Run]:
    """Return some of the permanent failures under each name since its last success or resolution."""
    runs: dict[str, _Run] = defaultdict(list)
    last_successful_event: Counter[str] = Counter()
    for entry in (row.record for row in rows):
        if isinstance(entry, PrunedRecord):  # It may have been a success.
            runs.clear()
        elif isinstance(entry, StoredEffectEvent) and entry.via is not None:
            for name in names_in(decode_key(entry.key)):
                # A dead tenant's old events expire together, although other tenants' later events have succeeded.
                is_overtaken = entry.consumer and entry.event_position < last_successful_event[name]
                if ledger.is_permanent(entry) and counts(entry) and not is_overtaken:
                    runs[name].append(entry)
                elif entry.phase is ACCEPTED:
                    runs[name].clear()
                    last_successful_event[name] = max(last_successful_event[name], entry.event_position)
                elif entry.via is VIA_RESOLVE:
                    runs[name].clear()
    return runs


def _was_dismissed(name: str, cursors: list[CursorStatus], *, since: datetime) -> bool:
    recent = (each for cursor in cursors for each in takewhile(lambda last: last.at >= since, reversed(cursor.actions)))
    return any(each.action == "dismiss" and each.key and name in names_in(each.key) for each in recent)
