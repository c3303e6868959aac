"""The client, which sends the load, remembers what it expects, and gives the operator their turns."""

import contextlib
import itertools
import random
import sched
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Final

import psycopg

import journal
from journal import Committed, EffectFailedError, EffectUnresolvedError, Refused
from journal.errors import CompactedCursorError
from journal.values import EffectRecord
from tests.faults.chaos.faults import Faults
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.shop import bank, coupons, endpoints, ledger, notices, read_models, rentals, service, shop
from tests.faults.chaos.shop.conditions import DEBIT, FIRST_DEBITS, HOLD
from tests.faults.chaos.shop.hosts import current_release
from tests.faults.chaos.shop.operators import Operator
from tests.faults.chaos.shop.outages import Outages
from tests.faults.chaos.shop.payments import PaymentOutages
from tests.faults.chaos.shop.site import FileLogger, ShopSite, patiently
from tests.support.processes import Processes

POLL_SECONDS: Final = 1
RESEND_SECONDS_MAX: Final = 3 * notices.PERIOD.total_seconds()
"""The longest absence of the operator. Some permanent failures must become old enough to be forgotten."""
OUTAGE_SECONDS: Final = (8, 20)
"""The range of an outage's length. Several workers take the cursor meanwhile."""
CALM_SECONDS_MAX: Final = 15
BUSY_STREAMS_MAX: Final = 2
"""While more streams of notices have a backlog, the ledger doesn't get new orders or outages."""
BACKLOG_POLL_SECONDS: Final = 5
"""How often a postponed outage checks whether the ledger has caught up."""
HOLD_POLL_SECONDS: Final = 0.1
"""How often a cancellation checks whether its rental's hold has been sent."""
TICK_DELAY_SECONDS: Final = 3
"""Long enough for a stream to have several timers at once."""
ROLLED_BACK: Final = "rolled-back"
"""The ID of the events whose transactions never commit."""


@dataclass
class Expectation:
    """What the client knows about one of its requests. Times are in seconds since the epoch.

    Attributes:
        send: Sends the request. It's safe to repeat.
        paths: The sequences of actions, of which exactly one must happen.
        stream: If it's set, the effects must follow those of the previous request with the same stream.
        not_before: When the request's timer is due.
        text: The text that the provider must receive, if the client knows it.
        receipts: The results that the journal has recorded, by key.
        is_rewound: Whether an asynchronous failover may have lost some of the request's records.
    """

    id: str
    send: Callable[[], object]
    paths: list[list[str]] = field(default_factory=lambda: [[]])
    stream: str | None = None
    not_before: float = 0
    text: str | None = None
    receipts: dict[str, str] = field(default_factory=dict)
    is_finished: bool = False
    is_rewound: bool = False

    @property
    def kind(self) -> str:
        return self.id.partition("-")[0]


def redeem_without_the_tag(site: ShopSite, name: str) -> None:
    """Append in a process of a release that lacks the tag. The commands that follow must build it again."""

    def redeem() -> None:
        with journal.open(site.location, create=True, events=service.EVENTS, logger=FileLogger(site)) as old:
            coupons.redeem_first(old, name)

    patiently(redeem)


