"""Outages that block some streams of notices, and the checks of the consumers that go on meanwhile."""

import itertools
import math
import random
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from journal import Committed, Journal
from journal._base.format.tables import DEFERRED_EVENTS
from journal._engine.consumers.progress import deferred
from journal._engine.log.cursors import read_row
from tests.faults.chaos.faults import LOST_JOURNAL, Faults
from tests.faults.chaos.provider import Entry, Outcome, Provider
from tests.faults.chaos.shop import ledger
from tests.faults.chaos.shop.conditions import CONCURRENT_CONSUMER, DEBIT
from tests.faults.chaos.shop.notices import NOTIFY, STREAMS, Notices

LOST: Final[tuple[Outcome, ...]] = ("reply lost", "request lost")
WIDE: Final = 5
"""An outage of this many streams is more than two workers may leave in doubt."""
SAVE_SECONDS: Final = 10
"""How long a worker without faults may take to store a failure."""


class Sample(NamedTuple):
    """What the ledger's cursor has stored at one time."""

    at: float
    passed_through: int
    waiting: set[int]
    failed: set[int]
    is_at_limit: bool


class Outages:
    """Call `sample` regularly. The counts and checks rest on its results."""

    def __init__(self, provider: Provider, notices: Notices, faults: Faults) -> None:
        self._provider = provider
        self._notices = notices
        self._faults = faults
        self._samples = [Sample(0, 0, set(), set(), is_at_limit=False)]
        self._passed_too_early: list[str] = []

    def begin(self, rng: random.Random, *, is_wide: bool) -> list[str]:
        """Let all requests of some streams fail, and return those streams."""
        streams = rng.sample(STREAMS, WIDE if is_wide else rng.randint(1, 2))
        outcomes: tuple[Outcome, ...] = LOST if is_wide else (*LOST, "rejected", "throttled")
        self._provider.outages = {stream: rng.choice(outcomes) for stream in streams}
        return streams

    def end(self) -> None:
        self._provider.outages = {}

    def sample(self, journal: Journal, events: list[Committed]) -> None:
        """Read the cursor's rows, and check that they pass none of the notices and `events` too early."""
        store = journal._handle.store
        row = read_row(store, ledger.CURSOR)
        if row is None:
            return
        waiting = set(deferred.read_positions(store, DEFERRED_EVENTS, ledger.CURSOR, after=row.cursor))
        failed = dict(deferred.read_failures(store, ledger.CURSOR, row, after=row.cursor))
        if read_row(store, ledger.CURSOR) != row:  # The rows may have become void, and some may be gone.
            return
        is_at_limit = bool(failed and row.waiting and row.waiting.is_at_limit)
        sample = Sample(time.time(), max(row.cursor, row.read_through or 0), waiting, set(failed), is_at_limit)
        self._samples.append(sample)

        positions = {notice.key: notice.position for notice in self._notices.stored}
        for event in events:
            positions |= {key: event.position for key, action in ledger.effects_of(event).items() if action != DEBIT}
        ended = {entry.request.key for entry in self._provider.entries if entry.receipt or entry.outcome == "declined"}
        for key, position in positions.items():
            if position <= sample.passed_through and position not in waiting and key not in ended:
                self._passed_too_early.append(f"the consumer has passed {key}, which never happened: {row}")

    def violations(self, logged: list[Any]) -> Iterator[str]:
        """Check that no notice had its first attempt while twice `concurrency` others were certainly in doubt."""
        yield from self._passed_too_early
        firsts = [entry for entry in self._sent_notices() if entry.request.number == 1 and _isolates(entry)]
        periods = [(entry.request.key, *self._period_in_doubt(entry)) for entry in firsts if entry.outcome in LOST]
        for entry in firsts:
            doubts = [key for key, start, end in periods if start < entry.request.started_at < end]
            if len(doubts) >= 2 * _concurrency(entry, logged):
                yield f"{entry.request.key} was sent beyond the limit, after {doubts}"

    def _period_in_doubt(self, first: Entry) -> tuple[float, float]:
        """Return the period in which a lost first attempt counts toward the limit, whichever worker has the cursor."""
        request = first.request
        if self._faults.between(request.started_at, first.answered_at + SAVE_SECONDS, request.pid):
            return 0, 0  # Its failure may never have been stored.
        lookups = [at for at in self._provider.answered_lookups[request.key] if at > request.started_at]
        return first.arrived_at, min(lookups, default=math.inf)

    def counts(self, logged: list[Any]) -> dict[str, int]:
        """Return how often streams were blocked, and what happened meanwhile."""
        blocked = set().union(*(sample.failed for sample in self._samples))
        waited = set().union(*(sample.waiting for sample in self._samples if sample.failed))
        positions = {notice.key: notice.position for notice in self._notices.stored}
        ran_past = 0
        attempts: Counter[str] = Counter()
        for entry in self._sent_notices():
            position, failed = positions.get(entry.request.key, 0), self._failed_at(entry.request.started_at)
            ran_past += bool(entry.receipt) and min(failed, default=position) < position
            if position in failed:
                is_consumer = entry.request.text.endswith("consumer")
                attempts[f"concurrency {_concurrency(entry, logged)}" if is_consumer else "recover"] += 1
        faults = Counter(fault.kind for fault in self._faults if self._failed_at(fault.started_at))
        return {
            "blocked events": len(blocked),
            "events behind them": len(waited - blocked),
            "notices sent past them": ran_past,
            "limit reached": sum(b.is_at_limit and not a.is_at_limit for a, b in itertools.pairwise(self._samples)),
            "kills": faults["SIGKILL"],
            "failovers or lost journals": faults["synchronous failover"] + faults[LOST_JOURNAL],
            **{f"retries by {name}": attempts[name] for name in ("recover", "concurrency 2", "concurrency 4")},
        }

    def _failed_at(self, at: float) -> set[int]:
        return next(sample.failed for sample in reversed(self._samples) if sample.at <= at)

    def _sent_notices(self) -> list[Entry]:
        return [entry for entry in self._provider.entries if entry.request.action == NOTIFY]


def _isolates(entry: Entry) -> bool:
    return entry.request.text.endswith(CONCURRENT_CONSUMER)


def _concurrency(entry: Entry, logged: list[Any]) -> int:
    """Return the option of the consumer that has sent a request."""
    earlier = [line for line in logged if line["process"] == entry.request.pid and line["time"] < entry.arrived_at]
    return int([line["concurrency"] for line in earlier if line["event"] == "ledger_block_entered"][-1])
