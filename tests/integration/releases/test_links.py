"""An upgrade fills the table that leads from an event to its effects.

`verify` derives the table's rows from the log with `link_keys`, so it also shows that PostgreSQL's script agrees.
"""

import contextlib
from functools import partial

import pytest

import journal
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.records import LEVEL, LINKS_LEVEL
from journal._base.format.tables import ACCEPTED_LINKS, UNFINISHED_LINKS
from journal._base.storage import scan_all
from journal._ops.locations import migrate, move
from journal.errors import JournalUnavailableError
from tests.support import cli, postgres
from tests.support.forced_mirror import differing_keys
from tests.support.interpreter import Interpreter
from tests.support.postgres_modules import import_postgres
from tests.support.releases import FIRST_STABLE, STORES, Fixture

RELEASE = "v1.0.0-unindexed"
NO_LINKS = (LINKS_LEVEL - 1, 0, 0)
ALL_LINKS = (LEVEL, 7, 9)
"""The level, and the numbers of accepted and unfinished effects. Accepted direct calls and cleared keys have no row."""

EACH_STORE = [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES]
from_each_store = pytest.mark.parametrize("source", EACH_STORE)
to_each_store = pytest.mark.parametrize("target", EACH_STORE)
needs_mirrors = pytest.mark.not_on("win32", reason="there are no mirrors")


@pytest.fixture
def new_location(tmp_path, request):
    def new(store, name):
        return str(tmp_path / name) if store == "lmdb" else request.getfixturevalue("new_postgres_url")()

    return new


@pytest.fixture
def old(source, new_location, tmp_path):
    location = new_location(source, "old")
    Fixture(RELEASE, "orders", source).load(location, tmp_path, migrate=False)
    return location


@pytest.fixture
def mirrored(tmp_path):
    """Provide an old journal with a running mirror, which only a lossless restore attaches without an upgrade."""
    Fixture(RELEASE, "mirror", "lmdb").unpack_mirror(tmp_path / "mirror")
    journal.restore(tmp_path / "mirror", tmp_path / "old", lossless=True)
    assert verified_links(str(tmp_path / "old")) == NO_LINKS
    return str(tmp_path / "old")


def verified_links(location):
    with journal.open(location, readonly=True) as j:
        assert list(j.store.verify()) == []
        is_local = isinstance(j._store, LmdbStore)
        level = j._store.header.level if is_local else postgres.sql(location, "SELECT level FROM header")[0][0]
        return level, *(len(list(scan_all(j._store, table))) for table in (ACCEPTED_LINKS, UNFINISHED_LINKS))


def assert_mirror_equals_journal(location):
    with contextlib.closing(LmdbStore(location, readonly=True)) as store:
        assert store.has_mirror()
        assert store._read(differing_keys) == []


@from_each_store
def test_migration_links_every_effect(old):
    migrate(old)

    assert verified_links(old) == ALL_LINKS


@from_each_store
def test_reports_and_backups_work_before_the_upgrade(old, tmp_path):
    status = cli.run("status", old)

    assert "pending upgrade" in status.stdout
    assert "mail-refused" in status.stdout
    for command in (
        ["show", old, '["charge","done"]'],
        ["effects", old],
        ["store", "verify", old],
        ["store", "backup", old, tmp_path / "backup"],
    ):
        result = cli.run(*command)
        assert result.exit_code == 0, (command, result.output)
    assert verified_links(old) == verified_links(str(tmp_path / "backup")) == NO_LINKS


@from_each_store
def test_audit_works_before_the_upgrade(source, new_location, tmp_path):
    fixture, location = Fixture(FIRST_STABLE, "backed_up", source), new_location(source, "old")
    fixture.load(location, tmp_path, migrate=False)
    (tmp_path / "json.log").write_bytes(fixture.read("json.log"))

    assert cli.run("audit", "logs", location, tmp_path / "json.log", "--complete").exit_code == 0


@from_each_store
@to_each_store
def test_backup_from_before_the_upgrade_gets_links_in_either_store(source, target, new_location, tmp_path):
    Fixture(RELEASE, "backup", source).unpack(tmp_path / "backup")
    restored = new_location(target, "restored")

    journal.restore(tmp_path / "backup", restored)
    journal.open(restored).close()

    assert verified_links(restored) == ALL_LINKS


@from_each_store
@to_each_store
def test_move_gives_an_old_journal_its_links(old, target, new_location):
    moved = new_location(target, "moved")

    move(old, moved)

    assert verified_links(moved) == ALL_LINKS


