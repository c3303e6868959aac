"""The application, which uses every feature of jobs and events, and the program of its workers."""

import asyncio
import contextlib
import os
import random
import secrets
import signal
import socket
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple
from unittest import mock

from journal import App, Cancelled, Committed, JobCancelledError, NotPerformed, Retry, RetryAfter, current_attempt
from journal._runtime.handle import import_postgres
from journal.errors import EffectFailedError
from journal.values import JobInfo
from tests.faults.chaos import coupons, notices, purchases
from tests.faults.chaos.bugs import plant
from tests.faults.chaos.ledger import REACTION, TRANSFER, Ledger, key_of
from tests.faults.chaos.provider import DEBIT, DeclinedError, Request, ask
from tests.support import stock
from tests.support.lines import append_line
from tests.support.processes import send_to_parent
from tests.support.threads import BackgroundCall

# All periods are in seconds. They are short, so that many faults outlast them.
SILENCE: Final = 2
RUN_TIMEOUT: Final = 3
GRACE: Final = 1
RETENTION: Final = 5
SLEEP: Final = 0.5
APPROVAL_TIMEOUT: Final = 1
RETRY_AFTER: Final = 1

RETRY: Final = Retry(attempts=30, initial=0.1, maximum=0.5)
RATES: Final = {"ship": (4, 2), "hook": (2, 2)}
CONCURRENCY: Final = {"pack": 2, "ship": 1, "render": 1, "stamp": 1, "proof": 3}
"""The bounds on an effect's calls with the same text. Those of `pack` and `render` follow from their handlers."""
SHARES_LIMIT_OF: Final = {"issue": "stamp", "print": "proof"}
PAUSABLE: Final[tuple[tuple[Literal["handler", "effect"], str], ...]] = (
    ("effect", "ship"),
    ("effect", "stamp"),
    ("handler", "booking"),
    ("handler", "sweep"),
    ("handler", "purchase"),
)
PARCELS: Final = 4
MESSAGES: Final = 3
INSTALMENTS: Final = 5
EVENTS: Final = purchases.Placed | purchases.Paid | stock.Moved | coupons.Redeemed | notices.Noticed

Receipts = dict[str, str]
"""The result of every job: the provider's receipt for each key."""


class Site(NamedTuple):
    """The journal, the provider, and the directory for the workers' own records, as one process sees them."""

    location: str
    provider_port: int
    directory: Path
    is_long: bool  # See `Campaign`.
    only_concurrency: int = 0

    @property
    def is_remote(self) -> bool:
        return self.location.startswith("postgresql:")

    @property
    def mirror(self) -> Path | None:
        return self.directory / "mirror" if self.is_long and not self.is_remote else None


class FileLogger:
    """Keeps the log events of all processes in one file. After retention, only they can explain a violation."""

    def __init__(self, site: Site) -> None:
        self.path = site.directory / "events.jsonl"

    def info(self, event: str, **fields: Any) -> None:
        append_line(self.path, {"time": time.time(), "process": os.getpid(), "event": event, **fields})

    debug = warning = error = info


def send(port: int, action: str, key: str, text: str, *, is_idempotent: bool = False) -> str:
    attempt = current_attempt()
    not_after = (attempt.not_after or 0) / 1e9
    expires_at = min(time.time(), not_after) + 0.9 * GRACE
    times = (not_after - RUN_TIMEOUT, expires_at)
    request = Request(action, attempt.idempotency_key, os.getpid(), key, text, *times, is_idempotent, attempt.attempt)
    reply = ask(port, request)
    if reply.outcome == "throttled":
        raise RetryAfter(RETRY_AFTER)
    if reply.outcome == "declined":
        raise DeclinedError("the customer has left")
    if reply.outcome in ("refused", "too late"):
        raise NotPerformed(reply.outcome)
    if reply.outcome != "answered":
        raise TimeoutError("no response")
    assert reply.receipt is not None
    return reply.receipt


def look_up(port: int) -> str:
    reply = ask(port, Request("lookup", current_attempt().idempotency_key, os.getpid()))
    if reply.outcome != "answered":
        raise TimeoutError("no response")
    if reply.receipt is None:
        raise NotPerformed("not found")
    return reply.receipt


def fail_sometimes() -> None:
    if random.random() < 0.05:
        raise ConnectionError("a passing error")


