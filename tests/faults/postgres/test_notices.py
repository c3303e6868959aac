"""A commit announces its new events to other processes, but doesn't depend on that notice."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from journal import Journal
from tests.faults.postgres.audit import Open
from tests.support.postgres import Cluster, connect, sql, wait_for_row
from tests.support.postgres_modules import import_postgres
from tests.support.threads import BackgroundCall, wait_until

AWAITING_STANDBY = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
NOTIFY_LOCK = "SELECT pid FROM pg_locks WHERE classid = 'pg_database'::regclass AND objid = 0"


@contextlib.contextmanager
def collecting_notices(cluster: Cluster, j: Journal) -> Iterator[list[str]]:
    """Provide a list that, after the block, has the payloads of the notices that were sent in it."""
    payloads: list[str] = []
    with connect(cluster.url, autocommit=True) as connection:
        connection.add_notify_handler(lambda notice: payloads.append(notice.payload))
        connection.execute(f"LISTEN {import_postgres('listener').channel(j.journal_id)}")
        yield payloads
        connection.execute("SELECT 1")


def test_notice_has_no_user_data_and_is_sent_only_for_new_work(cluster: Cluster, open_journal: Open) -> None:
    j = open_journal()
    with collecting_notices(cluster, j) as payloads:
        event = j.append("show", "ann", op_id="1")
        j.append("show", "ann", op_id="1")
        j.step("step", lambda: 1)

    assert payloads == [f"e {j._store.owner} {event.position}"]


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
