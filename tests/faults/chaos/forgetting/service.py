"""The processes of a campaign. Each one repeats one method of `Service`, its role, until it is killed."""

import contextlib
import random
import signal
import threading
import time
import uuid
from datetime import timedelta
from functools import partial
from unittest import mock

import journal
from journal import Committed, Intent, Journal, Reducer, Retry
from journal.errors import CommitFailedError, CompactedCursorError, InvalidCompactionError, JournalUnavailableError
from tests.faults.chaos.forgetting.bugs import BUGS
from tests.faults.chaos.forgetting.evidence import Event, Evidence, Read, request_key
from tests.faults.chaos.provider import DeclinedError
from tests.support.consumers import run_consumer
from tests.support.stubs import RecordingLogger

ORDERS = "orders"
ORDER_PREFIX = "order-"  # Each of these streams has one event.
COMPACTED_ACCOUNT = "account-compacted"
KEPT_ACCOUNT = "account-kept"  # Its reducer needs every event.
LONG_STREAMS = (ORDERS, COMPACTED_ACCOUNT, KEPT_ACCOUNT)
ACTIONS = {"payments": ("charge", "ship"), "mail": ("notify",)}  # The effects of an event, for each cursor.

PERIOD = timedelta(seconds=0.2)
POLL_SECONDS = 0.05
REQUEST_SECONDS = 0.002
STALL_SECONDS = 10
KILL_DELAY_SECONDS_MAX = 0.01
PAGE_EVENTS = 1
BACKLOG_RECORDS_MAX = 50  # On a slow machine, the consumers would otherwise never catch up.
DECLINED_SHARE = 0.2
CRASHING_SHARE = 0.1  # Consumers make no progress if each one dies at its first request.
RETRY = Retry(initial=POLL_SECONDS, maximum=POLL_SECONDS)

SUM_OF_SEQUENCES = Reducer(
    initial=lambda: 0,
    apply=lambda total, event: total + event.sequence,
    type=int,
    snapshot_every=5,
    envelope=True,
    prefix="account-",
)


def open_journal(location: str) -> Journal:
    return journal.open(location, create=True, state=SUM_OF_SEQUENCES, grace=0.1, logger=RecordingLogger())


def check_state(j: Journal, stream: str) -> None:
    loaded = j.load(stream)
    assert loaded.state == sum(range(loaded.sequence + 1)), f"wrong state: {loaded}"


