"""Settings and states of a real server that must neither lose a commit nor fail a healthy one."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
import sqlalchemy as sa

import journal
from journal._backends.postgres.snapshot import TransactionReader
from journal.contrib import sql as contrib_sql
from journal.contrib.vault import ShreddedError, Vault
from tests.faults.postgres.crashes import crash_afterwards
from tests.support import cli
from tests.support.postgres import Cluster, connect, run, sql, wait_for_row
from tests.support.programs import recent_postgres
from tests.support.threads import BackgroundCall
from tests.support.vaults import NEW_KEY, OLD_KEY

NewCluster = Callable[..., Cluster]
PAY = "INSERT INTO payments VALUES (1)"


@pytest.fixture
def hasty(new_cluster: NewCluster) -> Cluster:
    """Return a server whose commits don't wait for the disk, with the table `payments`."""
    cluster = new_cluster(autovacuum="off", bgwriter_lru_maxpages=0, synchronous_commit="off")
    with psycopg.connect(cluster.url) as db:
        db.execute("CREATE TABLE payments (cents integer)")
    return cluster


def count_payments(cluster: Cluster) -> int:
    return len(sql(cluster.url, "SELECT * FROM public.payments"))


def test_ordinary_commit_is_lost_in_a_crash(hasty: Cluster) -> None:
    """This is the control for the tests below."""
    with crash_afterwards(hasty), psycopg.connect(hasty.url) as db:
        db.execute(PAY)

    assert count_payments(hasty) == 0


def test_change_of_once_survives_a_crash_and_leaves_the_setting_alone(hasty: Cluster) -> None:
    with psycopg.connect(hasty.url) as db:
        contrib_sql.install(db)

    with crash_afterwards(hasty), journal.open(":memory:") as j, psycopg.connect(hasty.url) as db:
        j.run_effect("pay", lambda: contrib_sql.once(db, lambda: db.execute(PAY).rowcount), idempotent="forever")
        assert db.execute("SHOW synchronous_commit").fetchall() == [("off",)]

    assert count_payments(hasty) == 1


def test_change_of_once_async_survives_a_crash(hasty: Cluster) -> None:
    async def main() -> None:
        async with journal.open_async(":memory:") as j, await psycopg.AsyncConnection.connect(hasty.url) as db:

            async def pay() -> None:
                await db.execute(PAY)

            async def pay_once() -> None:
                await contrib_sql.once_async(db, pay)

            await contrib_sql.install_async(db)
            await j.run_effect("pay", pay_once, idempotent="forever")

    with crash_afterwards(hasty):
        asyncio.run(main())

    assert count_payments(hasty) == 1


def test_table_of_once_survives_a_crash(hasty: Cluster) -> None:
    with crash_afterwards(hasty), psycopg.connect(hasty.url) as db:
        contrib_sql.install(db)

    assert sql(hasty.url, "SELECT * FROM public.journal_once") == []


def test_rows_of_a_read_model_survive_a_crash(hasty: Cluster) -> None:
    def apply(db: Any, _: journal.Committed) -> None:
        db.execute(PAY)

    model = contrib_sql.ReadModel("payments", lambda: psycopg.connect(hasty.url), apply, reset=["DELETE FROM payments"])

    with crash_afterwards(hasty), journal.open(":memory:") as j:
        event = j.append("s", 1, op_id="1")
        with model.running(j):
            j.wait_for_cursor("payments", event.position)

    assert count_payments(hasty) == 1


@pytest.mark.parametrize("isolation_level", ["READ COMMITTED", "AUTOCOMMIT"])
def test_each_change_of_the_vault_survives_a_crash(hasty: Cluster, isolation_level: str) -> None:
    url = hasty.url.replace("postgresql:", "postgresql+psycopg:")
    engine = sa.create_engine(url, poolclass=sa.NullPool, isolation_level=isolation_level)
    old, both, new = (Vault(engine, keys) for keys in ([OLD_KEY], [NEW_KEY, OLD_KEY], [NEW_KEY]))

    with crash_afterwards(hasty):
        old.install()
    with crash_afterwards(hasty):
        old.create("ann")
        sealed = old.seal("ann", "Elm Street")
    with crash_afterwards(hasty):
        both.rotate()
    assert new.reveal(sealed) == "Elm Street"

    with crash_afterwards(hasty):
        new.shred("ann")
    with pytest.raises(ShreddedError):
        new.reveal(sealed)


