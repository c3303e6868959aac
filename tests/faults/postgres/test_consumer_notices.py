"""Notices wake the consumers of other processes, but polling still finds every event."""

import contextlib
import itertools
import math
import multiprocessing
import threading
import warnings
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Committed, Intent, Journal, Retry
from journal._runtime.handle import import_postgres
from tests.faults.postgres.audit import Restore
from tests.support.async_adapter import AsyncFacade
from tests.support.network import Proxy, pgbouncer
from tests.support.postgres import Cluster, connect, sql
from tests.support.processes import Processes
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

LISTENERS = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'LISTEN%' AND state = 'idle'"


class Shop:
    """Two handles that stand for two processes. `web` takes orders, and `worker` sends a mail for each."""

    def __init__(self, web: Journal, worker: Journal, logger: RecordingLogger) -> None:
        self.web = web
        self.worker = worker
        self.logger = logger
        self._numbers = itertools.count()
        self._ordered: list[str] = []
        self._mailed: list[str] = []

    def mails(self, event: Committed) -> list[Intent]:
        return [Intent(event.op_id, lambda: self._mailed.append(event.op_id), idempotent=False)]

    def order(self) -> None:
        """Place an order while the consumer is waiting, and check that every order has had one mail."""
        wait_until(lambda: self.worker._handle.watcher._watches)
        event = self.web.append("orders", "placed", op_id=str(next(self._numbers)))
        self._ordered.append(event.op_id)
        self.web.wait_for_cursor("mail", event.position)
        assert self._mailed == self._ordered

    def order_until_listening(self, url: str) -> None:
        def is_listening() -> bool:
            self.order()
            return bool(sql(url, LISTENERS))

        wait_until(is_listening, is_expensive=True)

    def order_without_idle_polls(self) -> None:
        """Place an order while the worker's poller is in a pause that only a wakeup can end."""
        watcher = self.worker._handle.watcher
        wakeup, is_asleep = watcher._wakeup, threading.Event()

        def sleep_until_woken(_: float) -> bool:
            if wakeup.wait(0.2):  # The consumer is still finishing the previous order.
                return True
            is_asleep.set()
            return wakeup.wait(3_600)

        with mock.patch.multiple(watcher, _wakeup=mock.Mock(set=wakeup.set, wait=sleep_until_woken), _turn_at=math.inf):
            wait_until(is_asleep.is_set)
            self.order()
        watcher.poll_soon()


@contextlib.contextmanager
def running_shop(url: str, api: Any = journal, **options: Any) -> Iterator[Shop]:
    logger = RecordingLogger()
    with journal.open(url) as web, api.open(url, logger=logger) as worker:
        shop = Shop(web, worker, logger)
        with worker.consumer("mail", intents=shop.mails, retry=Retry(initial=0.01), **options):
            yield shop


@pytest.fixture(autouse=True)
def quick_reconnects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_postgres("listener"), "_RECONNECT_SECONDS", 0.05)


@pytest.mark.parametrize("api, concurrency, stream", [("sync", 1, None), ("sync", 4, "orders"), ("async", 4, None)])
def test_notice_wakes_a_consumer_until_its_journal_closes(
    cluster: Cluster, api: str, concurrency: int, stream: str | None
) -> None:
    with (
        contextlib.closing(AsyncFacade()) as facade,
        running_shop(
            cluster.url, facade if api == "async" else journal, concurrency=concurrency, stream=stream
        ) as shop,
    ):
        shop.order_until_listening(cluster.url)
        shop.order_without_idle_polls()
        assert len(sql(cluster.url, LISTENERS)) == 1

    wait_until(lambda: not sql(cluster.url, LISTENERS), is_expensive=True)
    assert shop.logger.named("listener_lost") == []


def test_consumer_polls_while_its_listener_is_lost(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_postgres("listener"), "_RECONNECT_SECONDS", 3_600)
    with running_shop(cluster.url) as shop:
        shop.order_until_listening(cluster.url)

        sql(cluster.url, f"SELECT pg_terminate_backend(pid) FROM ({LISTENERS}) AS listeners")
        wait_until(lambda: shop.logger.named("listener_lost"))

        shop.order()


def test_notices_resume_after_a_restart(cluster: Cluster) -> None:
    with running_shop(cluster.url) as shop:
        shop.order_until_listening(cluster.url)

        cluster.stop()
        cluster.start()

        shop.order_until_listening(cluster.url)
        shop.order_without_idle_polls()
    assert shop.logger.only("listener_lost").level == "warning"


def test_notices_resume_after_a_failover_that_loses_an_announced_event(
    proxy: Proxy, copy_server: Callable[[str], Restore]
) -> None:
    with running_shop(proxy.url) as shop:
        shop.order_until_listening(proxy.url)
        fail_over = copy_server("replica")
        shop.order()

        fail_over()
        wait_until(shop.web.restored, is_expensive=True)
        shop.web.confirm_restored(without_logs=True)

        shop.order_until_listening(proxy.url)
        shop.order_without_idle_polls()


def test_consumer_behind_pgbouncer_polls_and_does_not_listen(cluster: Cluster) -> None:
    with pgbouncer(cluster) as url, running_shop(url) as shop:
        for _ in range(3):
            shop.order()

        wait_until(lambda: "journal-listener" not in [thread.name for thread in threading.enumerate()])
        with connect(url, options="", autocommit=True, prepare_threshold=None) as connection:
            channels = [connection.execute("SELECT pg_listening_channels()").fetchall() for _ in range(3)]
    assert channels == [[], [], []]  # The server's connections take turns.
    assert shop.logger.named("listener_lost") == []


def fork_while_listening(url: str) -> None:
    warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

    def in_child() -> None:
        with contextlib.suppress(journal.errors.JournalClosedError):
            shop.worker.close()
        journal.open(url).close()

    with running_shop(url) as shop:
        shop.order_until_listening(url)
        listeners = sql(url, LISTENERS)

        child = multiprocessing.get_context("fork").Process(target=in_child)
        child.start()
        child.join()

        assert child.exitcode == 0
        shop.order_without_idle_polls()
        assert sql(url, LISTENERS) == listeners


def test_fork_leaves_the_parent_listening(cluster: Cluster, processes: Processes) -> None:
    processes.run(fork_while_listening, cluster.url)


def test_false_notice_from_the_future_hides_no_later_one(cluster: Cluster) -> None:
    with running_shop(cluster.url) as shop:
        shop.order_until_listening(cluster.url)
        channel = import_postgres("listener").channel(shop.web.journal_id)

        sql(cluster.url, "SELECT pg_notify(%s, %s)", channel, f"e 1 {'9' * 19}")

        shop.order_without_idle_polls()
