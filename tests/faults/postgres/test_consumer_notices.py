"""Notices wake the consumers of other processes, but polling still finds every event."""

import contextlib
import itertools
import math
import multiprocessing
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Committed, Intent, Journal, Retry
from tests.faults.postgres.audit import Restore
from tests.support.async_adapter import AsyncFacade
from tests.support.network import Proxy, pgbouncer
from tests.support.postgres import Cluster, connect, sql, wait_for_row
from tests.support.postgres_modules import import_postgres
from tests.support.processes import Processes
from tests.support.stubs import RecordingLogger
from tests.support.threads import BackgroundCall, wait_until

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
def running_shop(
    url: str, api: Any = journal, *, connect: Callable[[], Any] | None = None, **options: Any
) -> Iterator[Shop]:
    logger = RecordingLogger()
    with journal.open(url, create=True) as web, api.open(url, logger=logger, connect=connect) as worker:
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
        wait_until(shop.web.admin.restored, is_expensive=True)
        shop.web.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")

        shop.order_until_listening(proxy.url)
        shop.order_without_idle_polls()


def test_consumer_behind_pgbouncer_polls_and_does_not_listen(cluster: Cluster) -> None:
    with pgbouncer(cluster) as url, running_shop(url) as shop:
        for _ in range(3):
            shop.order()

        wait_until(lambda: not is_listener_alive())
        with connect(url, options="", autocommit=True, prepare_threshold=None) as connection:
            channels = [connection.execute("SELECT pg_listening_channels()").fetchall() for _ in range(3)]
    assert channels == [[], [], []]  # The server's connections take turns.
    assert shop.logger.named("listener_lost") == []


def fork_while_listening(url: str) -> None:
    warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

    def in_child() -> None:
        with contextlib.suppress(journal.errors.JournalClosedError):
            shop.worker.close()
        journal.open(url, create=True).close()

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


@pytest.fixture
def listener() -> Any:
    return import_postgres("listener")


def is_listener_alive() -> bool:
    return any(thread.name == "journal-listener" for thread in threading.enumerate())


@contextlib.contextmanager
def no_spinning() -> Iterator[None]:
    """Assert that, in a block, the listener wakes up and connects at a limited rate."""
    with contextlib.ExitStack() as stack:

        def spy(owner: Any, name: str) -> Any:
            return stack.enter_context(mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)))

        waits = spy(import_postgres("listener"), "wait_for_notice")
        connects = spy(import_postgres("client").Client, "connect")
        started = time.monotonic()
        yield
        time.sleep(0.3)  # A loop without a pause would show in this time. A slow machine only lowers the rates.
        seconds = time.monotonic() - started
        assert waits.call_count < 100 + 25 * seconds
        assert connects.call_count < 10 + 30 * seconds


class ListenerThroughProxy:
    """A `connect` function with which only the listener's connections pass through a proxy."""

    def __init__(self, cluster: Cluster, proxy: Proxy) -> None:
        self._cluster, self._proxy = cluster, proxy
        self.attempts = 0

    def __call__(self) -> Any:
        if threading.current_thread().name != "journal-listener":
            return connect(self._cluster.url)
        self.attempts += 1
        return connect(self._proxy.url)


def test_consumer_polls_while_its_listener_is_cut_or_hangs_and_then_listens_again(
    cluster: Cluster, proxy: Proxy, listener: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "_RECONNECT_SECONDS", 0.2)
    connections = ListenerThroughProxy(cluster, proxy)
    with running_shop(cluster.url, connect=connections) as shop:
        shop.order_until_listening(cluster.url)
        (first,) = wait_for_row(cluster.url, LISTENERS)
        with no_spinning(), proxy.refusing():
            shop.order()
        wait_for_row(cluster.url, f"{LISTENERS} AND pid <> {first}")
        shop.order_without_idle_polls()

        with no_spinning(), proxy.holding():
            shop.order()
            connections.attempts = 0
            monkeypatch.setattr(listener, "REPLY_SECONDS", 0.1)
            monkeypatch.setattr(listener, "_SILENCE_SECONDS", 0)
            wait_until(lambda: connections.attempts)
            shop.worker.close()  # This does not wait for the new connection, which hangs too.
    wait_until(lambda: not is_listener_alive())


def test_lost_listener_is_logged_once_for_each_outage(cluster: Cluster, proxy: Proxy, listener: Any) -> None:
    def wait_until_listening() -> None:
        """Watch the client, because the server shows a LISTEN before its reply has passed the proxy."""
        with mock.patch.object(listener, "wait_for_notice", wraps=listener.wait_for_notice) as wait:
            wait_until(lambda: wait.called)

    connections = ListenerThroughProxy(cluster, proxy)
    with running_shop(cluster.url, connect=connections) as shop:
        shop.order_until_listening(cluster.url)
        wait_until_listening()
        for _ in range(2):
            connections.attempts = 0
            with proxy.refusing():
                wait_until(lambda: connections.attempts > 3)
            wait_until_listening()

    assert [line.level for line in shop.logger.named("listener_lost")] == ["warning"] * 2


def test_false_notices_neither_stop_a_consumer_nor_make_it_spin(cluster: Cluster, listener: Any) -> None:
    payloads = ["e 1 1", f"e 1 {'9' * 19}", "e 1 -1", "", "e", "é 1 1", f"e 1 {'9' * 7_000}"]
    stopped = threading.Event()

    def forge() -> None:
        with connect(cluster.url, autocommit=True) as connection:
            while not stopped.wait(0.0005):
                for payload in payloads:
                    connection.execute("SELECT pg_notify(%s, %s)", [listener.channel(shop.web.journal_id), payload])

    with running_shop(cluster.url) as shop:
        shop.order_until_listening(cluster.url)
        forger = BackgroundCall(forge)
        try:
            with no_spinning():
                shop.order()
        finally:
            stopped.set()
        forger.result()
        shop.order()


def test_listener_disconnects_in_a_flood(cluster: Cluster, listener: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listener, "_RECONNECT_SECONDS", 3600)
    flood = "SELECT count(pg_notify(%s, 'e 1 ' || n)) FROM generate_series(1, 20000) AS n"

    def has_disconnected() -> bool:
        sql(cluster.url, flood, listener.channel(shop.web.journal_id))
        return not sql(cluster.url, "SELECT 1 FROM pg_stat_activity WHERE pid = %s", pid)

    with running_shop(cluster.url) as shop:
        shop.order_until_listening(cluster.url)
        (pid,) = wait_for_row(cluster.url, LISTENERS)
        wait_until(has_disconnected, is_expensive=True)
        shop.order()
