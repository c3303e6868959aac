"""Customers compete for the seats of the tickets example, while its two processes are killed."""

import itertools
import random
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, NamedTuple, Self

from aiohttp import web
from sqlalchemy import NullPool, create_engine, text

import journal
from docs.examples.billing.providers import Providers
from tests.support.workers import TIMEOUT_SECONDS, Kill, SharedClock, Workers

HOLD_SECONDS = 3
PAYMENT_SECONDS = 3
"""Short enough for a kill to make some payments overdue."""
FINAL_STATUSES = ("expired", "paid", "declined", "refunded")
PRICE_CENTS = 1500
CUSTOMERS_AT_ONCE = 20
KINDS = ("buys", "returns", "is declined", "is late", "buys", "returns", "is declined", "leaves", "buys", "hesitates")
KILL_POINTS = ("charge-received", "charge-made", "charge-declined", "refund-received", "refund-made")


class Stripe(Providers):
    """Reports each of `KILL_POINTS`, and drops the request if `on_event` answers that it has killed the sender."""

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        kind = {"/v1/charges": "charge", "/v1/refunds": "refund"}.get(request.path)
        if request.method != "POST" or kind is None:
            return await handler(request)
        _, port = request.get_extra_info("peername", ("", 0))
        if self.on_event(f"{kind}-received", "", port):
            return web.Response(status=503)
        response = await handler(request)
        if kind == "charge" and response.status == 404:  # localstripe leaves out the details that Stripe sends.
            error = {"type": "invalid_request_error", "code": "resource_missing", "param": "customer"}
            response = web.json_response({"error": error}, status=400)
        self.on_event(f"{kind}-made" if response.status == 200 else f"{kind}-declined", "", port)
        return response


class Checkout(NamedTuple):
    sent_at: int
    is_accepted: bool