@pytest.mark.postgres
@pytest.mark.parametrize("source", ["postgres"])
def test_migration_of_a_moved_journal_names_its_new_location(old, new_location):
    move(old, new_location("lmdb", "moved"))

    with pytest.raises(JournalUnavailableError, match=r"it was moved to .*moved"):
        migrate(old)


@pytest.mark.postgres
@pytest.mark.parametrize("source", ["postgres"])
def test_move_survives_a_migration_of_its_source_during_the_first_copy(old, new_location):
    @contextlib.contextmanager
    def progress(step, _):
        yield lambda _: None
        if step == "verifying the source":
            migrate(old)

    moved = new_location("postgres", "moved")

    move(old, moved, progress)

    assert verified_links(moved) == ALL_LINKS


@pytest.mark.postgres
@pytest.mark.parametrize("source", ["postgres"])
@pytest.mark.parametrize("action", ["verify", "backup", "restore"])
def test_snapshot_keeps_its_level_if_a_migration_follows_it(old, action, tmp_path, monkeypatch):
    reader = import_postgres("snapshot").TransactionReader
    start = reader.__init__

    def start_and_migrate(*arguments):
        start(*arguments)
        migrate(old)

    with journal.open(old, readonly=True) as j, monkeypatch.context() as patch:
        patch.setattr(reader, "__init__", start_and_migrate)
        if action == "verify":
            assert list(j.store.verify()) == []
        else:
            copy = j.store.backup if action == "backup" else partial(journal.restore, old)
            copy(tmp_path / "copy")
            assert verified_links(str(tmp_path / "copy")) == NO_LINKS


@needs_mirrors
def test_links_reach_the_mirror(mirrored):
    journal.open(mirrored).close()

    assert verified_links(mirrored) == ALL_LINKS
    assert_mirror_equals_journal(mirrored)


@needs_mirrors
@pytest.mark.parametrize("source", ["lmdb"])
def test_new_mirror_of_an_old_journal_has_links(old, tmp_path):
    (tmp_path / "mirror").mkdir()

    assert cli.run("store", "start-mirror", old, tmp_path / "mirror").exit_code == 0

    assert verified_links(old) == ALL_LINKS
    assert_mirror_equals_journal(old)


@needs_mirrors
@pytest.mark.parametrize("step", ["Snapshot.put_rows", "MirrorFiles.write_frame", "MirrorFiles.write_header"])
def test_local_upgrade_that_is_killed_changes_nothing_until_the_next_writer_opens(mirrored, step):
    with contextlib.closing(Interpreter()) as process, pytest.raises(ValueError, match="Expecting value"):  # no reply
        process.run(f"""
import os, signal
from journal._backends.lmdb.mirror.writer import MirrorFiles, Snapshot
step = {step}
{step} = lambda *arguments: (step(*arguments), os.kill(os.getpid(), signal.SIGKILL))
journal.open({mirrored!r})
""")
    assert verified_links(mirrored) == NO_LINKS

    journal.open(mirrored).close()

    assert verified_links(mirrored) == ALL_LINKS
    assert_mirror_equals_journal(mirrored)


@pytest.mark.postgres
@pytest.mark.parametrize("source", ["postgres"])
def test_migration_that_loses_its_connection_changes_nothing(old):
    script = cli.run("store", "migrate", old, "--sql").stdout
    with contextlib.closing(postgres.connect(old, autocommit=True)) as connection:
        connection.execute(script.rstrip().removesuffix("COMMIT;"))
    assert verified_links(old) == NO_LINKS

    postgres.sql(old, script)

    assert verified_links(old) == ALL_LINKS


@from_each_store
@pytest.mark.parametrize("stream", ["mail-refused", "long-mail-refused"])
def test_key_that_is_renamed_with_the_upgrade_stops_its_event(old, stream):
    def intents(event):
        charge = ("payment" if event.stream == stream else "charge", event.data)
        keys = charge, event.effect_key("mail", event.data)
        return [journal.Intent(key, partial(sent.append, key), idempotent="forever") for key in keys]

    sent = []
    migrate(old)

    with journal.open(old) as j:
        (event,) = j.read(stream)
        left = j.recover("orders", intents=intents, keep_going=True, max_sleep=0).left

    assert [key for key in sent if event.data in key] == []
    assert [(each.state, each.key) for each in left if each.stream == stream] == [("orphaned", ("charge", event.data))]