class Service:
    """The key of each effect starts with its job's value, which is the job's ID, or with the `id` in its event."""

    def __init__(self, site: Site, release: int = 0, *, is_worker: bool = False) -> None:
        self.handlers: dict[str, Any] = {}
        self._port = site.provider_port
        self._release = release
        self.app = App(
            site.location,
            mirror=site.mirror,
            create=True,
            state=stock.REDUCER,
            events=EVENTS,
            tags=[coupons.BY_CODE],
            grace=GRACE,
            run_timeout=RUN_TIMEOUT,
            retention=RETENTION,
            wait_timeout=3 if site.is_remote else 30,  # On LMDB, a worker must outwait a suspended writer to start.
            logger=FileLogger(site),
        )
        self._charge = self._effect("charge", has_lookup=True)
        self._declare_handlers()
        self._declare_limited_handlers()
        self._declare_families()
        self._declare_reactions()
        connect = partial(purchases.connect, site.directory)
        declare = self.app.read_model(
            connect, name="positions", reset=stock.RESET, retry=RETRY, past_compacted=[notices.PREFIX]
        )
        # The client applies events too, in `rebuild`, which does not retry.
        self.read_model = declare(purchases.apply_unreliably if is_worker else purchases.apply_event)

    def _handler(self, events: type | None = None, **options: Any) -> Callable[[Callable[..., Any]], Any]:
        def declare(function: Callable[..., Any]) -> Any:
            if events is None:
                decorate: Any = self.app.handler(retry=RETRY, **options)
            else:
                decorate = self.app.reaction(events, retry=RETRY, **options)
            self.handlers[function.__name__] = decorate(function)
            return self.handlers[function.__name__]

        return declare

    def _effect(self, name: str, *, has_lookup: bool = False, **options: Any) -> Callable[..., Receipts]:
        if "once_per" not in options:
            options["match"] = ["key"]  # After a failover, a step that was lost can give the call another text.

        @self.app.effect(name=name, retry=RETRY, **options)
        def effect(key: str, text: str = "") -> Receipts:
            return {key: send(self._port, name, key, text, is_idempotent="idempotent" in options)}

        if has_lookup:
            effect.reconcile(lambda key: {key: look_up(self._port)})
        return effect

    def _declare_handlers(self) -> None:
        app, port, charge = self.app, self._port, self._charge
        reserve = self._effect("reserve", idempotent="forever")
        mail = self._effect("mail")
        debit = self._effect(DEBIT, has_lookup=True, idempotent="forever", permanent=DeclinedError)
        greetings = {f"greet-{n}": self._effect(f"greet-{n}", has_lookup=True) for n in range(self._release)}

        @app.step(retry=RETRY)
        def draw_token() -> str:
            fail_sometimes()
            return secrets.token_hex(4)

        @app.effect(once_per=lambda key: key, idempotent="forever", retry=RETRY)
        async def restock(key: str) -> Receipts:
            return {key: await asyncio.to_thread(send, port, "restock", key, "", is_idempotent=True)}

        @app.effect(once_per=lambda key: key, retry=RETRY)
        async def repay(key: str) -> Receipts:
            return {key: await asyncio.to_thread(send, port, "repay", key, "")}

        @repay.reconcile
        async def find_repayment(key: str) -> Receipts:
            return {key: await asyncio.to_thread(look_up, port)}

        @self._handler(priority=priority_of, labels=lambda name: {"digit": name[-1]})
        def order(name: str) -> Receipts:
            token = draw_token()
            receipts = reserve(f"{name}/reserve", token) | charge(f"{name}/charge", token)
            app.sleep("before-mail", SLEEP)
            fail_sometimes()
            return receipts | mail(f"{name}/mail", token)

        @self._handler()
        async def refund(name: str) -> Receipts:
            first, second = await asyncio.gather(restock(f"{name}/restock"), repay(f"{name}/goods"))
            await app.sleep_async("before-postage", SLEEP)
            return first | second | await repay(f"{name}/postage")

        @self._handler()
        def chat(name: str) -> Receipts:
            receipts: Receipts = {}
            for number in range(MESSAGES):
                receipts |= charge(f"{name}/{number}", app.wait_for("message"))
            return receipts

        @self._handler()
        def expense(name: str) -> Receipts:
            return charge(f"{name}/charge", app.wait_for("approval", timeout=APPROVAL_TIMEOUT, default="expired"))

        @self._handler()
        def bill(name: str) -> Receipts:
            """Tell the provider how the debit has ended, so that the checks know it after the job has expired."""
            try:
                receipts = debit(f"{name}/{DEBIT}")
            except EffectFailedError:
                return charge(f"{name}/verdict", "failed")
            return receipts | charge(f"{name}/verdict", "accepted")

        @self._handler(ordered_by=account_of)
        def booking(name: str) -> Receipts:
            return charge(f"{name}/charge")

        @self._handler(ordered_by=lambda name: name.partition(".")[0], debounce=(0.5, 1))
        def edit(name: str) -> Receipts:
            return charge(f"{name}/charge")

        @self._handler()
        def signup(name: str) -> Receipts:
            """Each release inserts an effect."""
            receipts: Receipts = {}
            for patch, greet in greetings.items():
                if app.patched(patch):
                    receipts |= greet(f"{name}/{patch}")
            receipts |= charge(f"{name}/deposit")
            app.sleep("trial", SLEEP)
            return receipts | charge(f"{name}/fee")

        @app.schedule(1, missed="all", retry=RETRY)
        def tick(at: datetime) -> Receipts:
            return charge(f"{tick_id(at)}/charge")

        @app.schedule(2, overlap=False, retry=RETRY)
        def sweep(at: datetime) -> None:
            charge(f"sweep-{tick_id(at)}/begin")
            app.sleep("sweeping", 1.5)
            charge(f"sweep-{tick_id(at)}/end")

        self.handlers["tick"] = tick

    def _declare_limited_handlers(self) -> None:
        app, charge = self.app, self._charge
        pack = self._effect("pack", idempotent="forever")
        carrier = app.limit("carrier", rate=RATES["ship"], concurrency=CONCURRENCY["ship"])
        ship = self._effect("ship", has_lookup=True, limit=carrier)
        render = self._effect("render", idempotent="forever")
        endpoints = app.limit("endpoints", rate=RATES["hook"])
        hook = self._effect("hook", has_lookup=True, limit=endpoints.by(lambda text: text))
        office = app.limit("office", concurrency=CONCURRENCY["stamp"])
        stamp = self._effect("stamp", idempotent="forever", once_per=lambda key: key, limit=office)
        issue = self._effect("issue", idempotent="forever", limit=office)
        tenants = app.limit("tenants", concurrency=CONCURRENCY["render"])
        packers = app.limit("packers", concurrency=CONCURRENCY["pack"] - self._release % 2)
        presses = app.limit("presses", concurrency=CONCURRENCY["proof"])
        proof = self._effect("proof", idempotent="forever", limit=presses)
        print_ = self._effect("print", has_lookup=True, limit=presses)

        @self._handler()
        def poster(name: str) -> Receipts:
            return proof(f"{name}/proof") | print_(f"{name}/print")

        @self._handler(priority=priority_of)
        def invoice(name: str) -> Receipts:
            return stamp(f"{name}/stamp") | issue(f"{name}/issue")

        @self._handler(limit=tenants.by(account_of), priority=priority_of)
        def webhook(name: str) -> Receipts:
            account = str(account_of(name))
            return render(f"{name}/render", account) | hook(f"{name}/hook", account)

        @self._handler(limit=packers, priority=priority_of)
        def parcel(name: str) -> Receipts:
            return pack(f"{name}/pack") | ship(f"{name}/ship")

        @self._handler()
        def shipment(name: str) -> Receipts:
            children = parcel.submit_all((f"{name}/{number}",) * 2 for number in range(PARCELS))
            receipts: Receipts = {}
            for child in app.wait_all("parcels", children):
                receipts |= child.result()
            return receipts | charge(f"{name}/charge")

    def _declare_families(self) -> None:
        app, charge = self.app, self._charge
        undo = self._effect("undo", has_lookup=True)

        @self._handler()
        def subscription(name: str) -> None:
            for number in range(INSTALMENTS):
                charge(f"{name}/{number}")
            app.wait_for("nothing")  # Only a cancellation ends the job.

        @self._handler(cleanup=["undo"])
        def trip(name: str) -> None:
            booked: Receipts = {}
            try:
                subscription.submit(f"{name}/insurance", id=f"{name}/insurance")
                booked = charge(f"{name}/book")
                app.wait_for("nothing")
            except Cancelled:
                if booked:
                    undo(f"{name}/undo")
                raise

        @self._handler(permanent=JobCancelledError)
        def trial(name: str) -> None:
            """Cancel a child at its deadline, and fail."""
            child = subscription.submit(f"{name}/plan", id=f"{name}/plan")
            if app.wait_any("deadline", [child], timeout=SLEEP) is None:
                child.cancel("too late", children=True)
            charge(f"{name}/charge")
            child.result()

        @self._handler()
        def inbox(name: str) -> Receipts:
            return charge(f"{name}/charge", app.wait_for("note"))

        @self._handler()
        def errand(name: str) -> Receipts:
            return charge(f"{name}/charge")

        @self._handler()
        def handover(name: str) -> None:
            """Submit a child and send a message, and wait for neither."""
            errand.submit(f"{name}.errand", id=f"{name}.errand")
            inbox.job(f"{name}.inbox").deliver("note", name)

        @self._handler()
        def slow_handover(name: str) -> None:
            """Do the same, but stay in memory for long enough to outlast a failover."""
            time.sleep(2)
            errand.submit(f"{name}.errand", id=f"{name}.errand")
            inbox.job(f"{name}.inbox").deliver("note", name)
            time.sleep(5)

    def _declare_reactions(self) -> None:
        app, charge = self.app, self._charge

        @app.effect(key=lambda event: event.effect_key(TRANSFER), retry=RETRY)
        def transfer(event: Committed[purchases.Placed]) -> str:
            """Compete with the ledger for the same effect."""
            return send(self._port, TRANSFER, key_of(event, TRANSFER), REACTION)

        transfer.reconcile(lambda: look_up(self._port))

        @self._handler(purchases.Placed)
        def purchase(event: Committed[purchases.Placed]) -> Receipts:
            name = event.data.id
            with contextlib.suppress(coupons.NoCouponLeft):
                app.journal.execute(coupons.redeem, name)
            try:
                app.journal.execute(stock.reserve, name)
            except stock.SoldOut:
                app.journal.execute(stock.restock, name)
            app.sleep("before-charge", SLEEP)
            receipts = charge(f"{name}/charge")
            receipts[key_of(event, TRANSFER)] = transfer(event)
            app.journal.execute(purchases.pay, name)
            fail_sometimes()
            return receipts

        @self._handler(purchases.Paid)
        def thanks(event: Committed[purchases.Paid]) -> Receipts:
            return charge(f"{event.data.id}/charge")


