"""The providers that are failing or slow: what waits for each, and who has to act."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.codec.text import format_count, one_line
from journal._base.format.records import INTENT, CircuitRow, FailedRow
from journal._base.format.stop_causes import NEEDS_OUTCOME, rule_for
from journal._base.support.times import to_datetime
from journal._engine.consumers.progress import deferred
from journal._engine.effects import ledger
from journal._engine.log.cursors import keeps_going, read_row
from journal._engine.log.metadata import stored_at
from journal._ops.reports.causes import INTERRUPTED, cause_of
from journal._ops.reports.cursor_advice import join_paragraphs
from journal._ops.reports.cursor_facts import CursorFacts
from journal._ops.reports.failed_events import FailedEvent
from journal._ops.reports.remedies import to_retry
from journal.errors import StoredKey
from journal.values.admin import CursorStatus, Outage
from journal.values.problems import Problem, Remedy

_LISTED_MAX: Final = 10
_FAILURES_MIN: Final = 2
"""In a partial outage, each success closes the circuit, so failed requests have to show it. One alone doesn't."""

_WAIT_ADVICE: Final = "Once the provider is back, the consumer will catch up by itself."
_LONG_OUTAGE_ADVICE: Final = f"The outage has gone on for a while, so someone has to fix the provider. {_WAIT_ADVICE}"
_SLOW_ADVICE: Final = (
    "Nothing has failed, and other providers' events don't wait. If the provider has a rate limit, a queue is normal "
    "after a burst. Otherwise it gets at most as many calls at once as the consumer's concurrency, so if the queue "
    "keeps growing, speed up its calls or raise concurrency."
)
_FIX_ADVICE: Final = (
    "Not all of these failures come from a provider, so waiting won't end them. Fix the cause of each error."
)
_AVOID_LIMIT_ADVICE: Final = (
    "To stay below the limit, first set ordered_by to whatever fails together, such as a tenant or an endpoint. "
    "If that isn't enough, raise concurrency. If the consumer calls several providers, name them with provider=."
)
_MAY_BE_EVENTS: Final = (
    "If the provider works for other events, the cause may lie in these ones. To look at one of them, select its "
    "stream."
)