def test_writes_succeed_while_the_server_warns_of_wraparound(new_cluster: NewCluster) -> None:
    cluster = new_cluster(wal_level="logical")
    journal.open(cluster.url, create=True).close()
    sql(cluster.url, "SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')")  # It defeats autovacuum.
    cluster.stop("fast")
    run("pg_resetwal", "--next-transaction-id", 2**31 - 28 * 2**20, cluster.directory)
    cluster.start()

    with journal.open(cluster.url, wait_timeout=0) as j:
        assert not j.append("s", 1, op_id="1").repeated
        assert j.run_effect("pay", lambda: "paid", idempotent="forever") == "paid"

    warnings: list[str] = []
    with connect(cluster.url) as db:
        db.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        db.execute("SELECT pg_current_xact_id()")
    assert "must be vacuumed within" in warnings[0]


@pytest.fixture
def recent(new_cluster: NewCluster) -> Cluster:
    """Return a server that ends each transaction after a second, with a journal that has one event."""
    cluster = new_cluster(installation=recent_postgres())
    with journal.open(cluster.url, create=True) as j:
        j.append("s", 1, op_id="1")
    sql(cluster.url, "ALTER ROLE postgres SET transaction_timeout = '1s'")
    return cluster


def outlast_the_timeout(cluster: Cluster) -> None:
    with pytest.raises(psycopg.Error, match="transaction timeout"):
        sql(cluster.url, "SELECT pg_sleep(60)")


@contextlib.contextmanager
def blocking_a_call(cluster: Cluster, lock: str) -> Iterator[None]:
    """Hold a lock until a call that the block starts has waited for longer than a transaction may take."""
    with connect(cluster.url, options="-c transaction_timeout=0") as db:
        db.execute(lock)
        yield
        wait_for_row(cluster.url, "SELECT 1 FROM pg_locks WHERE NOT granted")
        outlast_the_timeout(cluster)


@pytest.mark.needs("recent postgres")
def test_backup_outlasts_transaction_timeout(recent: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fetch = TransactionReader.fetch

    def fetch_slowly_once(*arguments: Any) -> Any:
        monkeypatch.setattr(TransactionReader, "fetch", fetch)
        outlast_the_timeout(recent)
        return fetch(*arguments)

    with journal.open(recent.url) as j:
        monkeypatch.setattr(TransactionReader, "fetch", fetch_slowly_once)
        j.store.backup(tmp_path / "backup")

    assert TransactionReader.fetch is fetch
    with journal.open(tmp_path / "backup", readonly=True) as copy:
        assert [event.data for event in copy.read("s")] == [1]


@pytest.mark.needs("recent postgres")
def test_script_of_a_migration_outlasts_transaction_timeout(recent: Cluster) -> None:
    script = cli.run("store", "migrate", "--sql", recent.url).stdout

    sql(
        recent.url,
        script.rstrip().removesuffix("COMMIT;") + "SELECT pg_sleep(1.5); CREATE TABLE public.done (); COMMIT",
    )

    assert sql(recent.url, "SELECT * FROM public.done") == []


@pytest.mark.needs("recent postgres")
def test_write_is_retried_after_transaction_timeout(recent: Cluster) -> None:
    with journal.open(recent.url) as j:
        with blocking_a_call(recent, "LOCK journal.writer_lock"):
            call = BackgroundCall(lambda: j.append("s", 2, op_id="2"))

        assert call.result().sequence == 2


def test_journal_moves_between_two_services(
    new_cluster: NewCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = new_cluster()
    sql(cluster.url, "CREATE DATABASE other")
    server = f"host=127.0.0.1\nport={cluster.port}\nuser=postgres\n"
    (tmp_path / "services").write_text(f"[old]\n{server}dbname=postgres\n[new]\n{server}dbname=other\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    old, new = "postgresql://?service=old", "postgresql://?service=new"
    with journal.open(old, create=True) as j:
        j.append("s", 1, op_id="1")

    cli.run("store", "move", old, new)

    with journal.open(new) as j:
        assert [event.data for event in j.read("s")] == [1]


def test_journal_moves_between_the_default_databases_of_two_users(new_cluster: NewCluster) -> None:
    cluster = new_cluster()
    sql(cluster.url, "CREATE ROLE ann SUPERUSER LOGIN PASSWORD 'secret'")
    sql(cluster.url, "CREATE DATABASE ann")
    old, new = (f"postgresql://{user}@127.0.0.1:{cluster.port}" for user in ("postgres", "ann:secret"))
    with journal.open(old, create=True) as j:
        j.append("s", 1, op_id="1")

    cli.run("store", "move", old, new)

    with journal.open(new) as j:
        assert [event.data for event in j.read("s")] == [1]
