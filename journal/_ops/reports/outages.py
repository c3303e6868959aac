"""The account of an outage, which `journal status`, the web interface and the metrics share.

It names the provider, gives one total of the streams that wait for it, and says what an operator has to do.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.codec.text import format_count
from journal._base.format.records import CircuitRow, FailedRow, StoredEffectEvent
from journal._engine.consumers.progress import deferred
from journal._engine.consumers.progress.failures import NEEDS_OUTCOME
from journal._engine.effects import ledger
from journal._engine.log.cursors import read_row
from journal._ops.reports.waiting import WaitingRows
from journal.errors import StoredKey
from journal.values.admin import CursorStatus, Outage

_LISTED_MAX: Final = 10
_FAILURES_MIN: Final = 2
"""In a partial outage, each success closes the circuit, so the failed events have to show it. One alone doesn't."""
_RETRIED_REASONS: Final = ("failed", "unresolved")
"""The stops that end by themselves once the provider is back."""

_WAIT_ADVICE: Final = (
    "There is nothing to do here about the outage. Fix the provider or wait for it, and the consumer will catch up by "
    "itself."
)
_SLOW_ADVICE: Final = (
    "Each provider gets at most as many calls at once as the consumer's concurrency. If the queue for a slow one keeps "
    "growing, speed up its calls or raise concurrency."
)
_FIX_ADVICE: Final = (
    "Not all of these failures come from a provider, so waiting won't end them. Fix the cause of each error."
)
_AVOID_LIMIT_ADVICE: Final = (
    "To stay below the limit, first set ordered_by to whatever fails together, such as a tenant or an endpoint. "
    "If that isn't enough, raise concurrency. If the consumer calls several providers, name them with provider=."
)
_MAY_BE_EVENTS: Final = (
    "If the provider works for other events, the cause may lie in these ones. To look at one of them, pass its stream "
    "to `journal status` as --stream."
)