class Outages:
    """Works out one consumer's outages from its saved circuits and its first failed events.

    Attributes:
        listed: The value of `CursorStatus.outages`.
        unlisted: The number of further providers that have an outage.
        widespread: The providers that fail for several streams, so that passing any one event won't help.
    """

    def __init__(self, facts: CursorFacts, failed: list[FailedEvent]) -> None:
        self._facts = facts
        waiting = facts.waiting
        # The first event that needs a resolution must count, however many other events have failed before it.
        self._rows = waiting.first_failures | waiting.first_failed(facts.needing_resolution)
        self._is_cut = waiting.blocked > len(self._rows)
        own = _own_failure(facts, failed)
        self._stopping = {row.provider for row in own.values()}  # the provider that stops the whole cursor, if any
        self._rows |= own
        # The saved rows and counts include a resolved event until the consumer's next try.
        resolved = {each.problem.position for each in failed if each.problem.reason == "resolved"}
        ended = Counter(self._rows.pop(position).provider for position in self._rows.keys() & resolved if position)
        self._circuits: dict[str | None, CircuitRow] = {
            each.provider: replace(each, failed=max(each.failed - ended[each.provider], 0)) for each in waiting.circuits
        }
        self._by_provider: defaultdict[str | None, dict[int, FailedRow]] = defaultdict(dict)
        for position, row in self._rows.items():
            self._by_provider[row.provider][position] = row

        # A script that has ended holds nothing back. Unless it has left events untried, its failures say it all.
        self._has_ended = keeps_going(facts.row) and not facts.is_running
        named, total = self._of_providers()
        self.listed = (*self._own_outage(), *named[:_LISTED_MAX])
        self.unlisted = total - len(named[:_LISTED_MAX])
        self.widespread = {each.provider for each in (*self.listed, *named) if self._is_widespread(each)}

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each listed outage."""
        for outage in self.listed:
            since = self._waiting_since(outage)
            is_long = not outage.is_slow and self._is_long(outage, since)
            summary = describe_outage(outage)
            if is_long and outage.provider is not None and not outage.is_at_limit:
                summary += ", so someone has to fix it"
            yield self._facts.problem(
                "slow" if outage.is_slow else "at-limit" if outage.is_at_limit else "outage",
                summary,
                needs_operator=is_long,
                count=outage.groups,
                is_lower_bound=outage.is_lower_bound,
                provider=outage.provider,
                since=None if since is None else to_datetime(since),
                behind=max(len(self._facts.backlog[0]) - outage.groups, 0) if outage.provider in self._stopping else 0,
                blocks_others=outage.provider is None or outage.provider in self._stopping,
                advice=_SLOW_ADVICE if outage.is_slow else self._advise(outage, is_long=is_long),
                remedies=tuple(self._offer_retry(outage)),
            )

    def _is_widespread(self, outage: Outage) -> bool:
        is_held_back = outage.provider is None or outage.provider in self._circuits
        return not outage.is_slow and (is_held_back or outage.failed > 1)

    def _waiting_since(self, outage: Outage) -> int | None:
        """Return since when the consumer has been holding back an event because of an outage, if it is."""
        facts, circuit = self._facts, self._circuits.get(outage.provider)
        if outage.provider is None and outage.is_at_limit:
            return min(map(stored_at, facts.read_events(list(self._rows)[:1])), default=None)
        event = facts.read_event(circuit.first_waiting) if circuit and circuit.first_waiting else None
        if event is None:
            return None
        # The event may have polled for hours before the outage began.
        rows = self._by_provider[outage.provider].values()
        failing = [entry for row in rows if (entry := facts.effects.get(row.failure.key))]
        times = [entry.first_at for entry in failing] + [at for entry in failing for _, at in entry.first_attempts]
        return max(stored_at(event), min(times, default=0))

    def _is_long(self, outage: Outage, since: int | None) -> bool:
        """Return whether an outage has lasted for so long that someone has to act."""
        retried = filter(_is_retried, self._by_provider[outage.provider].values())
        if any(row.failure.is_stuck for row in retried):
            return True
        # A busy consumer reaches its limit within seconds of an outage, and leaves it by itself afterwards. If a failed
        # event is older than any that is held back, its own `Retry` decides.
        circuit = self._circuits.get(outage.provider)
        is_oldest = circuit is not None and all(circuit.first_waiting < position for position in self._rows)
        return (outage.is_at_limit or is_oldest) and self._facts.has_lasted(since or 0)

    def _advise(self, outage: Outage, *, is_long: bool) -> str:
        rows = (row for at, row in self._by_provider[outage.provider].items() if not self._needs_resolution(at))
        # An effect that was uncertain may have been resolved since.
        has_other_causes = not all(_is_retried(row) or row.failure.reason == "uncertain" for row in rows)
        is_retrying = self._facts.is_running and self._facts.pause is None
        is_waiting_enough = is_retrying and not outage.uncertain and not has_other_causes
        may_be_events = outage.provider not in (None, *self._circuits) and self._facts.waiting.blocked
        has_more = self.unlisted and outage is self.listed[-1]
        failed = f"{'at least ' if self._is_cut else ''}{format_count(outage.failed, 'failed event')}"
        return join_paragraphs(
            f"It has {failed}." if outage.provider is None else None,
            self._describe_uncertain(outage) if outage.uncertain else None,
            _FIX_ADVICE if has_other_causes else None,
            (_LONG_OUTAGE_ADVICE if is_long else _WAIT_ADVICE) if is_waiting_enough else None,
            _MAY_BE_EVENTS if may_be_events else None,
            _AVOID_LIMIT_ADVICE if outage.provider is None and outage.is_at_limit else None,
            f"Streams also wait for {format_count(self.unlisted, 'other provider')}." if has_more else None,
        )

    def _offer_retry(self, outage: Outage) -> Iterator[Remedy]:
        if outage.provider in self.widespread and self._facts.has_retry_loop:
            provider = "the provider" if outage.provider is None else f"provider {outage.provider!r}"
            purpose = f"If {provider} is back, and you don't want to wait for the backoffs, retry {{subject}}"
            yield from to_retry(self._facts, None, purpose, "the provider is back")

    def _of_providers(self) -> tuple[list[Outage], int]:
        """Return the providers' known outages, and a total that includes the open circuits that weren't saved."""
        waiting = self._facts.waiting
        queues = waiting.saved.slow_providers if self._facts.is_running else ()
        circuits = [each for each in self._circuits.values() if self._shows_outage(each)]
        failing = [*circuits, *(queue for queue in queues if self._keeps_failing(queue.provider))]
        named = [self._of_circuit(circuit) for circuit in failing]
        named += self._partial_outages({outage.provider for outage in named})
        slow = [queue for queue in queues if queue not in failing]
        named += [Outage(queue.provider, queue.waiting, failed=0, uncertain=0, is_slow=True) for queue in slow]
        unsaved = waiting.saved.open_circuits_total - len(waiting.circuits) if waiting.circuits else 0
        return named, max(len(named), len(circuits) + unsaved)

    def _of_circuit(self, circuit: CircuitRow) -> Outage:
        failed = circuit.failed or len(self._by_provider[circuit.provider])  # An earlier release hasn't saved it.
        uncertain = self._count_uncertain(circuit.provider)
        return Outage(circuit.provider, circuit.waiting + failed, failed, uncertain, circuit.is_at_limit)

    def _keeps_failing(self, provider: str) -> bool:
        rows = [row for row in self._by_provider[provider].values() if _is_retried(row)]
        return sum(map(self._count_failures, rows)) >= _FAILURES_MIN and not all(map(self._was_interrupted, rows))

    def _count_failures(self, row: FailedRow) -> int:
        """Return how many of an event's requests are known to have failed. Its tries include the lookups."""
        failure = row.failure
        if failure.reason == "unresolved" and failure.error:  # The lookup fails too.
            return failure.count
        entry = self._facts.effects.get(failure.key)
        if entry is None:
            return 1
        may_yet_succeed = failure.reason == "unresolved" or entry.phase is INTENT
        return entry.attempts - may_yet_succeed

    def _shows_outage(self, circuit: CircuitRow) -> bool:
        """Return whether an open circuit holds back events, or its provider has failed. A crash can open it too."""
        rows = self._by_provider[circuit.provider].values()
        may_have_failed = len(rows) < circuit.failed or not all(map(self._was_interrupted, rows))
        return bool(circuit.waiting) or circuit.is_at_limit or (may_have_failed and not self._has_ended)

    def _was_interrupted(self, row: FailedRow) -> bool:
        """Return whether an event only waits because its process ended, which says nothing about the provider."""
        facts, failure = self._facts, row.failure
        state = ledger.read_effect(facts.store, failure.key) if failure.key and not failure.error else None
        return (
            state is not None
            and cause_of(facts.store, state, is_running=facts.is_attempting(state.record)) == INTERRUPTED
        )

    def _partial_outages(self, listed: set[str | None]) -> Iterator[Outage]:
        for provider, rows in self._by_provider.items():
            if provider is None or provider in listed or self._has_ended or not self._keeps_failing(provider):
                continue
            groups, is_cut = len(rows), self._is_cut
            if provider in self._stopping:
                events, is_cut = self._facts.backlog
                groups = max(len({event.stream for event in events}), groups)
            yield Outage(provider, groups, len(rows), self._count_uncertain(provider), is_lower_bound=is_cut)

    def _own_outage(self) -> Iterator[Outage]:
        waiting = self._facts.waiting
        if waiting.is_at_limit or waiting.is_probing:
            count = len(self._by_provider[None])
            # Nothing says how many streams have events that the consumer hasn't tried.
            yield Outage(None, count, count, self._count_uncertain(None), waiting.is_at_limit, is_lower_bound=True)

    def _needs_resolution(self, position: int) -> bool:
        return position in self._facts.needing_resolution or self._rows[position].failure.reason == NEEDS_OUTCOME

    def _count_uncertain(self, provider: str | None) -> int:
        return sum(map(self._needs_resolution, self._by_provider[provider]))

    def _describe_uncertain(self, outage: Outage) -> str:
        effects = f"{'at least ' if self._is_cut else ''}{format_count(outage.uncertain, 'uncertain effect')}"
        opening = f"No retry can settle {effects}, even once the provider is back."
        doubts = sum(row.is_in_doubt for row in self._by_provider[outage.provider].values())
        if outage.is_at_limit and outage.uncertain >= doubts:
            return f"{opening} These effects fill the in-doubt limit, and block the rest until you resolve them."
        return f"{opening} Each blocks its stream until you resolve it."


