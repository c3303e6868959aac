"""The checks. They compare the provider's record with what the client asked for, and hold at any moment of a run."""

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterator

from journal import Committed
from journal.values import EffectRecord
from tests.faults.chaos.faults import Fault, Faults
from tests.faults.chaos.provider import Entry
from tests.faults.chaos.shop import ledger, shop
from tests.faults.chaos.shop.client import Client, Expectation
from tests.faults.chaos.shop.conditions import CONCURRENT_CONSUMER, DEBIT
from tests.faults.chaos.shop.endpoints import Answer
from tests.faults.chaos.shop.operators import UncertainMail
from tests.faults.chaos.shop.outages import LOST
from tests.faults.chaos.shop.site import RETRY_AFTER, SILENCE, ShopSite
from tests.support.lines import read_lines

TOLERANCE_SECONDS = 0.001  # for rounding


class Checks:
    def __init__(self, site: ShopSite, client: Client, entries: list[Entry], faults: Faults) -> None:
        self._site = site
        self._client = client
        self._entries = entries
        self._faults = faults
        self._attempts: dict[str, list[Entry]] = defaultdict(list)
        self.deliveries: dict[str, list[Entry]] = defaultdict(list)
        self._debits: dict[str, list[Entry]] = defaultdict(list)
        for entry in entries:
            self._attempts[entry.request.key.partition("/")[0]].append(entry)
            if entry.request.action == DEBIT:
                self._debits[entry.request.key].append(entry)
            if entry.receipt is not None:
                self.deliveries[entry.request.key].append(entry)

    def violations(self) -> Iterator[str]:
        yield from self._duplicates()
        for expectation in self._client.expected:
            yield from self._results(expectation)
            yield from self._texts(expectation)
            yield from self._times(expectation)
        yield from self._order()
        yield from self._permanent_failures()
        yield from self._pauses()
        yield from self._retry_after()
        for key, record in self._client.operator.needed_without_cause.items():
            yield f"{key} needed an operator without cause: {record}"
        for mail in self._client.operator.uncertain_mails:
            if self.cause_of(mail) is None:
                yield f"no fault explains {mail}"

    def _duplicates(self) -> Iterator[str]:
        """Only an effect without a lookup may be repeated, and only if a failover lost its record."""
        for key, entries in self.deliveries.items():
            for first, second in itertools.pairwise(sorted(entry.request.started_at for entry in entries)):
                if entries[0].request.action != shop.MAIL or not self._faults.lost_history(first, second):
                    yield f"{key} was duplicated: {entries}"

    def _receipts(self, receipts: dict[str, str]) -> Iterator[str]:
        for key, receipt in receipts.items():
            entries = self.deliveries.get(key)
            if not entries:
                yield f"{key} was lost"
            elif receipt not in [entry.receipt for entry in entries]:
                yield f"{key} has the result {receipt!r}, but the provider has {entries}"

    def _results(self, expectation: Expectation) -> Iterator[str]:
        """Check that the provider has followed one of the request's paths, and that the journal has its receipts."""
        keys = dict.fromkeys(entry.request.key for entry in self._attempts[expectation.id] if entry.receipt)
        actions = [key.partition("/")[2] for key in keys]
        if "undo" in actions:
            yield from self._verdict(f"{expectation.id}/{DEBIT}", "failed")
        # Without the old logs, a failover can reverse a rental's decision to give up, or its refusal.
        may_change_path = expectation.kind == "rental" and expectation.is_rewound
        is_on_a_path = any(actions == path[: len(actions)] for path in expectation.paths)
        if not is_on_a_path and not may_change_path:
            yield f"{expectation.id} has taken the path {actions}"
        yield from self._receipts(expectation.receipts)

    def _texts(self, expectation: Expectation) -> Iterator[str]:
        if expectation.is_rewound:  # A lost step or approval can have another result the second time.
            return
        texts = {entry.request.text for entry in self._attempts[expectation.id]}
        if expectation.kind == "order" and len(texts) > 1:
            yield f"{expectation.id} acted on several results of one step: {texts}"
        if expectation.text and texts - {expectation.text}:
            yield f"{expectation.id} was sent with {texts} instead of {expectation.text!r}"
        for undo in self.deliveries.get(f"{expectation.id}/undo", []):
            yield from self._receipts({f"{expectation.id}/book": undo.request.text})

    def _times(self, expectation: Expectation) -> Iterator[str]:
        for entry in self._attempts[expectation.id]:
            if entry.arrived_at < expectation.not_before - TOLERANCE_SECONDS:
                yield f"{entry.request.key} was sent before its timer was due"

    def _order(self) -> Iterator[str]:
        previous: dict[str, Expectation] = {}
        for later in self._client.expected:
            if later.stream is None:
                continue
            earlier = previous.get(later.stream)
            previous[later.stream] = later
            if earlier is None or not self._attempts[later.id]:
                continue
            done = [entry for entry in self._attempts[earlier.id] if entry.receipt]
            if not done or done[0].arrived_at > self._attempts[later.id][0].arrived_at:
                yield f"{later.id} overtook {earlier.id}"

    def answer_violations(self, answers: list[Answer], events: list[Committed]) -> Iterator[str]:
        """Check that what the workers have acknowledged is true. Read `answers` first."""
        positions = defaultdict(list)
        for event in events:
            positions[event.data.id].append(event.position)
        for name, result, started_at, ended_at in answers:
            if isinstance(result, dict):
                yield from self._receipts(result)
            elif result != positions[name] and not self._faults.lost_history(started_at, ended_at):
                yield f"{name} was acknowledged at {result}, but is stored at {positions[name]}"

    def rental_violations(self, events: list[Committed], *, is_final: bool) -> Iterator[str]:
        """Check the rentals of which no failover can have lost a record."""
        for expectation in self._client.expected:
            if expectation.kind == "rental" and not expectation.is_rewound:
                rental = self._client.rentals[expectation.id]
                yield from rental.violations(self._attempts[expectation.id], events, is_final=is_final)

    def rental_counts(self) -> dict[str, int]:
        """Return how many rentals have been in each situation."""
        counts: dict[str, int] = defaultdict(int)
        for name, rental in self._client.rentals.items():
            for situation, has_occurred in rental.situations(self._attempts[name]).items():
                counts[situation] += has_occurred
        return dict(counts)

    def _permanent_failures(self) -> Iterator[str]:
        """Check that only a fault makes anyone repeat a declined debit."""
        for key, entries in self._debits.items():
            attempts = sorted(entries, key=lambda entry: entry.request.started_at)
            if len({entry.request.reference for entry in attempts}) > 1:
                yield f"{key} was sent with several idempotency keys: {attempts}"
            for first, second in itertools.pairwise(attempts):
                if first.outcome == "declined" and not self._may_be_unrecorded(first, second.arrived_at):
                    yield f"{key} was sent again after it was declined: {attempts}"

    def _may_be_unrecorded(self, entry: Entry, until: float) -> bool:
        pid, start = entry.request.pid, entry.request.started_at
        return bool(self._faults.between(start, until, pid) or self._absences(pid, start, until))

    def _verdict(self, key: str, phase: str) -> Iterator[str]:
        """Compare the phase in which a debit has ended with what the provider did."""
        attempts = self._debits.get(key, [])
        was_declined = any(entry.outcome == "declined" for entry in attempts)
        if phase == "accepted":
            if key not in self.deliveries:
                yield f"{key} was lost"
        elif phase != "failed" or not was_declined:
            yield f"{key} was given up as {phase}: {attempts}"
        elif key in self.deliveries:
            # If a failover has lost the first attempt, the journal has no reason to doubt the decline.
            is_excused = self._faults.lost_history(attempts[0].request.started_at, attempts[-1].arrived_at)
            if not is_excused:
                yield f"a permanent failure hides the charge of {key}: {attempts}"

    def ledger_violations(
        self, events: list[Committed], cursor: int, debits: dict[str, EffectRecord | None]
    ) -> Iterator[str]:
        """Check the ledger, apart from duplicates. Read `cursor` first, then `debits`, then the provider's entries."""
        positions = {key: event.position for event in events for key in ledger.effects_of(event)}
        for key, position in positions.items():
            if position > cursor:
                continue
            if record := debits.get(key):
                yield from self._verdict(key, record.phase)
            elif key in debits or key not in self.deliveries:
                yield f"the cursor of recover has passed {key}, which never happened"

        predecessors = {later: earlier for earlier, later in itertools.pairwise(positions)}
        done: set[str] = set()
        for entry in self._entries:
            request = entry.request
            earlier = predecessors.get(request.key)
            is_early = earlier is not None and earlier not in done and request.text != shop.CURSOR
            # Events that a failover has lost can be stored again in another order.
            if is_early and not self._faults.lost_history(request.started_at, entry.arrived_at):
                yield f"recover sent {request.key} before {earlier} had happened"
            if entry.receipt is not None or entry.outcome == "declined":
                done.add(request.key)

    def ledger_counts(self) -> dict[str, int]:
        """Return how many effects the ledger has performed through each call of each API."""
        texts = [entries[0].request.text for entries in self.deliveries.values()]
        counts = Counter(text.replace(CONCURRENT_CONSUMER, "consumer") for text in texts)
        return {f"{api} {call}": counts[f"{api} {call}"] for api in ledger.APIS for call in ledger.CALLS}

    def decline_counts(self, sender: str) -> dict[str, int]:
        """Return how many debits of the ledger or of the trips were declined after each kind of loss."""
        counts: Counter[str] = Counter()
        for key, entries in self._debits.items():
            outcomes = {entry.outcome for entry in entries}
            if key.startswith(sender) and "declined" in outcomes:
                counts.update(outcomes)
        return {"after a lost reply": counts["reply lost"], "after a lost request": counts["request lost"]}

    def payout_counts(self) -> dict[str, int]:
        """Return how many of the effects that they share the shop and the ledger have each performed."""
        senders = [entries[0].request.text for key, entries in self.deliveries.items() if key.endswith(ledger.PAYOUT)]
        by_shop = senders.count(shop.CURSOR)
        return {"sent by the shop": by_shop, "sent by the ledger": len(senders) - by_shop}

    def was_consuming(self, pid: int, at: float) -> bool:
        """Return whether a worker's consumer was running an effect at a given time."""
        return any(
            entry.request.started_at <= at <= entry.answered_at
            for entry in self._entries
            if entry.request.pid == pid and entry.request.text.endswith("consumer")
        )

    def _sent_by_shop(self) -> Iterator[Entry]:
        for expectation in self._client.expected:
            if expectation.kind != "refund":
                yield from self._attempts[expectation.id]

    def _pauses(self) -> Iterator[str]:
        for entry in self._sent_by_shop():
            at = entry.request.started_at
            for pause in self._client.operator.pauses.between(at, at):
                if not self._faults.lost_history(pause.started_at, at):
                    yield f"{entry.request.key} started during a pause"

    def _retry_after(self) -> Iterator[str]:
        """Check that a throttled effect waits, unless a fault lost the answer or the operator ended the delay."""
        throttled: dict[str, Entry] = {}
        for entry in self._sent_by_shop():
            earlier = throttled.pop(entry.request.key, None)
            may_follow_a_resolution = entry.request.action in (shop.MAIL, "tickets")
            if entry.outcome == "throttled" and not may_follow_a_resolution:
                throttled[entry.request.key] = entry
            if earlier is None or entry.arrived_at >= earlier.answered_at + RETRY_AFTER:
                continue
            was_paused = self._client.operator.pauses.between(earlier.request.started_at, entry.arrived_at)
            if not was_paused and not self._may_be_unrecorded(earlier, entry.arrived_at):
                yield f"{entry.request.key} did not wait after it was throttled"

    def cause_of(self, mail: UncertainMail) -> str | None:
        """Return what has made an attempt uncertain, even if its worker reported the outcome afterwards."""
        for entry in self._attempts[mail.key.partition("/")[0]]:
            is_this_attempt = abs(entry.request.started_at - mail.started_at) < TOLERANCE_SECONDS
            if is_this_attempt and entry.outcome in LOST:
                return "no answer from the provider"
        if absences := self._absences(mail.pid, mail.started_at, mail.given_up_at):
            return absences[0].kind
        kinds = {fault.kind for fault in self._faults.between(mail.started_at, mail.given_up_at, mail.pid)}
        if self._site.is_remote and kinds > {"SIGTERM"}:
            return "shutdown after an outage"
        return None

    def _absences(self, pid: int, start: float, end: float) -> list[Fault]:
        """Return the reasons for which others may take a worker for dead within a period, earliest first.

        These are its kill, a gap in its heartbeats, and a fault of the server, which can lose heartbeats.
        """
        found = Faults(fault for fault in self._faults if fault.kind == "SIGKILL" or fault.pid is None)
        heartbeats = read_lines(self._site.directory / f"heartbeats-{pid}.jsonl")
        for (sent_at, _), (_, answered_at) in itertools.pairwise([*heartbeats, (math.inf, math.inf)]):
            if sent_at + SILENCE < answered_at:
                found.append(Fault("silence", pid, sent_at + SILENCE, answered_at))
        # Another worker needs some time to act on what it has seen.
        return sorted(found.between(start - SILENCE, end, pid), key=lambda fault: fault.started_at)
