"""The application, which uses every feature of jobs, and the program of its workers."""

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
from typing import Any, Final, NamedTuple
from unittest import mock

from journal import App, JobInfo, NotPerformed, Retry, RetryAfter, current_attempt
from journal._runtime.handle import import_postgres
from tests.faults.chaos.bugs import plant
from tests.faults.chaos.provider import Request, ask
from tests.faults.crash.support.lines import append_line
from tests.faults.crash.support.processes import send_to_parent

# All periods are in seconds. They are short, so that many faults outlast them.
SILENCE: Final = 2
RUN_TIMEOUT: Final = 3
GRACE: Final = 1
RETENTION: Final = 5
SLEEP: Final = 0.5
APPROVAL_TIMEOUT: Final = 1

RETRY: Final = Retry(attempts=30, initial=0.1, maximum=0.5)
SHIP_RATE: Final = (4, 2)
CONCURRENCY: Final = {"pack": 2, "ship": 1}
"""The bounds on the calls of two effects. That of `pack` follows from the limit of its handler."""
PARCELS: Final = 4
MESSAGES: Final = 3
INSTALMENTS: Final = 5

Receipts = dict[str, str]
"""The result of every job: the provider's receipt for each key."""


class Site(NamedTuple):
    """The journal, the provider, and the directory for the workers' own records, as one process sees them."""

    location: str
    provider_port: int
    directory: Path

    @property
    def is_remote(self) -> bool:
        return self.location.startswith("postgresql:")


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
    reply = ask(port, Request(action, attempt.idempotency_key, os.getpid(), key, text, *times, is_idempotent))
    if reply.outcome == "throttled":
        raise RetryAfter(1)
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
    """Each job's operation is its own ID, and the key of each of its effects starts with that ID."""

    def __init__(self, site: Site) -> None:
        self._port = site.provider_port
        self.app = App(
            site.location,
            grace=GRACE,
            run_timeout=RUN_TIMEOUT,
            retention=RETENTION,
            wait_timeout=3 if site.is_remote else 30,  # On LMDB, a worker must outwait a suspended writer to start.
            logger=FileLogger(site),
        )
        self._declare_handlers()

    def _effect(self, name: str, *, has_lookup: bool = False, **options: Any) -> Callable[..., Receipts]:
        @self.app.effect(name=name, retry=RETRY, **options)
        def effect(key: str, text: str = "") -> Receipts:
            return {key: send(self._port, name, key, text, is_idempotent="idempotent" in options)}

        if has_lookup:
            effect.reconcile(lambda key: {key: look_up(self._port)})
        return effect

    def _declare_handlers(self) -> None:
        app, port = self.app, self._port
        reserve = self._effect("reserve", idempotent=True)
        charge = self._effect("charge", has_lookup=True)
        mail = self._effect("mail")
        pack = self._effect("pack", idempotent=True)
        carrier = app.limit("carrier", rate=SHIP_RATE, concurrency=CONCURRENCY["ship"])
        ship = self._effect("ship", has_lookup=True, limit=carrier)

        @app.step(retry=RETRY)
        def draw_token() -> str:
            fail_sometimes()
            return secrets.token_hex(4)

        @app.effect(once_per=lambda key: key, idempotent=True, retry=RETRY)
        async def restock(key: str) -> Receipts:
            return {key: await asyncio.to_thread(send, port, "restock", key, "", is_idempotent=True)}

        @app.effect(once_per=lambda key: key, retry=RETRY)
        async def repay(key: str) -> Receipts:
            return {key: await asyncio.to_thread(send, port, "repay", key, "")}

        @repay.reconcile
        async def find_repayment(key: str) -> Receipts:
            return {key: await asyncio.to_thread(look_up, port)}

        @app.handler(priority=lambda name: int(name[-1]) % 3, labels=lambda name: {"digit": name[-1]}, retry=RETRY)
        def order(name: str) -> Receipts:
            token = draw_token()
            receipts = reserve(f"{name}/reserve", token) | charge(f"{name}/charge", token)
            app.sleep("before-mail", SLEEP)
            fail_sometimes()
            return receipts | mail(f"{name}/mail", token)

        @app.handler(retry=RETRY)
        async def refund(name: str) -> Receipts:
            first, second = await asyncio.gather(restock(f"{name}/restock"), repay(f"{name}/goods"))
            await app.sleep_async("before-postage", SLEEP)
            return first | second | await repay(f"{name}/postage")

        @app.handler(retry=RETRY)
        def chat(name: str) -> Receipts:
            receipts: Receipts = {}
            for number in range(MESSAGES):
                receipts |= charge(f"{name}/{number}", app.wait_for("message"))
            return receipts

        @app.handler(retry=RETRY)
        def expense(name: str) -> Receipts:
            return charge(f"{name}/charge", app.wait_for("approval", timeout=APPROVAL_TIMEOUT, default="expired"))

        @app.handler(ordered_by=account_of, retry=RETRY)
        def booking(name: str) -> Receipts:
            return charge(f"{name}/charge")

        @app.handler(limit=app.limit("packers", concurrency=CONCURRENCY["pack"]), retry=RETRY)
        def parcel(name: str) -> Receipts:
            return pack(f"{name}/pack") | ship(f"{name}/ship")

        @app.handler(retry=RETRY)
        def shipment(name: str) -> Receipts:
            children = parcel.submit_all((f"{name}/{number}",) * 2 for number in range(PARCELS))
            receipts: Receipts = {}
            for child in app.wait_all("parcels", children):
                receipts |= child.result()
            return receipts | charge(f"{name}/charge")

        @app.handler(retry=RETRY)
        def subscription(name: str) -> None:
            for number in range(INSTALMENTS):
                charge(f"{name}/{number}")
            app.wait_for("nothing")  # Only a cancellation ends the job.

        @app.schedule(1, missed="all", retry=RETRY)
        def tick(at: datetime) -> Receipts:
            return charge(f"{tick_id(at)}/charge")

        handlers: list[Any] = [order, refund, chat, expense, booking, shipment, subscription, tick]
        self.handlers = {handler.name: handler for handler in handlers}


def account_of(name: str) -> int:
    return int(name[-1]) % 2


def tick_id(at: datetime) -> str:
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")


def work(site: Site, host: str, bug: str | None) -> None:
    """Run a worker until SIGTERM."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    send_to_parent("started")
    if bug is not None:
        plant(bug)
    if site.is_remote:
        mock.patch.object(socket, "gethostname", return_value=host).start()
        import_postgres("owners").HEARTBEAT_SECONDS = SILENCE / 4
    app = Service(site).app
    app.around_job(partial(note_owner, site, app, set()))
    with contextlib.closing(app), app.worker(shutdown_timeout=10):
        signal.sigwait([signal.SIGTERM])


@contextlib.contextmanager
def note_owner(site: Site, app: App, known: set[int], job: JobInfo) -> Iterator[None]:
    """Record which process is behind the `owner` of an effect."""
    owner = app.journal._ctx.store.owner
    if owner not in known:
        append_line(site.directory / "owners.jsonl", [f"{owner:016x}", os.getpid()])
        known.add(owner)
    yield
