"""Upgrading the schema of version 0.7: its owners, roles and dependent objects, and concurrent migrations."""

from collections.abc import Callable
from typing import Any

import pytest

import journal
from journal._runtime.handle import import_postgres
from journal._runtime.locations import migrate
from journal._storage import conversion
from journal.errors import JournalBusyError
from tests.support import postgres
from tests.support.cli import run
from tests.support.migration import OtherVersion, OtherVersionError, write_old_journal
from tests.support.outbox import FORGED_COPY, stored_entry
from tests.support.postgres import Cluster, connect, sql
from tests.support.threads import wait_until

pytestmark = [pytest.mark.postgres, pytest.mark.needs("git history")]

WRITES = {
    "append": "j.append('orders', 'pen', op_id='2')",
    "enqueue": "with connection.transaction(): j.enqueue(connection, 'orders', 'pen', op_id='2')",
    "send": "with connection.transaction(): j.enqueue(connection, 'orders', 'pen', op_id='2', actor='ann')",
}


@pytest.fixture
def old(old_version: OtherVersion, postgres_url: str) -> str:
    return write_old_journal(old_version, postgres_url)


def manage(url: str, action: str, argument: str) -> None:
    [(version,)] = sql(url, "SELECT schema_version FROM header")
    sql(url, f"CALL manage_v{version}('{action}', '{argument}', NULL)")


def open_old_handle(url: str) -> None:
    sql(url, "UPDATE header SET silent_after = '1 hour'; UPDATE heartbeats SET ended_at = now()")
    owner = '{"owner": 7, "host": "far", "pid": 1, "process_start": 0, "process_scope": ""}'
    manage(url, "open", owner)


def test_owner_that_is_alive_prevents_the_migration(old: str, monkeypatch: pytest.MonkeyPatch) -> None:
    module = import_postgres("migration")
    stopped_owners = module._stopped_owners

    def open_after_the_first_check(client: Any) -> Any:
        stopped = stopped_owners(client)
        open_old_handle(old)
        return stopped

    monkeypatch.setattr(module, "_stopped_owners", open_after_the_first_check)
    with pytest.raises(JournalBusyError, match="another process has opened it"):
        migrate(old)
    with pytest.raises(JournalBusyError, match="process 1 on far"):
        migrate(old)

    manage(old, "close", "7")
    assert migrate(old) == 7


def definitions(url: str, server: str) -> list[str]:
    """Return the lines of SQL that define a journal's schema, with its indexes, comments and privileges."""
    [(schema,)] = sql(url, "SELECT current_schema()")
    dump = postgres.run("pg_dump", "--schema-only", "--schema", schema, server)
    return [line for line in dump.replace(schema, "journal").splitlines() if not line.startswith("\\")]


def test_upgraded_schema_equals_a_new_one(old: str, new_postgres_url: Callable[[], str], postgres_server: str) -> None:
    """In particular, it lacks the routines with which a silent process of the old release could write."""
    new = new_postgres_url()
    sql(new, run("store", "migrate", new, "--sql").stdout)
    for url in (old, new):  # Every server has these roles.
        sql(url, "CALL grant_access('pg_monitor', 'writer'); CALL grant_access('pg_read_all_stats', 'reader')")

    migrate(old)

    assert definitions(old, postgres_server) == definitions(new, postgres_server)
    versions = "SELECT schema_version, oldest_client, format_version FROM header"
    assert sql(old, versions) == sql(new, versions) == [(6, 6, 8)]
    assert sql(old, "SELECT to_regproc('commit_v5')") == [(None,)]


def test_script_for_a_new_schema_does_not_change_an_old_one(old: str) -> None:
    with pytest.raises(Exception, match="already exists"):
        sql(old, run("store", "migrate", old, "--sql").stdout)

    assert migrate(old) == 7


@pytest.mark.parametrize("write", WRITES.values(), ids=list(WRITES))
def test_silent_process_cannot_write_during_or_after_the_migration(
    old: str, old_version: OtherVersion, postgres_server: str, monkeypatch: pytest.MonkeyPatch, write: str
) -> None:
    """The first attempt is already inside an old routine when the migration commits. The second reconnects."""
    old_version.run(f"import psycopg; connection = psycopg.connect({postgres_server!r}); j = journal.open(location)")
    old_version.run(write.replace("'2'", "'earlier'"))  # The server caches its plans.
    sql(old, "UPDATE header SET silent_after = '-1 hour'; UPDATE heartbeats SET host = 'far', process_scope = ''")
    before = sql(old, "TABLE log"), sql(old, "TABLE map")
    waiting = "SELECT 1 FROM pg_locks WHERE NOT granted AND relation IN ('header'::regclass, 'writer_lock'::regclass)"
    convert = conversion.convert

    def convert_while_a_write_waits(*arguments: Any) -> Any:
        old_version.start(write)
        wait_until(lambda: sql(old, waiting))
        return convert(*arguments)

    monkeypatch.setattr(conversion, "convert", convert_while_a_write_waits)
    migrate(old)

    with pytest.raises(OtherVersionError):
        old_version.finish()
    with pytest.raises(OtherVersionError, match="does not exist"):
        old_version.run(write)
    assert (sql(old, "TABLE log"), sql(old, "TABLE map")) == before