class Client:
    """Acts in the thread that calls `run_due`, and holds `lock` meanwhile. Other threads need `lock` to make it act.

    Attributes:
        journal: The campaign replaces this handle after it has deleted and restored the journal.
        expected: In the order in which the requests were sent.
    """

    def __init__(
        self, processes: Processes, site: ShopSite, provider: Provider, faults: Faults, rng: random.Random, load: float
    ) -> None:
        self.expected: list[Expectation] = []
        self.rentals: dict[str, rentals.Rental] = {}
        self.rebuilds = 0
        self._found_before_rebuilds: list[str] = []
        self.lock = threading.Lock()
        self.is_submitting = True
        self._site, self._provider, self._faults, self._rng = site, provider, faults, rng
        self._processes = processes
        self.operator = Operator(site, provider)
        self.notices = notices.Notices(provider, faults.between)
        self.outages = Outages(provider, self.notices, faults)
        self.payment_outages = PaymentOutages(provider, faults)
        self._numbers = itertools.count()
        self._load = load
        self._deck: list[Callable[[], None]] = []

        self.journal = service.open_journal(site)
        # Until a reader has a cursor, nothing keeps the notices for it, and it can't be paused.
        for name in (shop.CURSOR, ledger.CURSOR):
            self.journal.recover(name, intents=lambda _: [], start="beginning")
        self._rebuild()
        self.journal.execute(bank.open_accounts, key="opening")

        self._agenda = sched.scheduler()
        self._agenda.enter(0, 0, self._poll)
        self._agenda.enter(0, 0, self._order_during_outage)
        self._agenda.enter(0, 0, self._sample_circuit)
        self._tick()
        if load:
            # The server's faults can block the client for most of a short run. Send
            # every kind of request beforehand, so that the faults interrupt some work.
            for action in self._new_deck():
                action()
            self._agenda.enter(0, 0, self._submit_next)
        if site.is_long:
            self._agenda.enter(0, 0, self.append_notices)
            self._agenda.enter(0, 0, self._append_during_send)
            self._agenda.enter(0, 0, self._resend)
            self._agenda.enter(0, 0, self._sample_cursor)
        if site.is_long and load:
            self._agenda.enter(CALM_SECONDS_MAX, 0, self._alternate_outages, (True,))

    def close(self) -> None:
        self.journal.close()

    def run_due(self) -> None:
        """Take the actions that are due now. On a busy machine, waiting for an empty agenda would never free `lock`."""
        with self.lock:
            now = time.monotonic()
            for due in [each for each in self._agenda.queue if each.time <= now]:
                self._agenda.cancel(due)
                due.action(*due.argument)

    def end_load(self) -> None:
        """End the outages and pauses, and send no further requests."""
        self.is_submitting = False
        self.outages.end()
        self._resume()

    def unfinished(self) -> list[Expectation]:
        return [each for each in self.expected if not each.is_finished]

    # The load

    def _new_deck(self) -> list[Callable[[], None]]:
        deck = [self._order, self._order, self._expense, self._expense, self._bookings, self._trips]
        deck += [self._invoice, self._transfers, self._transfers, self._coupons, self._refund, self._rentals]
        deck += [self._repetition, self._pause, self._check_and_rebuild]
        if not self._is_ledger_behind():
            deck.append(self._purchases)
            if self._site.is_long:
                deck.append(self.append_notices)
        return self._rng.sample(deck, len(deck))

    def _is_ledger_behind(self) -> bool:
        """Return whether the ledger needs backpressure. With a permanent backlog, it would never get to read on."""
        return len(self.notices.busy_streams()) > BUSY_STREAMS_MAX

    def _submit_next(self) -> None:
        if not self.is_submitting:
            return
        if not self._deck:
            self._deck = self._new_deck()
        self._deck.pop()()
        self._agenda.enter(1 / self._load, 0, self._submit_next)

    def _new_name(self, kind: str) -> str:
        return f"{kind}-{next(self._numbers)}"

    def _submit(self, expectation: Expectation) -> None:
        self.expected.append(expectation)
        patiently(expectation.send)

    def _append(self, stream: str, data: shop.Ordered | shop.Billed | shop.TripBooked | ledger.Placed) -> None:
        self.journal.append(stream, data, op_id=data.id)

    def _post(self, name: str, *actions: str) -> None:
        self._submit(Expectation(name, partial(endpoints.post, self._site, name), [list(actions)]))

    def _order(self) -> None:
        name = self._new_name("order")
        send = partial(self._append, name, shop.Ordered(name))
        self._submit(Expectation(name, send, [["reserve", "charge", shop.MAIL]]))

    def _bookings(self) -> None:
        for stream in ("bookings-ann", "bookings-bob") * 2:
            name = self._new_name("booking")
            self._submit(Expectation(name, partial(self._append, stream, shop.Billed(name)), [["charge"]], stream))

    def _purchases(self) -> None:
        """Append events for which both the shop and the ledger have effects."""
        group = self._new_name("purchase")
        for name in (f"{group}-0", f"{group}-1"):
            send = partial(self._append, ledger.ORDERS, ledger.Placed(name))
            self._submit(Expectation(name, send, [["thank"]], ledger.ORDERS))

    def _trips(self) -> None:
        """Book a trip whose debit is declined at once, and one for each other way in which a debit can begin."""
        names = [self._new_name("trip") for _ in range(1 + len(FIRST_DEBITS))]
        self._provider.blocked.add(f"{names[0]}/{DEBIT}")
        paths = [["book", DEBIT, "tickets"], ["book", "undo", "apologize"]]
        for name in names:
            self._submit(Expectation(name, partial(self._append, name, shop.TripBooked(name)), paths))

    def _rentals(self) -> None:
        for outcome, ending in rentals.SCENARIOS:
            name = self._new_name("rental")
            rented = rentals.Rented(name, outcome, ending, is_idempotent=self._rng.random() < 0.7)
            rental = self.rentals[name] = rentals.Rental(rented)
            self._submit(Expectation(name, partial(self._rent, rented), rentals.PATHS))
            if ending == "deadline":
                rental.ended_at = time.time() + rentals.DEADLINE_SECONDS
            elif ending == "cancellation":
                self._cancel_once_sent(rental)

    def _rent(self, rented: rentals.Rented) -> None:
        self.journal.execute(rentals.rent, rented, key=rented.id)

    def _cancel_once_sent(self, rental: rentals.Rental) -> None:
        name = rental.rented.id
        if not self._provider.attempts(f"{name}/{HOLD}"):
            self._agenda.enter(HOLD_POLL_SECONDS, 0, self._cancel_once_sent, (rental,))
            return
        patiently(partial(self.journal.execute, rentals.cancel, name, key=f"cancel-{name}"))
        rental.ended_at = time.time()

    def _invoice(self) -> None:
        """Send an event through the outbox, after another one whose transaction is rolled back."""
        if not self._site.is_remote:
            return
        name = self._new_name("invoice")

        def enqueue() -> None:
            with psycopg.connect(self._site.location.partition("?")[0]) as connection:
                self.journal.enqueue(connection, name, shop.Billed(ROLLED_BACK), op_id=ROLLED_BACK)
                connection.rollback()
                self.journal.enqueue(connection, name, shop.Billed(name), op_id=name)

        self._submit(Expectation(name, partial(patiently, enqueue, psycopg.OperationalError), [["charge"]]))

    def _tick(self) -> None:
        """Set a timer every second, even without any other load."""
        if not self.is_submitting:
            return
        name = self._new_name("tick")
        stream = self._rng.choice(["ticks-ann", "ticks-bob"])
        due_at = time.time() + TICK_DELAY_SECONDS

        def schedule() -> None:
            self.journal.schedule(stream, shop.Billed(name), op_id=name, at=datetime.fromtimestamp(due_at, UTC))

        self._submit(Expectation(name, schedule, [["charge"]], stream, not_before=due_at))
        self._agenda.enter(1, 0, self._tick)

    def _expense(self) -> None:
        name = self._new_name("expense")
        expense = Expectation(name, lambda: self.journal.execute(shop.claim_expense, name, key=name), [["announce"]])
        earliest = time.time() + shop.APPROVAL_SECONDS
        self._submit(expense)
        latest = time.time() + shop.APPROVAL_SECONDS
        delay = shop.APPROVAL_SECONDS + self._rng.uniform(-0.5, 0.3)
        self._agenda.enter(delay, 0, self._approve, (expense, earliest, latest))

    def _approve(self, expense: Expectation, earliest: float, latest: float) -> None:
        """Race the expense's timer, which is due between two times. The approval must win if and only if it's early."""
        is_late = time.time() > latest
        try:
            patiently(partial(self.journal.execute, shop.approve_expense, expense.id, key=f"approve-{expense.id}"))
        except Refused:
            assert time.time() >= earliest, f"{expense.id} has expired early"
            expense.text = "expired"
        else:
            assert not is_late or expense.is_rewound, f"{expense.id} was approved after its deadline"
            expense.text = "approved"

    def _transfers(self) -> None:
        for _ in range(4):
            self._post(self._new_name("transfer"))

    def _coupons(self) -> None:
        group = self._new_name("coupon")
        self._processes.run(redeem_without_the_tag, self._site, f"{group}-old")
        for number in range(3):
            self._post(f"{group}-{number}")

    def _refund(self) -> None:
        self._post(self._new_name("refund"), "restock", "goods", "postage")

    def _repetition(self) -> None:
        for earlier in self._rng.choices(self.expected, k=3):
            patiently(earlier.send)

    def append_notices(self) -> None:
        """Append two events to each of two streams, so that some may run at once and others may not."""
        for stream in self._rng.sample(notices.STREAMS, 2) * 2:
            patiently(partial(self.notices.append, self.journal, stream, time.time()))

    def _append_during_send(self) -> None:
        """Append a notice while a concurrent consumer waits for the provider. Few would arrive then by chance."""
        if not self.is_submitting:
            return
        stream = self.notices.stream_to_read_on()
        if stream is not None:
            patiently(partial(self.notices.append, self.journal, stream, time.time()))
        self._agenda.enter(0.05 if stream is None else 0.5, 0, self._append_during_send)

    def begin_outage(self, *, is_wide: bool) -> None:
        """Block some streams, with a second notice behind the first of them."""
        streams = self.outages.begin(self._rng, is_wide=is_wide)
        for stream in [streams[0], *streams]:
            patiently(partial(self.notices.append, self.journal, stream, time.time()))

    def _alternate_outages(self, is_wide: bool) -> None:
        if not self.is_submitting:
            return
        if self._is_ledger_behind():
            self._agenda.enter(BACKLOG_POLL_SECONDS, 0, self._alternate_outages, (is_wide,))
            return
        self.begin_outage(is_wide=is_wide)
        seconds = self._rng.uniform(*OUTAGE_SECONDS)
        self._agenda.enter(seconds, 0, self.outages.end)
        seconds += self._rng.uniform(0, CALM_SECONDS_MAX)
        self._agenda.enter(seconds, 0, self._alternate_outages, (not is_wide,))

    def _sample_cursor(self) -> None:
        patiently(lambda: self.outages.sample(self.journal, list(self.journal.read(ledger.ORDERS))))
        self._agenda.enter(POLL_SECONDS / 2, 0, self._sample_cursor)

    def _order_during_outage(self) -> None:
        """Place orders while payments are down. The usual load has too few new streams to reach the in-doubt limit."""
        if self._provider.down:
            self._order()
            self._order()
        self._agenda.enter(POLL_SECONDS, 0, self._order_during_outage)

    def _sample_circuit(self) -> None:
        if self._provider.down:
            patiently(partial(self.payment_outages.sample, self.journal))
        self._agenda.enter(POLL_SECONDS / 5, 0, self._sample_circuit)

    # The outcome

    def _poll(self) -> None:
        for expectation in self.unfinished():
            patiently(partial(self._update, expectation))
        patiently(partial(self.operator.resolve_uncertain, self.journal))
        self._agenda.enter(POLL_SECONDS, 0, self._poll)

    def _update(self, expectation: Expectation) -> None:
        if endpoints.pending(self._site, expectation.id):
            return
        for path in expectation.paths:
            keys = [f"{expectation.id}/{action}" for action in path]
            with contextlib.suppress(EffectUnresolvedError, EffectFailedError):
                expectation.receipts = {key: self.journal.result(key) for key in reversed(keys)}
                expectation.is_finished = True

    def event_violations(self, *, is_final: bool = False) -> list[str]:
        """Check the events, the read models and the notices."""
        return self._found_before_rebuilds + patiently(lambda: list(self._check_events(is_final=is_final)))

    def _check_events(self, *, is_final: bool) -> Iterator[str]:
        events = self.events()
        for (stream, name), count in Counter((event.stream, event.data.id) for event in events).items():
            if count > 1:
                yield f"{name} has {count} events in {stream}"
            if name == ROLLED_BACK:
                yield f"{stream} has an event whose transaction was rolled back"
        yield from bank.violations(self.journal, events, is_final=is_final)
        yield from coupons.violations(self.journal, events, is_final=is_final)
        yield from read_models.violations(self.journal, self._site.directory, is_final=is_final)
        yield from self.notices.violations(self.journal, is_final=is_final)

    def events(self) -> list[Committed]:
        """Return all events but the notices."""
        return patiently(partial(notices.other_events, self.journal))

    def cursor(self, name: str) -> int:
        return patiently(partial(self.journal.cursor, name))

    def ledger_records(self, events: list[Committed]) -> dict[str, EffectRecord | None]:
        """Return the journal's record of each debit of the ledger."""
        keys = [key for event in events for key, action in ledger.effects_of(event).items() if action == DEBIT]
        return {key: patiently(partial(self.journal.get_effect, key)) for key in keys}

    # The operator's turns

    def _check_and_rebuild(self) -> None:
        self._found_before_rebuilds = list(dict.fromkeys(self.event_violations()))
        self._rebuild()

    def _rebuild(self) -> None:
        for model in read_models.declare(self._site.directory, current_release(self._faults)):
            with contextlib.suppress(CompactedCursorError):  # The table must then keep its rows.
                patiently(partial(model.rebuild, self.journal))
                self.rebuilds += 1

    def _resend(self) -> None:
        patiently(partial(self.notices.resend, self.journal))
        delay = self._rng.uniform(0, RESEND_SECONDS_MAX) if self.is_submitting else POLL_SECONDS
        self._agenda.enter(delay, 0, self._resend)

    def _pause(self) -> None:
        patiently(partial(self.operator.pause, self.journal))
        self._agenda.enter(self._rng.uniform(0, 1.5), 0, self._resume)

    def _resume(self) -> None:
        patiently(partial(self.operator.resume, self.journal))

    def repeat_requests(self, safe: set[str]) -> None:
        """After a failover, repeat the requests whose IDs are not in `safe`."""
        self._resume()
        for expectation in self.expected:
            if expectation.id not in safe:
                expectation.is_finished = False
                expectation.is_rewound = True
                patiently(expectation.send)

    def confirm_restore(self) -> None:
        patiently(
            partial(
                self.journal.admin.confirm_restored,
                actor="ann",
                reason="restored",
                without_logs=True,
                trust_lookups=True,
            )
        )
        assert (restored := patiently(self.journal.admin.restored))
        assert restored.confirmed_at
        self._rebuild()  # The read models may have events that were lost.
