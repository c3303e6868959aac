"""The kinds of effect that have failed, or were unwanted, ten times in a row.

A failure is a permanent one, or a continued effect. Permanent failures only count near the end of the log. Continued
effects count however far apart they are, because a status has read them all anyway. No index lists the successes of
one kind, so we have to search the log for any that came between them.
"""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from datetime import datetime
from itertools import takewhile
from operator import attrgetter
from typing import Final, NamedTuple

from journal._base import storage
from journal._base.codec.keys import decode_key
from journal._base.format import tables
from journal._base.format.records import ACCEPTED, FAILED, UNWANTED, VIA_RESOLVE, PrunedRecord, StoredEffectEvent
from journal._base.support.times import to_datetime
from journal._engine.effects import ledger
from journal._ops.reports.causes import cause_of
from journal._ops.reports.key_names import names_in
from journal._ops.reports.permanent_failures import is_unwanted
from journal.errors import CorruptRecordError
from journal.values.admin import CursorStatus

_RUN_MIN: Final = 10
"""If one card in five is declined, so many failures in a row have a chance of 1 in 10 million."""
_RECENT_RECORDS: Final = (1_024, 128, 32)
"""How much of the log's end each status searches. The first count whose records fit in `PAGE_BYTES_MAX` applies."""
_SEARCH_PAGE_RECORDS: Final = 1_024
_SEARCH_PAGES_MAX: Final = 10
"""How far one search for a success goes. It ends at the first, so only a rare or failing kind needs many pages."""
_SEARCHED_KINDS_MAX: Final = 10
"""The most kinds for which a status makes such searches. If keys name customers, there can be thousands."""

_Run = list[ledger.State]
"""The failures of one kind of effect, oldest first."""


class Runs(NamedTuple):
    """The kinds of effect that have ended in the same way ten times in a row, sorted by name.

    Attributes:
        failing: The latest error of each kind that keeps failing.
        unwanted: The kinds that keep being unwanted.
    """

    failing: dict[str, str]
    unwanted: list[str]


def runs_of_failures(
    reader: storage.Reader, cursors: list[CursorStatus], continued: list[ledger.State], lists: Collection[str]
) -> Runs:
    """Return the kinds of effect for `Status.failed_in_a_row` and `Status.unwanted_in_a_row`.

    All consumers count together, so one tenant's dead endpoint is left out. So are the cursors in `lists`, because
    removing or correcting a row gives up its effects, and the alarm would outlast the rows that it was about.
    """
    recent = _read_recent(reader, len(continued))
    recent_start = recent[0].position if recent else reader.head() + 1
    older = sorted((state for state in continued if state.position < recent_start), key=attrgetter("position"))

    failed = _long_runs(_current_runs(older + recent, _is_failure), cursors, lists)
    failed = _without_interrupted(reader, failed, recent_start)
    unwanted = _long_runs(_current_runs(recent, _was_never_wanted), cursors, lists)
    latest_errors = {
        name: cause_of(reader, failed[name][-1], is_running=False) or "" for name in _most_specific(failed)
    }
    return Runs(latest_errors, _most_specific(unwanted))


def recently_unwanted(reader: storage.Reader) -> Iterator[StoredEffectEvent]:
    """Yield the consumers' unwanted effects among the records in which `runs_of_failures` looks for a run."""
    entries = (row.record for row in _read_recent(reader) if isinstance(row.record, StoredEffectEvent))
    return (entry for entry in entries if entry.consumer and is_unwanted(entry))


def _is_failure(entry: StoredEffectEvent) -> bool:
    return ledger.is_continued(entry) or (ledger.is_permanent(entry) and not _was_never_wanted(entry))


def _was_never_wanted(entry: StoredEffectEvent) -> bool:
    """Return whether an effect was dropped before its first attempt, which says nothing about its provider.

    While a provider is down, deadlines can end each effect that it has failed before the consumer counts as stuck.
    """
    return ledger.is_permanent(entry) and entry.gave_up == UNWANTED and entry.attempts == 0


def _ends_run(entry: StoredEffectEvent) -> bool:
    """Return whether a record is a success, or an operator's resolution."""
    return entry.phase is ACCEPTED or entry.via is VIA_RESOLVE


