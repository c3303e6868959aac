"""The checks. They compare the provider's record with what the client asked for, and hold at any moment of a run."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator

from journal import Committed
from journal.values import EffectRecord
from tests.faults.chaos import ledger, notices, service
from tests.faults.chaos.client import Client, Expectation
from tests.faults.chaos.faults import Faults
from tests.faults.chaos.provider import CONCURRENT_CONSUMER, DEBIT, Entry

TOLERANCE_SECONDS = 0.001  # for rounding
JITTER_SECONDS = 1
"""How long a busy machine may take to send a request that it has decided to send."""
STALL_SECONDS = 120
"""No series of faults holds up a schedule for this long."""


class Checks:
    def __init__(self, client: Client, entries: list[Entry], faults: Faults) -> None:
        self._client = client
        self._entries = entries
        self._faults = faults
        self._attempts: dict[str, list[Entry]] = defaultdict(list)
        self.deliveries: dict[str, list[Entry]] = defaultdict(list)
        self._lines: dict[tuple[str, str], list[Entry]] = defaultdict(list)
        self._debits: dict[str, list[Entry]] = defaultdict(list)
        for entry in entries:
            self._lines[entry.request.action, entry.request.text].append(entry)
            self._attempts[entry.request.key.partition("/")[0]].append(entry)
            if entry.request.action == DEBIT:
                self._debits[entry.request.key].append(entry)
            if entry.receipt is not None:
                self.deliveries[entry.request.key].append(entry)

    def violations(self) -> Iterator[str]:
        yield from self._duplicates()
        for job in self._client.jobs.values():
            yield from self._results(job)
            yield from self._endings(job)
            yield from self._times(job)
        yield from self._order()
        yield from self._refusals()
        yield from self._sweeps()
        yield from self._pauses()
        yield from self._retry_after()
        for (action, _), entries in self._lines.items():
            if action in service.RATES:
                yield from self._rate(action, entries)
        for action, at, running in self._occupancy():
            if running > service.CONCURRENCY[action]:
                yield f"the concurrency of {action} was exceeded at {at}"
        for info in self._client.parked_without_cause.values():
            yield f"{info.id} needed an operator without cause: {info.reason}, {info.error}"

    def _duplicates(self) -> Iterator[str]:
        """Only an effect without a lookup may be repeated, and only if a failover lost its record."""
        for key, entries in self.deliveries.items():
            for first, second in itertools.pairwise(sorted(entry.request.started_at for entry in entries)):
                if entries[0].request.action != "mail" or not self._faults.lost_history(first, second):
                    yield f"{key} was duplicated: {entries}"

    def _results(self, job: Expectation) -> Iterator[str]:
        if job.status is None:
            return
        for key, text in (dict.fromkeys(job.receipts) | job.texts).items():
            entries = self.deliveries.get(key)
            if not entries:
                yield f"{key} was lost"
            elif job.status == "completed" and job.receipts.get(key) not in [entry.receipt for entry in entries]:
                yield f"{key} has the result {job.receipts.get(key)!r}, but the provider has {entries}"
            elif text not in (None, entries[0].request.text) and not (job.is_rewound and job.handler == "expense"):
                yield f"{key} was sent with {entries[0].request.text!r} instead of {text!r}"
        tokens = {entry.request.text for entry in self._attempts[job.id]}
        if job.handler == "order" and len(tokens) > 1 and not job.is_rewound:
            yield f"{job.id} acted on several results of one step: {tokens}"

    def _endings(self, job: Expectation) -> Iterator[str]:
        if job.status not in (None, "expired", *job.endings):
            yield f"{job.id} is {job.status} instead of {job.endings}"
        if job.status is None or job.is_rewound:  # A rewound job can be cancelled before it has found its effects.
            return
        if job.handler == "edit" and job.status == "cancelled" and self._attempts[job.id]:
            yield f"{job.id} was superseded after it had started"
        if (f"{job.id}/book" in self.deliveries) != (f"{job.id}/undo" in self.deliveries):
            yield f"{job.id} did not undo exactly what it did"

    def _times(self, job: Expectation) -> Iterator[str]:
        for entry in self._attempts[job.id]:
            if entry.request.started_at < job.not_before - TOLERANCE_SECONDS:
                yield f"{entry.request.key} started before its job was due"
            # A job with a cleanup first finishes an effect that may have happened.
            is_cleanup = job.handler == "trip" and (entry.request.key.endswith("/undo") or entry.request.number > 1)
            if entry.request.started_at > job.cancelled_at and not is_cleanup:
                yield f"{entry.request.key} started after its job was cancelled"
        charges, mails = self.deliveries.get(f"{job.id}/charge"), self.deliveries.get(f"{job.id}/mail")
        if charges and mails and mails[0].request.started_at < charges[0].arrived_at + service.SLEEP:
            yield f"{job.id} did not sleep"

    def _order(self) -> Iterator[str]:
        previous: dict[int, Expectation] = {}
        for job in self._client.jobs.values():
            if job.handler != "booking":
                continue
            earlier = previous.get(service.account_of(job.id))
            previous[service.account_of(job.id)] = job
            if earlier is None or not self._attempts[job.id]:
                continue
            done = self.deliveries.get(f"{earlier.id}/charge")
            if not done or done[0].arrived_at > self._attempts[job.id][0].arrived_at:
                yield f"{job.id} overtook {earlier.id}"

    def _refusals(self) -> Iterator[str]:
        """Check the jobs' verdicts on their debits, and that only a fault makes anyone repeat a declined debit."""
        for key, entries in self.deliveries.items():
            name, _, action = key.partition("/")
            if action == "verdict":
                yield from self._verdict(f"{name}/{DEBIT}", entries[0].request.text)
        for key, entries in self._debits.items():
            attempts = sorted(entries, key=lambda entry: entry.request.started_at)
            if len({entry.request.reference for entry in attempts}) > 1:
                yield f"{key} was sent with several idempotency keys: {attempts}"
            for first, second in itertools.pairwise(attempts):
                if first.outcome == "declined" and not self._may_be_unrecorded(first, second.arrived_at):
                    yield f"{key} was sent again after it was declined: {attempts}"

    def _may_be_unrecorded(self, entry: Entry, until: float) -> bool:
        pid, start = entry.request.pid, entry.request.started_at
        return bool(self._faults.between(start, until, pid) or self._client.absences(pid, start, until))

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
            # If a failover has lost the first attempt, the journal has no reason to doubt the refusal.
            is_excused = self._faults.lost_history(attempts[0].request.started_at, attempts[-1].arrived_at)
            if not is_excused:
                yield f"a refusal hides the charge of {key}: {attempts}"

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
            is_early = earlier is not None and earlier not in done and request.text != ledger.REACTION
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

    def refusal_counts(self, sender: str) -> dict[str, int]:
        """Return how many debits of the ledger or of a handler were declined after each kind of loss."""
        counts: Counter[str] = Counter()
        for key, entries in self._debits.items():
            outcomes = {entry.outcome for entry in entries}
            if key.startswith(sender) and "declined" in outcomes:
                counts.update(outcomes)
        return {"after a lost reply": counts["reply lost"], "after a lost request": counts["request lost"]}

    def transfer_counts(self) -> dict[str, int]:
        """Return how many of the transfers in the reactions' results each side has performed."""
        keys = [key for job in self._client.jobs.values() for key in job.receipts if key.endswith(ledger.TRANSFER)]
        senders = [entry.request.text for key in keys for entry in self.deliveries.get(key, [])]
        own = senders.count(ledger.REACTION)
        return {"sent by the reaction": own, "taken from the ledger": len(senders) - own}

    def was_consuming(self, pid: int, at: float) -> bool:
        """Return whether a worker's consumer was running an effect at a given time."""
        return any(
            entry.request.started_at <= at <= entry.answered_at
            for entry in self._entries
            if entry.request.pid == pid and entry.request.text.endswith("consumer")
        )

    def _sweeps(self) -> Iterator[str]:
        """Check that each job of the schedule with `overlap=False` starts after the previous one's last effect."""
        names = [name for name in self._attempts if name.startswith("sweep-")]
        starts = sorted((self._attempts[name][0].arrived_at, name) for name in names)
        for (start, earlier), (next_start, later) in itertools.pairwise(starts):
            ends = self.deliveries.get(f"{earlier}/end")
            if (not ends or ends[0].arrived_at > next_start) and not self._faults.lost_history(start, next_start):
                yield f"{later} overlapped {earlier}"
        times = [start for start, _ in starts] + [entry.arrived_at for entry in self._entries[-1:]]
        for start, next_start in itertools.pairwise(times):
            if next_start - start > STALL_SECONDS:
                yield f"no sweep started from {start} to {next_start}"

    def _pauses(self) -> Iterator[str]:
        for pause in self._client.pauses:
            for entry in self._lines.get((pause.kind, ""), []):
                at = entry.request.started_at
                if pause.started_at < at < pause.ended_at and not self._faults.lost_history(pause.started_at, at):
                    yield f"{entry.request.key} started during a pause"

    def _retry_after(self) -> Iterator[str]:
        """Check that a throttled call waits, unless a fault lost the answer or `resume` may have ended the delay."""
        throttled: dict[str, Entry] = {}
        pausable = ("ship", "stamp", "issue")  # The last two share a limit.
        # A call of `recover` that is already running does not know another one's delay.
        exempt = (*pausable, ledger.ENROL, ledger.POST, ledger.TRANSFER, notices.NOTIFY)
        for entry in self._entries:
            request = entry.request
            earlier = throttled.pop(request.key, None)
            if entry.outcome == "throttled" and request.action not in exempt:
                throttled[request.key] = entry
            if earlier is None or self._faults.between(
                earlier.request.started_at, entry.arrived_at, earlier.request.pid
            ):
                continue
            if entry.arrived_at < earlier.answered_at + service.RETRY_AFTER:
                yield f"{request.key} did not wait after it was throttled"

    def _rate(self, action: str, entries: list[Entry]) -> Iterator[str]:
        """Check the arrivals at the provider, apart from jitter."""
        count, period = service.RATES[action]
        arrivals = sorted(entry.arrived_at for entry in entries if not self._was_suspended(entry))
        for first, last in zip(arrivals, arrivals[count:], strict=False):
            if last - first < period - JITTER_SECONDS and not self._faults.lost_history(first, last):
                yield f"the rate of {action} was exceeded from {first} to {last}"

    def _was_suspended(self, entry: Entry) -> bool:
        faults = self._faults.between(entry.request.started_at, entry.arrived_at, entry.request.pid)
        return any(fault.kind == "SIGSTOP" for fault in faults)

    def times_full(self) -> dict[str, int]:
        """Return how often the provider saw a call take the last slot of each limit."""
        counts = Counter(action for action, _, running in self._occupancy() if running == service.CONCURRENCY[action])
        return {action: counts[action] for action in service.CONCURRENCY}

    def _occupancy(self) -> Iterator[tuple[str, float, int]]:
        """Yield each arrival of a limited call: its key in `CONCURRENCY`, its time, and the number of calls at once."""
        changes = []
        for entry in self._entries:
            action = service.SHARES_LIMIT_OF.get(entry.request.action, entry.request.action)
            if action in service.CONCURRENCY and entry.arrived_at < (end := self._holds_slot_until(entry)):
                changes += [(entry.arrived_at, 1, action, entry.request.text), (end, -1, action, entry.request.text)]
        running: Counter[tuple[str, str]] = Counter()
        for at, change, action, text in sorted(changes):
            running[action, text] += change
            if change > 0:
                yield action, at, running[action, text]

    def _holds_slot_until(self, entry: Entry) -> float:
        """Count a call only while its worker cannot be dead or silent, because it would then hold no slot."""
        request = entry.request
        end = min(entry.answered_at, request.started_at + service.SILENCE)
        absences = self._client.absences(request.pid, request.started_at, end)
        return absences[0].started_at if absences else end
