"""The checks. They compare the provider's record with what the client asked for, and hold at any moment of a run."""

import itertools
from collections import defaultdict
from collections.abc import Iterator

from tests.faults.chaos import service
from tests.faults.chaos.client import Client, Expectation
from tests.faults.chaos.faults import Faults
from tests.faults.chaos.provider import Entry

TOLERANCE_SECONDS = 0.001  # for rounding


class Checks:
    def __init__(self, client: Client, entries: list[Entry], faults: Faults) -> None:
        self._client = client
        self._entries = entries
        self._faults = faults
        self._attempts: dict[str, list[Entry]] = defaultdict(list)
        self.deliveries: dict[str, list[Entry]] = defaultdict(list)
        for entry in entries:
            self._attempts[entry.request.key.partition("/")[0]].append(entry)
            if entry.receipt is not None:
                self.deliveries[entry.request.key].append(entry)

    def violations(self) -> Iterator[str]:
        yield from self._duplicates()
        for job in self._client.jobs.values():
            yield from self._results(job)
            yield from self._times(job)
        yield from self._order()
        yield from self._rate()
        for action, bound in service.CONCURRENCY.items():
            yield from self._concurrency(action, bound)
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
        if job.status == "cancelled" and job.handler != "subscription":
            yield f"{job.id} was cancelled without a request"
        for key, text in job.texts.items():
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

    def _times(self, job: Expectation) -> Iterator[str]:
        for entry in self._attempts[job.id]:
            if entry.request.started_at < job.not_before - TOLERANCE_SECONDS:
                yield f"{entry.request.key} started before its job was due"
            if entry.request.started_at > job.cancelled_at:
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

    def _rate(self) -> Iterator[str]:
        count, period = service.SHIP_RATE
        starts = sorted(entry.request.started_at for entry in self._entries if entry.request.action == "ship")
        for first, last in zip(starts, starts[count:], strict=False):
            if last - first < period - TOLERANCE_SECONDS and not self._faults.lost_history(first, last):
                yield f"the rate of ship was exceeded from {first} to {last}"

    def _concurrency(self, action: str, bound: int) -> Iterator[str]:
        """Count a call only while its worker cannot be dead or silent, because it would then hold no slot."""
        changes = []
        for entry in self._entries:
            request = entry.request
            end = min(entry.answered_at, request.started_at + service.SILENCE)
            if request.action != action or end <= entry.arrived_at:
                continue
            if not self._faults.between(request.started_at - service.SILENCE, end, request.pid):
                changes += [(entry.arrived_at, 1), (end, -1)]
        running = 0
        for at, change in sorted(changes):
            running += change
            if running > bound:
                yield f"the concurrency of {action} was exceeded at {at}"