class BoxOffice(Workers):
    """The copy of the example in the current directory. With an empty `url`, it runs on LMDB and SQLite."""

    providers: Stripe

    def __init__(self, url: str) -> None:
        super().__init__("server", url or "tickets.journal", 2, SharedClock(time.time_ns(), is_running=True))
        self.providers = Stripe(self._on_event)
        self.environment["DATABASE_URL"] = url
        tables_url = url.replace("postgresql:", "postgresql+psycopg:") or "sqlite:///tickets.sqlite"
        self._engine = create_engine(tables_url, poolclass=NullPool)
        self._checkouts: dict[str, Checkout] = {}
        self._outcomes: dict[str, str] = {}
        self._disappointed: set[str] = set()  # bookings with a good card that didn't get their seat
        self._refused_holds: list[str] = []
        self._is_closing = False

    def __enter__(self) -> Self:
        self._journal = self.enter_context(journal.open(self._location, create=True))
        return super().__enter__()

    def serve(self, customers: int) -> None:
        """Serve all customers. Kill twice at each of `KILL_POINTS`, and twice wherever a process happens to be."""
        self.planned.extend(Kill(point, skip=customers // 80) for point in KILL_POINTS * 2)
        blind_kills = [customers // 3, customers * 2 // 3]
        extra_customers = itertools.count(customers)
        with ThreadPoolExecutor(CUSTOMERS_AT_ONCE) as threads:
            waiting = {threads.submit(self._visit, number) for number in range(customers)}
            try:
                while waiting:
                    done, waiting = wait(waiting, timeout=0.05)
                    for visit in done:
                        visit.result()
                    is_kill_due = blind_kills and len(waiting) <= blind_kills[-1]
                    if is_kill_due and self._kill_first(lambda _: True):
                        blind_kills.pop()
                    self.replace_killed()
                    if self.planned and not waiting:  # The remaining kills need more requests to Stripe.
                        waiting.add(threads.submit(self._visit, next(extra_customers)))
            finally:
                self._is_closing = True
        self._journal.wait_for_cursor("payments", self._journal.head(), timeout=TIMEOUT_SECONDS)

    def _visit(self, number: int) -> None:
        """Book as one customer, and start again if the seat is taken or a kill has made the customer late."""
        kind, rng = KINDS[number % len(KINDS)], random.Random(number)
        self.providers.add_customer(str(number), "declined" if kind == "is declined" else "good")
        for attempt in itertools.count():
            # Neighbours in the queue want the same few seats.
            seat = number // 2 + rng.randrange(1 + attempt * 4)
            booking = f"{number}-{attempt}"
            path = f"/seats/{seat}/bookings/{booking}"
            if not self._put(path):
                self._refused_holds.append(booking)
                continue

            self._outcomes[booking] = outcome = self._complete(kind, path, booking, rng)
            self._wait_for(path, outcome)
            if outcome != "expired" or kind in ("leaves", "is late", "hesitates"):
                return

    def _complete(self, kind: str, path: str, booking: str, rng: random.Random) -> str:
        """Act on a held seat, and return the status in which its booking must end."""
        if kind == "leaves":
            return "expired"
        if kind == "is late":
            time.sleep(HOLD_SECONDS)
        elif kind == "hesitates":
            time.sleep(HOLD_SECONDS - rng.uniform(0, 0.5))

        sent_at = self.clock()
        is_accepted = self._put(f"{path}/checkout", json={"customer": customer_of(booking)})
        self._checkouts[booking] = Checkout(sent_at, is_accepted)
        if not is_accepted:
            return "expired"
        if kind == "is declined":
            return "declined"
        status = self._wait_for(path, *FINAL_STATUSES)
        if status != "paid":
            self._disappointed.add(booking)
            return status
        if kind == "returns":
            assert self._put(f"{path}/refund")
            return "refunded"
        return "paid"

    def _put(self, path: str, **options: Any) -> bool:
        """Repeat a request until it has an answer, and return whether it was accepted."""
        while True:
            assert not self._is_closing
            response = self.fetch("PUT", path, **options)
            if response.status_code != 503:
                assert response.status_code in (200, 202, 409), response.text
                return response.is_success

    def _wait_for(self, path: str, *statuses: str) -> str:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (booking := self.fetch("GET", path).json()).get("status") not in statuses:
            assert not self._is_closing
            assert time.monotonic() < deadline, (path, booking, statuses)
            time.sleep(0.5)
        return str(booking["status"])

    def check_money_matches_stripe(self) -> None:
        """Compare the table with what the customers were told, with Stripe's records and with the events."""
        with self._engine.connect() as db:
            sales = db.execute(text("SELECT * FROM sales")).all()
        assert {sale.booking: sale.status for sale in sales} == self._outcomes

        charged = [sale for sale in sales if sale.status in ("paid", "refunded")]
        charges = [(each.id, each.customer, each.amount) for each in self.providers.records("charge") if each.paid]
        assert Counter(charges) == Counter((sale.charge, customer_of(sale.booking), sale.cents) for sale in charged)
        sold = [sale for sale in charged if sale.booking not in self._disappointed]
        assert Counter(each.data["charge"] for each in self._events("paid")) == Counter(sale.charge for sale in sold)

        refunded = [sale for sale in sales if sale.status == "refunded"]
        refunds = [(each.id, each.charge, each.amount) for each in self.providers.records("refund")]
        assert Counter(refunds) == Counter((sale.refund, sale.charge, PRICE_CENTS) for sale in refunded)
        assert Counter(each.data["refund"] for each in self._events("refunded")) == Counter(
            sale.refund for sale in refunded
        )

    def check_no_seat_is_sold_twice(self) -> None:
        owners: dict[str, str] = {}
        for event in self._events("paid", "refunded"):
            if event.data["type"] == "paid":
                assert event.stream not in owners
                owners[event.stream] = event.data["booking"]
            elif event.data["booking"] not in self._disappointed:
                assert owners.pop(event.stream) == event.data["booking"]
        assert self._refused_holds, "nobody competed for a seat"

    def check_no_late_checkout_wins(self) -> None:
        assert {checkout.is_accepted for checkout in self._late_checkouts()} == {False}

    def check_only_overdue_buyers_lose_their_seats(self) -> None:
        assert self._disappointed <= self._overdue_bookings()

    def check_nothing_is_left_to_do(self) -> None:
        # A charge that has given up is checked again in an hour. No other timer may be left.
        gave_up = [record for record in self._journal.effects(phase="failed") if record.gave_up]
        assert len(self._journal.timers()) == len(gave_up)
        subprocess.run([sys.executable, "-m", "journal", "status", self._location], check=True)

    def summary(self) -> str:
        found = sum(record.via == "reconcile" for record in self._journal.effects(phase="accepted"))
        overdue = Counter(
            self._outcomes[booking] if booking in self._disappointed else "as planned"
            for booking in self._overdue_bookings()
        )
        return (
            f"{len(self.providers.records('customer'))} customers, {self.kills} kills, "
            f"bookings {dict(Counter(self._outcomes.values()))}, {found} effects found by lookup, "
            f"{len(self._refused_holds)} holds of taken seats, {len(self._late_checkouts())} late checkouts, "
            f"overdue payments {dict(overdue)}"
        )

    def _overdue_bookings(self) -> set[str]:
        return {event.data["booking"] for event in self._events("overdue")}

    def _late_checkouts(self) -> list[Checkout]:
        deadlines = {event.data["booking"]: event.at_ns + HOLD_SECONDS * 10**9 for event in self._events("held")}
        return [checkout for booking, checkout in self._checkouts.items() if checkout.sent_at >= deadlines[booking]]

    def _events(self, *types: str) -> list[journal.Committed]:
        return [event for event in self._journal.read() if event.data["type"] in types]


def customer_of(booking: str) -> str:
    number, _attempt = booking.split("-")
    return f"cus_{number}"
