"""The service's journal, and the program of its worker processes."""

import contextlib
import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, Final
from unittest import mock

import journal
from journal import Journal
from tests.faults.chaos.shop import bank, coupons, ledger, notices, read_models, rentals, shop
from tests.faults.chaos.shop.bugs import plant
from tests.faults.chaos.shop.endpoints import Endpoints
from tests.faults.chaos.shop.site import (
    GRACE,
    RETRY,
    RUN_TIMEOUT,
    SILENCE,
    FileLogger,
    ShopSite,
    keep_calling,
    patiently,
)
from tests.support.lines import append_line
from tests.support.postgres_modules import import_postgres
from tests.support.processes import send_to_parent
from tests.support.threads import BackgroundCall

EVENTS: Final = (
    shop.Ordered
    | shop.Billed
    | shop.TripBooked
    | shop.Decided
    | rentals.Rented
    | rentals.RentalChanged
    | ledger.Placed
    | bank.Moved
    | coupons.Redeemed
    | notices.Noticed
)
REQUEST_POLL_SECONDS_MAX: Final = 0.2


def open_journal(site: ShopSite) -> Journal:
    return journal.open(
        site.location,
        mirror=site.mirror,
        create=True,
        state=[bank.BALANCES, shop.EXPENSES, rentals.HAS_ENDED],
        events=EVENTS,
        tags=[coupons.BY_CODE],
        grace=GRACE,
        run_timeout=RUN_TIMEOUT,
        wait_timeout=3 if site.is_remote else 30,  # On LMDB, a worker must outwait a suspended writer to start.
        logger=FileLogger(site),
    )


def work(site: ShopSite, host: str, release: int, bug: str | None) -> None:
    """Run the shop, the read models, the ledger and the endpoints until SIGTERM."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    send_to_parent("started")
    if bug is not None:
        plant(bug)
    if site.is_remote:
        mock.patch.object(socket, "gethostname", return_value=host).start()
        import_postgres("owners").HEARTBEAT_SECONDS = SILENCE / 4
        note_heartbeats(site)
    is_stopping = threading.Event()
    with patiently(partial(open_journal, site)) as j:
        append_line(site.directory / "owners.jsonl", [f"{j._ctx.store.owner:016x}", os.getpid()])
        calls = [BackgroundCall(ledger.Ledger(site, j, is_stopping).run)]
        endpoints = Endpoints(site, j)
        for route in endpoints.routes:
            serve = partial(endpoints.serve, route)
            calls.append(BackgroundCall(partial(keep_calling, site, serve, is_stopping, REQUEST_POLL_SECONDS_MAX)))
        consume_until_terminated(site, j, release)
        is_stopping.set()
    for call in calls:
        call.result()


def consume_until_terminated(site: ShopSite, j: Journal, release: int) -> None:
    def enter(new_block: Callable[[], contextlib.AbstractContextManager[Future[None]]]) -> Future[None]:
        return patiently(lambda: stack.enter_context(new_block()))

    intents = shop.Shop(site, j).intents
    with contextlib.ExitStack() as stack:
        ended = enter(partial(j.consumer, shop.CURSOR, intents=intents, concurrency=shop.CONCURRENCY, retry=RETRY))
        for model in read_models.declare(site.directory, release):
            enter(partial(model.running, j, retry=RETRY))
        signal.sigwait([signal.SIGTERM])
    ended.result()  # On a busy machine, a mail can outlast the block, and closing the journal would make it uncertain.


def note_heartbeats(site: ShopSite) -> None:
    """Record when each successful heartbeat of this process was sent and answered."""
    heartbeat = import_postgres("owners").Heartbeat
    real = heartbeat.send

    def send_and_note(*arguments: Any) -> None:
        sent_at = time.time()
        real(*arguments)
        append_line(site.directory / f"heartbeats-{os.getpid()}.jsonl", [sent_at, time.time()])

    heartbeat.send = send_and_note