class Outages:
    """Works out one consumer's outages from its saved circuits and its first failed events.

    `status` must have the counts of `waiting`. `to_resolve` has the events whose effects only an operator can settle.
    """

    def __init__(self, status: CursorStatus, waiting: WaitingRows, to_resolve: list[int]) -> None:
        self._status = status
        self._saved = waiting.saved
        self._to_resolve = set(to_resolve)
        self._rows = dict(waiting.first_failures)
        for position in to_resolve:  # The first of them must count, however many other events have failed before it.
            if row := waiting.failure(position):
                self._rows[position] = row
                break
        self._is_cut = status.blocked_groups > len(self._rows)
        self._by_provider: defaultdict[str | None, list[int]] = defaultdict(list)
        for position, row in self._rows.items():
            self._by_provider[row.provider].append(position)

    def add_to_status(self) -> CursorStatus:
        """Return the status with its outages."""
        circuits = self._saved.open_circuits if self._status.open_circuits else ()
        named = [self._of_circuit(circuit) for circuit in circuits]
        queues = self._saved.slow_providers if self._status.is_running else ()
        named += [self._of_circuit(queue) for queue in queues if self._keeps_failing(queue.provider)]
        named += self._partial_outages({outage.provider for outage in named})
        slow = [queue for queue in queues if not self._keeps_failing(queue.provider)]
        named += [Outage(queue.provider, queue.waiting, failed=0, uncertain=0, is_slow=True) for queue in slow]
        total = max(len(named), self._saved.open_circuits_total if circuits else 0)
        listed = named[:_LISTED_MAX]
        return replace(self._status, outages=(*self._own_outage(), *listed), unlisted_outages=total - len(listed))

    def advise(self, outages: tuple[Outage, ...]) -> list[str]:
        """Return the paragraphs that say what to do about a running consumer's outages."""
        failing = tuple(outage for outage in outages if not outage.is_slow)
        paragraphs = self._advise_on_failures(failing) if failing else []
        return paragraphs if failing == outages else [*paragraphs, _SLOW_ADVICE]

    def _advise_on_failures(self, outages: tuple[Outage, ...]) -> list[str]:
        own = outages[0] if outages[0].provider is None else None
        positions = {position for outage in outages for position in self._by_provider[outage.provider]}
        uncertain = {position for position in positions if self._needs_resolution(position)}
        paragraphs = []
        if uncertain:
            paragraphs.append(self._describe_uncertain(outages, len(uncertain)))
        if not all(_is_provider_failure(self._rows[position]) for position in positions - uncertain):
            paragraphs.append(_FIX_ADVICE)
        if not paragraphs:
            paragraphs.append(_WAIT_ADVICE)
        open_providers = {circuit.provider for circuit in self._status.open_circuits}
        if any(outage.provider not in (None, *open_providers) for outage in outages):
            paragraphs.append(_MAY_BE_EVENTS)
        if own and own.is_at_limit:
            paragraphs.append(_AVOID_LIMIT_ADVICE)
        return paragraphs

    def failing_since(self, provider: str, effects: list[StoredEffectEvent]) -> int | None:
        """Return the time of the first attempt among the effects that have failed at a provider, if any is known."""
        keys = {self._rows[position].failure.key for position in self._by_provider[provider]}
        failing = [entry for entry in effects if entry.key in keys]
        times = [entry.first_at for entry in failing] + [at for entry in failing for _, at in entry.first_attempts]
        return min(times, default=None)

    def _of_circuit(self, circuit: CircuitRow) -> Outage:
        positions = self._by_provider[circuit.provider]
        failed = circuit.failed or len(positions)  # An earlier release hasn't saved the number.
        return Outage(
            provider=circuit.provider,
            groups=circuit.waiting + failed,
            failed=failed,
            uncertain=self._count_uncertain(positions),
            is_at_limit=circuit.is_at_limit,
        )

    def _keeps_failing(self, provider: str) -> bool:
        return sum(_is_retried(self._rows[position]) for position in self._by_provider[provider]) >= _FAILURES_MIN

    def _partial_outages(self, listed: set[str | None]) -> Iterator[Outage]:
        for provider, positions in self._by_provider.items():
            if provider is not None and provider not in listed and self._keeps_failing(provider):
                count = len(positions)
                yield Outage(provider, count, count, self._count_uncertain(positions), is_lower_bound=self._is_cut)

    def _own_outage(self) -> Iterator[Outage]:
        is_at_limit = self._status.is_at_limit and self._saved.is_at_limit
        if is_at_limit or self._status.is_probing:
            count = len(self._by_provider[None])
            uncertain = self._count_uncertain(self._by_provider[None])
            # Nothing says how many streams have events that the consumer hasn't tried.
            yield Outage(None, count, count, uncertain, is_at_limit, is_lower_bound=True)

    def _needs_resolution(self, position: int) -> bool:
        return position in self._to_resolve or self._rows[position].failure.reason == NEEDS_OUTCOME

    def _count_uncertain(self, positions: Iterable[int]) -> int:
        return sum(map(self._needs_resolution, positions))

    def _describe_uncertain(self, outages: tuple[Outage, ...], count: int) -> str:
        effects = f"{'at least ' if self._is_cut else ''}{format_count(count, 'uncertain effect')}"
        opening = f"No retry can settle {effects}, even once the provider is back."
        if any(self._is_filled_by_uncertain(outage) for outage in outages):
            return f"{opening} These effects fill the in-doubt limit, and block the rest until you resolve them."
        return f"{opening} Each blocks its stream until you resolve it."

    def _is_filled_by_uncertain(self, outage: Outage) -> bool:
        doubts = sum(self._rows[position].is_in_doubt for position in self._by_provider[outage.provider])
        return outage.is_at_limit and outage.uncertain >= max(doubts, 1)


def _is_retried(row: FailedRow) -> bool:
    return row.failure.key is not None and row.failure.reason in _RETRIED_REASONS