def merge_outages(problems: list[Problem]) -> list[Problem]:
    """Return a cursor's problems with one for each provider's outage, which replaces the failures that it causes."""
    merged = {id(problem): problem for problem in problems}
    for outage in (each for each in problems if each.provider and each.reason in ("outage", "at-limit")):
        failures = [each for each in problems if each.provider == outage.provider and rule_for(each.reason).is_outage]
        failures.sort(key=lambda each: not each.needs_operator)
        if failures:
            merged[id(outage)] = _with_failures(outage, [merged.pop(id(each)) for each in failures])
    return list(merged.values())


def _with_failures(outage: Problem, failures: list[Problem]) -> Problem:
    first, *others = failures
    errors = (one_line(f"Another error, in {format_count(each.count, 'stream')}: {each.error}") for each in others)
    return replace(
        first,
        reason=outage.reason,
        summary=outage.summary,
        needs_operator=outage.needs_operator or first.needs_operator,
        count=outage.count,
        is_lower_bound=outage.is_lower_bound,
        since=outage.since or first.since,
        behind=outage.behind or sum(each.behind for each in failures),
        advice=join_paragraphs(*errors, first.advice, outage.advice),
        remedies=(*first.remedies, *outage.remedies),
    )


def _own_failure(facts: CursorFacts, failed: list[FailedEvent]) -> dict[int, FailedRow]:
    """Return a row for the failure that stops the whole cursor, if it has occurred at a named provider."""
    own = next((each for each in failed if each.row is None), None)
    if own is None or own.problem.position is None or facts.failure is None or not facts.failure.provider:
        return {}
    failure = replace(facts.failure, is_stuck=own.problem.needs_operator)
    return {own.problem.position: FailedRow(failure, provider=failure.provider)}


