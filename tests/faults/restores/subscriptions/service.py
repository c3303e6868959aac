"""A subscription service, in each of the usual designs. Each checks the contract, charges, and books the payment."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from journal import App, Committed, NotPerformed, Reducer, Transaction, current_attempt
from tests.faults.restores.subscriptions.customer import Invoice, Request

STREAM = "account-ann"
START = datetime(2026, 1, 1, tzinfo=UTC)  # The first time of a `ManualClock`.


class Kind(NamedTuple):
    """What starts a renewal, and how a request reaches the journal."""

    timer: str
    route: str

    def __str__(self) -> str:
        return "/".join(self)


TIMERS = ("sleep", "delay", "direct-delay", "loop", "sweep")
"""With "direct-delay", the first renewal is submitted outside any job, as a web request would do."""
KINDS = [Kind(timer, route) for timer in TIMERS for route in ("command", "job")]


@dataclass
class Subscribed:
    first: Invoice


@dataclass
class Unsubscribed:
    pass


@dataclass
class Paid:
    invoice: Invoice


@dataclass
class Account:
    """`first` is the first invoice of the current contract, if there is one."""

    first: Invoice | None = None
    booked: tuple[Invoice, ...] = ()


def apply(account: Account, event: Subscribed | Unsubscribed | Paid) -> Account:
    match event:
        case Subscribed(first):
            return replace(account, first=first)
        case Unsubscribed():
            return replace(account, first=None)
        case Paid(invoice):
            return replace(account, booked=(*account.booked, invoice))


ACCOUNTS = Reducer(
    initial=Account, apply=apply, type=Account, prefix="account-", events=Subscribed | Unsubscribed | Paid
)


def change_contract(tx: Transaction, request: Request) -> None:
    if request.action == "subscribe":
        tx.append(STREAM, Subscribed(Invoice(request.contract, request.day)))
    else:
        tx.append(STREAM, Unsubscribed())


def book(tx: Transaction, invoice: Invoice) -> None:
    tx.append(STREAM, Paid(invoice))


def due_at(invoice: Invoice) -> datetime:
    return START + timedelta(days=invoice.day)


class Service:
    """`charges` is the provider's ledger. The provider has a lookup, but does not ignore a repeated key."""

    def __init__(self, app: App, kind: Kind) -> None:
        self.charges: list[Invoice] = []
        self._charged_keys: set[str] = set()
        self._app = app
        self._kind = kind
        self._declare_payments()
        timers = {
            "sleep": self._declare_chain,
            "delay": self._declare_chain,
            "direct-delay": self._declare_chain,
            "loop": self._declare_loop,
            "sweep": self._declare_sweep,
        }
        self._renew_after = timers[kind.timer]()
        self._declare_requests()

    def receive(self, request: Request) -> None:
        key = f"{request.action}-{request.contract}"
        if self._kind.route == "job":
            self._handle_request.submit(request, id=key)
        else:
            self._app.journal.execute(change_contract, request, key=key)
        if self._kind.timer == "direct-delay" and request.action == "subscribe":
            self._renew_after(Invoice(request.contract, request.day))

    def account(self) -> Account:
        account: Account = self._app.journal.load(STREAM).state
        return account

    def _declare_payments(self) -> None:
        @self._app.step
        def read_contract(day: int) -> int | None:
            first = self.account().first
            if first is None or first.day >= day:  # The first day is paid on subscribing.
                return None
            return first.contract

        @self._app.effect
        def charge(invoice: Invoice) -> str:
            self.charges.append(invoice)
            self._charged_keys.add(current_attempt().idempotency_key)
            return "paid"

        @charge.reconcile
        def find_charge() -> str:
            if current_attempt().idempotency_key not in self._charged_keys:
                raise NotPerformed("unknown key")
            return "paid"

        self._read_contract = read_contract
        self._charge = charge

    def _collect(self, invoice: Invoice) -> None:
        self._charge(invoice)
        self._app.journal.execute(book, invoice)

    def _declare_requests(self) -> None:
        def begin_contract(first: Invoice) -> None:
            # In the other order, the charge would keep the timer from starting before a confirmation.
            if self._kind.timer != "direct-delay":
                self._renew_after(first)
            self._collect(first)

        def handle_request(request: Request) -> None:
            self._app.journal.execute(change_contract, request)
            if request.action == "subscribe":
                begin_contract(Invoice(request.contract, request.day))

        def welcome(event: Committed[Subscribed]) -> None:
            begin_contract(event.data.first)

        if self._kind.route == "job":
            self._handle_request = self._app.handler(handle_request)
        else:
            self._app.reaction(Subscribed)(welcome)

    def _declare_chain(self) -> Callable[[Invoice], object]:
        """Give each renewal a job, which sleeps or is delayed until its date, and submits the next one."""
        is_delayed = self._kind.timer != "sleep"

        @self._app.handler
        def renew(invoice: Invoice) -> None:
            if not is_delayed:
                self._app.sleep("until-due", due_at(invoice))
            if self._read_contract(invoice.day) == invoice.contract:
                self._collect(invoice)
                renew_after(invoice)

        def renew_after(previous: Invoice) -> None:
            invoice = Invoice(previous.contract, previous.day + 1)
            delay = due_at(invoice) if is_delayed else None
            renew.submit(invoice, id=f"{invoice.contract}-{invoice.day}", delay=delay)

        return renew_after

    def _declare_loop(self) -> Callable[[Invoice], object]:
        @self._app.handler
        def renew_daily(first: Invoice) -> None:
            for day in itertools.count(first.day + 1):
                invoice = Invoice(first.contract, day)
                self._app.sleep("until-due", due_at(invoice))
                if self._read_contract(day) != invoice.contract:
                    return
                self._collect(invoice)

        return lambda first: renew_daily.submit(first, id=str(first.contract))

    def _declare_sweep(self) -> Callable[[Invoice], object]:
        @self._app.schedule("@daily", missed="all")
        def sweep(at: datetime) -> None:
            day = (at - START).days
            contract = self._read_contract(day)
            if contract is not None:
                self._collect(Invoice(contract, day))

        return lambda _: None