def _is_provider_failure(row: FailedRow) -> bool:
    """Return whether an event has failed at its provider. One that was uncertain may have been resolved since."""
    return _is_retried(row) or row.failure.reason == "uncertain"


def describe_outage(outage: Outage) -> str:
    """Say what waits and why, without a full stop."""
    if outage.provider is None and outage.is_at_limit:
        return "The consumer has reached its in-doubt limit, and won't start new events, even for healthy streams"
    if outage.provider is None:
        return "The circuit breaker is open: after many failures in a row, new events are tried one at a time"
    streams = f"{'At least ' if outage.is_lower_bound else ''}{format_count(outage.groups, 'stream')}"
    cause = "is at its in-doubt limit" if outage.is_at_limit else "keeps failing"
    if outage.is_slow:
        cause = "is slow or has a backlog"
    return f"{streams} {'waits' if outage.groups == 1 else 'wait'} for provider {outage.provider!r}, which {cause}"


def describe_outages(status: CursorStatus) -> list[str]:
    """Return a sentence for each of a consumer's outages."""
    ending = "." if status.is_running else " (as of the consumer's last run)."
    sentences = [describe_outage(outage) + ending for outage in status.outages]
    if status.unlisted_outages:
        sentences.append(f"Streams also wait for {format_count(status.unlisted_outages, 'other provider')}.")
    return sentences


def named_outages(status: CursorStatus) -> list[Outage]:
    """Return the outages of the providers that a consumer's intents name."""
    return [outage for outage in status.outages if outage.provider is not None]


def describe_blocked(status: CursorStatus) -> str | None:
    """Count what waits after a failure, or return `None` if nothing does. A provider's total isn't counted twice."""
    if named := [outage for outage in named_outages(status) if not outage.is_slow]:
        others = status.blocked_groups - sum(outage.failed for outage in named)
        is_known = not status.unlisted_outages and not any(outage.is_lower_bound for outage in named)
        return format_count(others, "other stream") if is_known and others > 0 else None
    if not status.blocked_groups:
        return None
    events = max(status.deferred_events - status.not_ready - status.behind_not_ready, status.blocked_groups)
    return f"{format_count(status.blocked_groups, 'stream')}, {format_count(events, 'event')}"


def is_in_outage(status: CursorStatus) -> bool:
    """Return whether a running consumer has an outage, during which no report offers to park or dismiss an event.

    The next stream would take that event's place in the report. An operator who kept following the advice would drop
    the work of one customer after another, including their undos, although all of it would have run by itself.
    """
    return status.is_running and any(not outage.is_slow for outage in status.outages)


def is_explained_by_outage(status: CursorStatus) -> bool:
    """Return whether the event that a status names only has to wait for the end of an outage."""
    if not is_in_outage(status) or status.reason == "circuit-open":
        return is_in_outage(status)
    event = next((each for each in status.waiting if each.position == status.position), None)
    return event is not None and status.reason in _RETRIED_REASONS and _outage_at(status, event.provider) is not None


def outage_of_effect(reader: storage.Reader, cursors: list[CursorStatus], key: StoredKey) -> Outage | None:
    """Return the outage after which a running consumer will retry an effect by itself, if there is one."""
    troubled = {cursor.name: cursor for cursor in cursors if is_in_outage(cursor) and not cursor.is_paused}
    state = ledger.read_effect(reader, encode_key(key)) if troubled else None
    if state is None or state.record.consumer not in troubled or ledger.is_final(state.record):
        return None
    entry = state.record
    row = read_row(reader, entry.consumer)
    failed = deferred.read_failure(reader, entry.consumer, row, entry.event_position) if row else None
    if failed is None or failed.failure.key != entry.key or not _is_retried(failed) or ledger.has_succeeded(entry):
        return None
    return _outage_at(troubled[entry.consumer], failed.provider)


def _outage_at(status: CursorStatus, provider: str | None) -> Outage | None:
    return next((outage for outage in status.outages if outage.provider == provider and not outage.is_slow), None)