class Service:
    def __init__(self, j: Journal, evidence: Evidence) -> None:
        self._journal = j
        self._evidence = evidence

    def append(self) -> None:
        """Append a new event. An interrupted call is not repeated, because its ID may be forgotten by then."""
        j = self._journal
        handled = min(j.cursor(name) for name in ACTIONS)
        last = max((event.position for event in j.read(KEPT_ACCOUNT, backwards=True, limit=1)), default=0)
        if last - handled > BACKLOG_RECORDS_MAX:
            return
        op_id = uuid.uuid4()
        stream = random.choice([ORDERS, f"{ORDER_PREFIX}{op_id}", *LONG_STREAMS])
        event = j.append(stream, {"is_declined": random.random() < DECLINED_SHARE}, op_id=op_id)
        assert isinstance(event, Committed)
        self._evidence.add_acknowledged(Event.of(event))

    def consume(self) -> None:
        run_consumer(self._journal, "payments", intents=partial(self.intents, "payments"), concurrency=4, retry=RETRY)

    def recover(self) -> None:
        """Send the mail, and compete with the consumer for the payments."""
        for name in ACTIONS:
            with contextlib.suppress(CompactedCursorError):  # A call with the same name may overtake this one.
                self._journal.recover(name, intents=partial(self.intents, name))

    def recover_slowly(self) -> None:
        """Stall after reading an event, until other processes have run its effects and forgotten them."""
        j = self._journal
        stalled_at: list[int] = []

        def intents(event: Committed) -> list[Intent]:
            if event.stream == ORDERS and not stalled_at:
                stalled_at.append(event.position)
                self._stall_until_forgotten(event.position)
            return self.intents("payments", event)

        try:
            if random.choice([True, False]):
                j.recover("payments", intents=intents)
            else:
                # The other cursor's open effects are no orphans.
                j.recover(j.store.floor(ORDERS), stream=ORDERS, intents=intents, on_orphaned="ignore")
        except CompactedCursorError:
            self._evidence.counters.add("overtaken recoveries", len(stalled_at))

    def read_slowly(self) -> None:
        """Read from the floor. Most reads stall at their first event, until a later one is forgotten."""
        j = self._journal
        stream = random.choice([ORDERS, ORDERS, None])
        stalls = random.choice([True, True, False])
        after = int(j.store.floor(stream))
        head = int(j.head())
        positions: list[int] = []
        try:
            # A read needs several pages to be overtaken, and a usual one has thousands of events.
            with mock.patch("journal._base.storage.PAGE_RECORDS", PAGE_EVENTS):
                for event in j.read(stream, after=after):
                    if stalls and not positions:
                        self._stall_until_forgotten(event.position + 1)
                    positions.append(event.position)
        except CompactedCursorError:
            self._evidence.add_read(Read(stream, after, max([after, *positions]), positions))
            if positions and stream == ORDERS:  # A read of all streams may have met `compact` instead.
                self._evidence.counters.add("overtaken reads")
        else:
            self._evidence.add_read(Read(stream, after, max([head, *positions]), positions))
            self._evidence.counters.add("complete reads")

    def rewind(self) -> None:
        """Move a cursor back to the floor, and so before the events that are about to be forgotten."""
        j = self._journal
        earlier_floor = j.store.floor()
        while j.store.floor() == earlier_floor:  # Constant rewinds would hold every event.
            time.sleep(POLL_SECONDS)
        time.sleep(random.uniform(0, PERIOD.total_seconds()))
        name = random.choice(list(ACTIONS))
        floor = j.store.floor()
        cursor = j.cursor(name)
        assert floor <= cursor, f"the floor {floor} has passed cursor {name!r} at {cursor}"
        if floor == cursor:
            return
        with contextlib.suppress(CompactedCursorError):
            if random.choice([True, False]):
                j.save_cursor(name, floor)
            else:
                j.admin.move_cursor(name, floor, actor="operator", reason="replay", force=True)
            self._evidence.counters.add("rewinds")

    def compact(self) -> None:
        """Check the states, and compact one account so that its events can be forgotten."""
        j = self._journal
        check_state(j, KEPT_ACCOUNT)
        check_state(j, COMPACTED_ACCOUNT)
        for event in j.read(COMPACTED_ACCOUNT, after=j.store.floor(COMPACTED_ACCOUNT), before=j.store.floor(ORDERS)):
            with contextlib.suppress(InvalidCompactionError):
                j.store.compact(COMPACTED_ACCOUNT, event.position)
                self._evidence.counters.add("compactions")

    def forget(self) -> None:
        self._crash_point("forget")
        past_failures = random.choice([True, False])
        prefix = random.choice(["", ORDER_PREFIX])
        # A long stream must stay even if it is empty, or its sequence would start again.
        result = self._journal.store.forget_events(
            prefix, older_than=PERIOD, with_streams=prefix == ORDER_PREFIX, past_failures=past_failures
        )
        self._evidence.counters.add("forgotten events", result.events)

    def intents(self, cursor: str, event: Committed) -> list[Intent]:
        return [
            Intent(
                event.effect_key(action),
                run=partial(self._send, action, Event.of(event)),
                reconcile=partial(self._look_up, action, Event.of(event)),
                permanent=DeclinedError,
            )
            for action in ACTIONS[cursor]
        ]

    def _send(self, action: str, event: Event) -> str:
        if random.random() < CRASHING_SHARE:
            self._crash_point("request")
        if action == "charge" and event.is_declined:
            self._evidence.provider.deliver(request_key("decline", event))
            self._evidence.counters.add("permanent failures")
            raise DeclinedError("insufficient funds")
        proof = self._evidence.provider.deliver(request_key(action, event))
        time.sleep(REQUEST_SECONDS)
        return proof

    def _look_up(self, action: str, event: Event) -> str:
        self._evidence.counters.add("lookups")
        return self._evidence.provider.look_up(request_key(action, event))

    def _crash_point(self, name: str) -> None:
        """Kill this process in a moment, if the campaign has asked for that and no other process came first."""
        crash_points = self._evidence.crash_points
        if crash_points.claim(name):
            delay = random.uniform(0, KILL_DELAY_SECONDS_MAX)
            threading.Timer(delay, crash_points.signal_self, [signal.SIGKILL]).start()

    def _stall_until_forgotten(self, position: int) -> None:
        """Stop waiting after a while, because the caller may itself be holding the event."""
        deadline = time.monotonic() + STALL_SECONDS
        while self._journal.store.floor(ORDERS) < position and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)


def main(evidence: Evidence, role: str, bug: str | None) -> None:
    if bug:
        BUGS[bug]()
    service = None
    while True:
        try:
            service = service or Service(open_journal(evidence.location), evidence)
            getattr(service, role)()
        except (CommitFailedError, JournalUnavailableError):
            if not evidence.is_announced("failover started"):
                raise
        time.sleep(random.uniform(0, 2 * POLL_SECONDS))