def priority_of(name: str) -> int:
    return int(name[-1]) % 3


def account_of(name: str) -> int:
    return int(name[-1]) % 2


def tick_id(at: datetime) -> str:
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")


def work(site: Site, host: str, release: int, bug: str | None) -> None:
    """Run a worker, and the ledger beside it, until SIGTERM."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    send_to_parent("started")
    if bug is not None:
        plant(bug)
    if site.is_remote:
        mock.patch.object(socket, "gethostname", return_value=host).start()
        import_postgres("owners").HEARTBEAT_SECONDS = SILENCE / 4
        note_heartbeats(site)
    app = Service(site, release, is_worker=True).app
    app.around_job(partial(note_owner, site, app, set()))
    port = site.provider_port
    ledger = Ledger(
        app,
        partial(send, port),
        partial(look_up, port),
        FileLogger(site).error,
        is_long=site.is_long,
        only_concurrency=site.only_concurrency,
    )
    with contextlib.closing(app), app.worker(shutdown_timeout=10):
        posting = BackgroundCall(ledger.run)
        signal.sigwait([signal.SIGTERM])
        ledger.is_stopping.set()
    with contextlib.closing(app):  # A call that was just beginning may have opened the journal again.
        posting.result()


def note_heartbeats(site: Site) -> None:
    """Record when each successful heartbeat of this process was sent and answered."""
    heartbeat = import_postgres("owners").Heartbeat
    real = heartbeat.send

    def send_and_note(*arguments: Any) -> None:
        sent_at = time.time()
        real(*arguments)
        append_line(site.directory / f"heartbeats-{os.getpid()}.jsonl", [sent_at, time.time()])

    heartbeat.send = send_and_note


@contextlib.contextmanager
def note_owner(site: Site, app: App, known: set[int], job: JobInfo) -> Iterator[None]:
    """Record which process is behind the `owner` of an effect."""
    owner = app.journal._ctx.store.owner
    if owner not in known:
        append_line(site.directory / "owners.jsonl", [f"{owner:016x}", os.getpid()])
        known.add(owner)
    yield
