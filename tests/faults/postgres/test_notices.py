"""Notices wake the workers of other processes, but neither a commit nor a worker depends on them."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import msgspec
import pytest

from journal import App, Journal
from journal._runtime.handle import import_postgres
from journal.app.worker import dispatcher, services
from tests.faults.postgres.audit import Open
from tests.support.network import Proxy, pgbouncer
from tests.support.postgres import Cluster, connect, sql, wait_for_row
from tests.support.threads import BackgroundCall, wait_until

LISTENERS = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'LISTEN%' AND state = 'idle'"
AWAITING_STANDBY = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
NOTIFY_LOCK = "SELECT pid FROM pg_locks WHERE classid = 'pg_database'::regclass AND objid = 0"


class Booked(msgspec.Struct):
    guest: str


class Service:
    """An app with a reaction and a handler, which stands for one process."""

    def __init__(self, url: str, **options: Any) -> None:
        self.app = App(url, events=Booked, **options)
        self.done: list[str] = []
        self.app.reaction(Booked, name="confirm")(lambda event: self.done.append(event.data.guest))

        @self.app.handler
        def remind(guest: str) -> None:
            self.done.append(guest)

        self.remind = remind

    def give_work(self, worker: "Service", name: str) -> None:
        """Append an event and then submit a job, and wait until `worker` has run each."""
        self.app.journal.append("show", Booked(f"event {name}"), op_id=name)
        wait_until(lambda: f"event {name}" in worker.done)
        wait_until(lambda: not worker.app._opener.get().executing)
        self.remind.submit(f"job {name}", id=name)
        wait_until(lambda: f"job {name}" in worker.done)


NewService = Callable[..., Service]


@pytest.fixture
def new_service(cluster: Cluster) -> Iterator[NewService]:
    with contextlib.ExitStack() as stack:

        def new(url: str = cluster.url, **options: Any) -> Service:
            service = Service(url, **options)
            stack.callback(service.app.close)
            return service

        yield new


@pytest.fixture
def listener() -> Any:
    return import_postgres("listener")


def is_listener_alive() -> bool:
    return any(thread.name == "journal-listener" for thread in threading.enumerate())


@contextlib.contextmanager
def no_spinning() -> Iterator[None]:
    """Assert that, in a block, the worker and its listener wake up and connect at a limited rate."""
    with contextlib.ExitStack() as stack:

        def spy(owner: Any, name: str) -> Any:
            return stack.enter_context(mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)))

        rounds = spy(dispatcher.Dispatcher, "_run_round")
        waits = spy(import_postgres("listener"), "wait_for_notice")
        connects = spy(import_postgres("client").Client, "connect")
        started = time.monotonic()
        yield
        time.sleep(0.3)  # A loop without a pause would show in this time. A slow machine only lowers the rates.
        seconds = time.monotonic() - started
        assert rounds.call_count < 100 + 150 * seconds
        assert waits.call_count < 100 + 25 * seconds
        assert connects.call_count < 10 + 10 * seconds


# The worker's side


def test_notices_start_the_work_of_a_worker_that_does_not_poll(
    cluster: Cluster, new_service: NewService, listener: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (dispatcher, services):
        monkeypatch.setattr(module, "POLL_SECONDS", 3600)
    monkeypatch.setattr(services, "SWEEP_SECONDS", 3600)
    monkeypatch.setattr(services.Services, "poll", lambda _: None)
    monkeypatch.setattr(listener, "_WAIT_SECONDS", 3600)
    monkeypatch.setattr(listener, "_STOP_SECONDS", 60)
    worker, client = new_service(), new_service()

    with worker.app.worker():
        wait_for_row(cluster.url, LISTENERS)
        for name in "abc":
            client.give_work(worker, name)

    assert not is_listener_alive()
    wait_until(lambda: not sql(cluster.url, LISTENERS), is_expensive=True)


def test_worker_polls_while_its_listener_is_cut_or_hangs_and_then_listens_again(
    cluster: Cluster, proxy: Proxy, new_service: NewService, listener: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts = []

    def connect_listener_through_proxy() -> Any:
        if threading.current_thread().name != "journal-listener":
            return connect(cluster.url)
        attempts.append(time.monotonic())
        return connect(proxy.url)

    monkeypatch.setattr(listener, "_RECONNECT_SECONDS", 0.2)
    worker, client = new_service(connect=connect_listener_through_proxy), new_service()
    with worker.app.worker():
        (first,) = wait_for_row(cluster.url, LISTENERS)
        with no_spinning(), proxy.refusing():
            client.give_work(worker, "cut")
        wait_for_row(cluster.url, f"{LISTENERS} AND pid <> {first}")

        with no_spinning(), proxy.holding():
            client.give_work(worker, "hung")
            attempts.clear()
            monkeypatch.setattr(listener, "_SILENCE_SECONDS", 0)
            monkeypatch.setattr(listener, "REPLY_SECONDS", 0.1)
            wait_until(lambda: bool(attempts))
            worker.app.close()  # This does not wait for the new connection, which hangs too.
    wait_until(lambda: not is_listener_alive())


def test_lost_listener_is_logged_once_for_each_outage(
    cluster: Cluster,
    proxy: Proxy,
    new_service: NewService,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    attempts = []
    is_listening = threading.Event()
    listener = import_postgres("listener")
    wait_for_notice = listener.wait_for_notice

    def connect_listener_through_proxy() -> Any:
        if threading.current_thread().name != "journal-listener":
            return connect(cluster.url)
        attempts.append(time.monotonic())
        is_listening.clear()
        return connect(proxy.url)

    def note_wait(descriptor: int) -> None:
        is_listening.set()  # The server shows a LISTEN before its reply has passed the proxy.
        wait_for_notice(descriptor)

    monkeypatch.setattr(listener, "_RECONNECT_SECONDS", 0.01)
    monkeypatch.setattr(listener, "wait_for_notice", note_wait)
    with new_service(connect=connect_listener_through_proxy).app.worker():
        wait_until(is_listening.is_set)
        for _ in range(2):
            attempts.clear()
            with proxy.refusing():
                wait_until(lambda: len(attempts) > 3)
            wait_until(is_listening.is_set)

    assert [line.levelname for line in caplog.records if "listener_lost" in line.getMessage()] == ["WARNING"] * 2


def test_worker_behind_pgbouncer_polls_and_does_not_listen(cluster: Cluster, new_service: NewService) -> None:
    with pgbouncer(cluster) as url:
        worker, client = new_service(url), new_service(url)
        with contextlib.closing(worker.app), contextlib.closing(client.app), worker.app.worker(), no_spinning():
            client.give_work(worker, "a")
            wait_until(lambda: not is_listener_alive())
            with connect(url, options="", autocommit=True, prepare_threshold=None) as connection:
                for _ in range(3):  # The server connections take turns.
                    assert connection.execute("SELECT pg_listening_channels()").fetchall() == []


def test_false_notices_neither_stop_a_worker_nor_make_it_spin(
    cluster: Cluster, new_service: NewService, listener: Any
) -> None:
    worker, client = new_service(), new_service()
    channel = listener.channel(client.app.journal.journal_id)
    payloads = ["ej 1 1", f"ej 1 {'9' * 19}", "ej 1 -1", "", "e", "é 1 1", f"e 1 {'9' * 7_000}"]
    stopped = threading.Event()

    def forge() -> None:
        with connect(cluster.url, autocommit=True) as connection:
            while not stopped.wait(0.0005):
                for payload in payloads:
                    connection.execute("SELECT pg_notify(%s, %s)", [channel, payload])

    with worker.app.worker():
        wait_for_row(cluster.url, LISTENERS)
        forger = BackgroundCall(forge)
        try:
            with no_spinning():
                client.give_work(worker, "during")
        finally:
            stopped.set()
        forger.result()
        client.give_work(worker, "after")
    assert len(worker.done) == 4


def test_listener_disconnects_in_a_flood(
    cluster: Cluster, new_service: NewService, listener: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "_RECONNECT_SECONDS", 3600)
    worker, client = new_service(), new_service()
    channel = listener.channel(client.app.journal.journal_id)
    flood = "SELECT count(pg_notify(%s, 'ej 1 ' || n)) FROM generate_series(1, 20000) AS n"

    def has_disconnected() -> bool:
        sql(cluster.url, flood, channel)
        return not sql(cluster.url, "SELECT 1 FROM pg_stat_activity WHERE pid = %s", pid)

    with worker.app.worker():
        (pid,) = wait_for_row(cluster.url, LISTENERS)
        wait_until(has_disconnected, is_expensive=True)
        client.give_work(worker, "a")


# The commit's side


@contextlib.contextmanager
def collecting_notices(cluster: Cluster, j: Journal) -> Iterator[list[str]]:
    """Provide a list that, after the block, has the payloads of the notices that were sent in it."""
    payloads: list[str] = []
    with connect(cluster.url, autocommit=True) as connection:
        connection.add_notify_handler(lambda notice: payloads.append(notice.payload))
        connection.execute(f"LISTEN {import_postgres('listener').channel(j.journal_id)}")
        yield payloads
        connection.execute("SELECT 1")


def test_notice_has_no_user_data_and_is_sent_only_for_new_work(cluster: Cluster, new_service: NewService) -> None:
    service = new_service()
    j = service.app.journal
    with collecting_notices(cluster, j) as payloads:
        event = j.append("show", Booked("ann"), op_id="1")
        j.append("show", Booked("ann"), op_id="1")
        j.step("step", lambda: 1)
        service.remind.submit("bob", id="2")

    owner = j._store.owner
    assert payloads == [f"e {owner} {event.position}", f"j {owner} {j.head()}"]


@contextlib.contextmanager
def missing_standby(cluster: Cluster) -> Iterator[None]:
    """Make durable commits wait for a synchronous standby until the end of the block."""
    sql(cluster.url, "ALTER SYSTEM SET synchronous_standby_names = 'missing'")
    sql(cluster.url, "SELECT pg_reload_conf()")
    try:
        while True:  # The setting takes effect a moment later.
            probe = BackgroundCall(lambda: sql(cluster.url, "SELECT barrier()"))
            wait_until(lambda: probe.is_done or sql(cluster.url, AWAITING_STANDBY), is_expensive=True)  # noqa: B023 - called at once
            if not probe.is_done:
                break
        yield
    finally:
        sql(cluster.url, "ALTER SYSTEM RESET synchronous_standby_names")
        sql(cluster.url, "SELECT pg_reload_conf()")
    probe.result()


@pytest.mark.parametrize("fault", ["none", "frozen-listener", "revoked-pg_notify", "revoked-routine", "locked"])
def test_commit_succeeds_and_awaits_its_flush_without_the_notify_lock(
    cluster: Cluster, open_journal: Open, fault: str
) -> None:
    """With "locked", another application's commit holds that lock while it waits for the standby."""
    sql(cluster.url, "CREATE ROLE shop LOGIN PASSWORD 'secret'; CALL grant_access('shop', 'writer')")
    j = open_journal(cluster.url.replace("postgres@", "shop:secret@"))
    if fault == "revoked-pg_notify":
        sql(cluster.url, "REVOKE EXECUTE ON FUNCTION pg_notify FROM PUBLIC")
    elif fault == "revoked-routine":
        sql(cluster.url, "REVOKE EXECUTE ON FUNCTION send_notice FROM PUBLIC")

    others: list[BackgroundCall[Any]] = []
    with connect(cluster.url, autocommit=True) as frozen, collecting_notices(cluster, j) as payloads:
        if fault == "frozen-listener":
            frozen.execute("LISTEN other")
            frozen.execute("BEGIN")  # The server delivers nothing during a transaction.
            while sql(cluster.url, "SELECT 1 WHERE pg_notification_queue_usage() < 0.01"):
                sql(cluster.url, "SELECT pg_notify('other', n || repeat('x', 7900)) FROM generate_series(1, 2000) AS n")
        with missing_standby(cluster):
            if fault == "locked":
                others.append(BackgroundCall(lambda: sql(cluster.url, "SELECT barrier(), pg_notify('other', '')")))
                wait_for_row(cluster.url, NOTIFY_LOCK)
            append = BackgroundCall(lambda: j.append("s", 1, op_id="1"))
            (pid,) = wait_for_row(cluster.url, f"{AWAITING_STANDBY} AND query ~ 'commit_v'")
            assert (pid,) not in sql(cluster.url, NOTIFY_LOCK)
            assert not append.is_done
        assert (append.result().position, append.result().repeated) == (1, False)
        for other in others:
            other.result()

    assert len(payloads) == (1 if fault == "none" else 0)
    was_resent = "commit_v6" in (cluster.directory / "server.log").read_text()  # The server logs a failed statement.
    assert was_resent == (fault in ("revoked-routine", "locked"))