def _long_runs(runs: dict[str, _Run], cursors: list[CursorStatus], lists: Collection[str]) -> dict[str, _Run]:
    """Return the last ten failures of each run that has so many, unless an operator has dismissed one since."""
    long_runs = {name: run[-_RUN_MIN:] for name, run in runs.items() if len(run) >= _RUN_MIN}
    return {
        name: run
        for name, run in long_runs.items()
        if run[-1].record.consumer not in lists
        and not _was_dismissed(name, cursors, since=to_datetime(run[0].record.at))
    }


def _most_specific(names: Collection[str]) -> list[str]:
    """Sort some names, and leave out those that add nothing, as "orders" does to "orders charge"."""
    return sorted(name for name in names if not any(other.startswith(f"{name} ") for other in names))


def _read_recent(reader: storage.Reader, continued_count: int = 0) -> list[storage.StoredRow]:
    """Return the last records of the log, or none if the whole journal has too few failures for a run."""
    prefix = ledger.phase_prefix(FAILED)
    with contextlib.suppress(CorruptRecordError):  # The rest of a status must still be shown.
        (failed,) = reader.locate([(prefix, storage.prefix_end(prefix))], _RUN_MIN)
        if len(failed) + continued_count < _RUN_MIN:
            return []
        log = range(1, reader.head() + 1)
        for positions in (list(log[-count:]) for count in _RECENT_RECORDS):
            rows = reader.read_records(positions)
            if len(rows) == len(positions):  # Otherwise the newest records are missing, and may have a success.
                return rows
    return []


def _current_runs(rows: list[storage.StoredRow], counts: Callable[[StoredEffectEvent], bool]) -> dict[str, _Run]:
    """Return some of the failures under each name since its last success or resolution."""
    runs: dict[str, _Run] = defaultdict(list)
    last_successful_event: Counter[str] = Counter()
    for row in rows:
        entry = row.record
        if isinstance(entry, PrunedRecord):  # It may have been a success.
            runs.clear()
        elif isinstance(entry, StoredEffectEvent) and entry.via is not None and (counts(entry) or _ends_run(entry)):
            for name in names_in(decode_key(entry.key)):
                # A dead tenant's old events expire together, although other tenants' later events have succeeded.
                is_overtaken = entry.consumer and entry.event_position < last_successful_event[name]
                if counts(entry) and not is_overtaken:
                    runs[name].append(row)
                elif _ends_run(entry):
                    runs[name].clear()
                if entry.phase is ACCEPTED:
                    last_successful_event[name] = max(last_successful_event[name], entry.event_position)
    return runs


def _without_interrupted(reader: storage.Reader, runs: dict[str, _Run], recent_start: int) -> dict[str, _Run]:
    """Search the runs that begin before the recent records for a success, and leave out those that have one."""
    kept = {name: run for name, run in runs.items() if run[0].position >= recent_start}
    unchecked = [name for name in runs if name not in kept]
    unchecked.sort(key=lambda name: runs[name][-1].position, reverse=True)
    for name in unchecked[:_SEARCHED_KINDS_MAX]:
        first = _end_of_attempt(runs[name][0])
        last = min(_end_of_attempt(runs[name][-1]), recent_start)
        # The first search finds the end of an outage. The second finds the successes between scattered failures, if
        # that kind of effect hasn't been sent again since the last one.
        has_ended = _finds_end(reader, name, last, recent_start) or _finds_end(reader, name, first, last)
        if not has_ended:
            kept[name] = runs[name]
    return kept


def _end_of_attempt(failure: ledger.State) -> int:
    """Return where a failure's attempt has ended. Other events may succeed before its retry records it as uncertain."""
    return tables.superseded(failure.position, failure.record) or failure.position


def _finds_end(reader: storage.Reader, name: str, after: int, before: int) -> bool:
    """Return whether one of the first records between two positions ends the run of a name, or may have done so."""
    for _ in range(_SEARCH_PAGES_MAX):
        rows = reader.read_log(after, _SEARCH_PAGE_RECORDS) if after < before else []
        if not rows:
            break
        for entry in (row.record for row in rows):
            if isinstance(entry, PrunedRecord):
                return True
            if isinstance(entry, StoredEffectEvent) and _ends_run(entry) and name in names_in(decode_key(entry.key)):
                return True
        after = rows[-1].position
    return False


def _was_dismissed(name: str, cursors: list[CursorStatus], *, since: datetime) -> bool:
    recent = (each for cursor in cursors for each in takewhile(lambda last: last.at >= since, reversed(cursor.actions)))
    return any(each.action == "dismiss" and each.key and name in names_in(each.key) for each in recent)