@pytest.mark.parametrize("actor", ["", "ann"])
def test_enqueuer_keeps_its_entries_but_cannot_add_one_from_an_older_snapshot(
    old: str, old_version: OtherVersion, postgres_server: str, actor: str
) -> None:
    old_version.run(f"import psycopg; connection = psycopg.connect({postgres_server!r})")
    old_version.run("j = journal.open(location, readonly=True)")
    old_version.run(f"j.enqueue(connection, 'orders', 'pen', op_id='2', actor={actor!r})")
    with pytest.raises(JournalBusyError, match="an open transaction"):
        migrate(old)
    old_version.run("connection.commit()")
    old_version.run("connection.execute('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1')")

    migrate(old)

    with pytest.raises(OtherVersionError, match="does not exist"):
        old_version.run(f"j.enqueue(connection, 'orders', 'ink', op_id='3', actor={actor!r})")
    with journal.open(old) as j:
        j.drain()
        assert [event.data for event in j.read()] == ["book", "pen"]


def test_hostile_entries_of_the_old_version_are_admitted_or_refused(old: str, old_version: OtherVersion) -> None:
    def enqueue(**fields: Any) -> None:
        sql(old, "SELECT enqueue_v5(journal_id, %s) FROM header", stored_entry(**fields))

    old_version.run("journal.open(location, validate=lambda *_: None).close()")
    enqueue(op_id="refused", stream="s" * 300, reason="old")
    enqueue(op_id="held", payload=b"1\n")
    enqueue(op_id="held-forgery", stream="on/pay", payload=FORGED_COPY)
    old_version.run("with journal.open(location) as j: j.recover(intents=lambda _: [])")
    enqueue(extra=b"\x91" * 1000 + b"\xc0")
    enqueue(op_id="waiting-forgery", reason="trust me")
    enqueue(op_id="waiting")
    tables = sql(
        old, "SELECT get_byte(key, 0) FROM map WHERE get_byte(key, 0) BETWEEN 15 AND 17 ORDER BY substr(key, 2)"
    )
    assert tables == [(17,), (15,), (15,), (16,), (16,), (16,)]  # refused, held and waiting

    migrate(old)

    assert sql(old, "SELECT reason FROM outbox WHERE reason IS NOT NULL") == [("old",)]
    with journal.open(old, validate=lambda *_: None) as j:
        j.recover(intents=lambda _: [])
        assert [event.op_id for event in j.read("work")] == ["held", "waiting"]
        assert [j.discard_refused(entry.id) for entry in j.outbox()] == [True] * 4
        assert list(j.verify()) == []


def test_silent_worker_is_forgotten_but_its_effect_may_still_be_running(old: str, old_version: OtherVersion) -> None:
    old_version.run("""
import threading
app, started = journal.App(location), threading.Event()
charge = app.effect(name="charge")(lambda order: started.set() or threading.Event().wait())
app.handler(name="ship")(lambda order: charge(order)).submit(1, id="1")
worker = app.worker()
worker.__enter__()
started.wait()
""")
    workers = "SELECT 1 FROM map WHERE get_byte(key, 0) = 7"
    wait_until(lambda: sql(old, workers))
    old_version.process.kill()
    old_version.process.wait()
    sql(old, "UPDATE header SET silent_after = '-1 hour'; UPDATE heartbeats SET host = 'far', process_scope = ''")

    migrate(old)

    assert sql(old, workers) == []
    assert sql(old, "SELECT status FROM owners WHERE status <> 'ended'") == [("silent",)]
    assert sql(old, "SELECT phase FROM effects") == [("intent",)]


def test_migration_that_another_has_overtaken_changes_nothing(old: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def migrate_first(_: object) -> set[int]:
        monkeypatch.undo()
        migrate(old)
        return set()

    monkeypatch.setattr(import_postgres("migration"), "_stopped_owners", migrate_first)
    migrate(old)

    assert list(journal.verify(old)) == []


def test_migration_does_not_hide_a_restore(old: str) -> None:
    sql(old, "UPDATE header SET object_ids = 'those of the original'")

    migrate(old)

    with journal.open(old) as j:
        assert j.restored() is not None


@pytest.mark.parametrize("migrator", ["owner", "postgres"])
def test_roles_and_views_keep_working(
    new_cluster: Callable[..., Cluster], old_version: OtherVersion, migrator: str
) -> None:
    admin, roles = new_cluster().url, ("owner", "writer", "enqueuer", "sender", "reader")
    owner, writer, enqueuer, sender, reader = (admin.replace("postgres@", f"{role}:secret@") for role in roles)
    sql(admin, "".join(f"CREATE ROLE {role} LOGIN PASSWORD 'secret';" for role in roles))
    sql(admin, "GRANT CREATE ON DATABASE postgres TO owner")
    write_old_journal(old_version, owner)
    for role in roles[1:]:
        sql(owner, f"CALL grant_access('{role}', '{role}')")
    sql(admin, "CREATE VIEW public.report AS SELECT count(*) FROM operations")
    report = sql(admin, "TABLE public.report")

    with pytest.raises(PermissionError, match="owns the schema"):
        migrate(writer)
    migrate(owner if migrator == "owner" else admin)

    assert sql(admin, "TABLE public.report") == sql(reader, "SELECT count(*) FROM operations") == report
    with journal.open(reader, readonly=True) as j:
        for url, actor in ((enqueuer, ""), (sender, ""), (sender, "ann")):
            with connect(url) as connection:
                j.enqueue(connection, "s", 1, op_id=url + actor, actor=actor)
        for url, actor in ((enqueuer, "ann"), (reader, ""), (reader, "ann")):
            with connect(url) as connection, pytest.raises(Exception, match="permission denied for function"):
                j.enqueue(connection, "s", 3, op_id="3", actor=actor)
    with journal.open(writer) as j:
        with connect(writer) as connection:
            j.enqueue(connection, "s", 2, op_id="2", actor="ann")
        assert j.drain() == 4
    with pytest.raises(PermissionError):
        journal.open(reader)
    query = "SELECT DISTINCT proowner::regrole::text FROM pg_proc WHERE pronamespace = 'journal'::regnamespace"
    assert sql(admin, query) == [("owner",)]