def _is_retried(row: FailedRow) -> bool:
    return row.failure.key is not None and rule_for(row.failure.reason).is_outage


def describe_outage(outage: Outage) -> str:
    """Say what waits and why, without a full stop."""
    if outage.provider is None and outage.is_at_limit:
        return "The consumer has reached its in-doubt limit, and won't start new events, even for healthy streams"
    if outage.provider is None:
        return "The circuit breaker is open: after many failures in a row, new events are tried one at a time"
    streams = f"{'At least ' if outage.is_lower_bound else ''}{format_count(outage.groups, 'stream')}"
    subject = f"{streams} {'waits' if outage.groups == 1 else 'wait'} for"
    if outage.is_slow:  # Nothing that is stored tells a rate limit from slow calls.
        return f"{subject} a turn at provider {outage.provider!r}"
    cause = "is at its in-doubt limit" if outage.is_at_limit else "keeps failing"
    return f"{subject} provider {outage.provider!r}, which {cause}"


def outage_of_effect(reader: storage.Reader, cursors: list[CursorStatus], key: StoredKey) -> Outage | None:
    """Return the outage after which a running consumer will retry an effect by itself, if there is one."""
    retrying = (cursor for cursor in cursors if cursor.is_running and not cursor.is_paused)
    outages = {(cursor.name, each.provider): each for cursor in retrying for each in cursor.outages if not each.is_slow}
    state = ledger.read_effect(reader, encode_key(key)) if outages else None
    if state is None or ledger.is_final(state.record) or ledger.has_succeeded(state.record):
        return None
    entry = state.record
    row = read_row(reader, entry.consumer) if entry.consumer else None
    failed = deferred.read_failure(reader, entry.consumer, row, entry.event_position) if row else None
    if failed is None or failed.failure.key != entry.key or not _is_retried(failed):
        return None
    return outages.get((entry.consumer, failed.provider))
