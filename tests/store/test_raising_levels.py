"""This release raises a journal's level before it writes, which keeps earlier releases out."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb.headroom import Headroom
from journal._backends.lmdb.store import LmdbStore
from journal._format.records import LEVEL
from journal._runtime.locations import init, migrate, move
from journal._runtime.paths import import_postgres, is_postgres_url
from journal._storage import MIRROR_KEY
from journal.errors import CorruptRecordError, JournalBusyError, JournalFullError
from tests.support.cli import run
from tests.support.interpreter import Interpreter, InterpreterError
from tests.support.postgres import Cluster, sql, with_schema
from tests.support.releases import RC7, Fixture

BECOME_EARLIER_RELEASE = """
from journal._backends.lmdb import format, levels, owners, store
from journal._backends.lmdb.mirror import control

for module in format, levels, owners, store, control:
    module.LEVEL = 2
owners._FIRST_ID = 0

if location.startswith("postgresql:"):
    from journal._backends.postgres import levels, owners, schema

    owners.LEVEL = schema.LEVEL = 2
    levels.raise_level = lambda *_: None
"""

pytestmark = pytest.mark.slow

needs_mirrors = pytest.mark.not_on("win32", reason="there are no mirrors")


@pytest.fixture
def old() -> Iterator[Interpreter]:
    """Provide a process for the earlier release."""
    with contextlib.closing(Interpreter()) as process:
        yield process


@pytest.fixture
def location(new_journal_location: Callable[[], str], old: Interpreter) -> str:
    return create_with(old, new_journal_location())


def create_with(old: Interpreter, location: str, mirror: str | None = None) -> str:
    """Let a process act as an earlier release, and create a journal with one event."""
    old.run(f"location = {location!r}{BECOME_EARLIER_RELEASE}")
    old.run(f"with journal.open(location, mirror={mirror!r}, create=True) as j: j.append('orders', 'book', op_id='1')")
    return location


def level_of(location: str | Path) -> int:
    if is_postgres_url(location):
        return int(sql(str(location), "SELECT level FROM header")[0][0])
    with contextlib.closing(LmdbStore(str(location), readonly=True)) as store:
        return store.header.level


def open_and_close(location: str) -> None:
    journal.open(location, create=True).close()


in_both_ways = pytest.mark.parametrize("upgrade", [open_and_close, migrate])


@pytest.mark.parametrize("create", [open_and_close, init])
def test_new_journal_has_the_level(new_journal_location: Callable[[], str], create: Callable[[str], None]) -> None:
    location = new_journal_location()

    create(location)

    assert level_of(location) == LEVEL


@in_both_ways
@pytest.mark.parametrize("is_killed", [False, True])
def test_level_stays_until_the_earlier_release_has_ended(
    location: str, old: Interpreter, upgrade: Callable[[str], object], is_killed: bool
) -> None:
    old.run("j = journal.open(location, create=True)")

    for number in 2, 3:  # At first, the old process hasn't written anything.
        with pytest.raises(JournalBusyError, match="Stop every process of that release"):
            upgrade(location)
        old.run(f"j.append('orders', 'pen', op_id='{number}')")
    assert level_of(location) < LEVEL

    if is_killed:
        old.close()
    else:
        old.run("j.close()")
    upgrade(location)

    assert level_of(location) == LEVEL


def test_earlier_release_is_kept_out_by_a_writer_but_not_by_a_reader(
    location: str, old: Interpreter, tmp_path: Path
) -> None:
    with journal.open(location, readonly=True) as j:
        j.store.backup(tmp_path / "backup")
    old.run("journal.open(location, create=True).close()")

    open_and_close(location)

    with pytest.raises(InterpreterError, match=r"UnsupportedFormatError.*level 3"):
        old.run("journal.open(location)")


def test_restored_and_moved_copies_have_the_level(
    location: str, old: Interpreter, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    restored, moved = new_journal_location(), new_journal_location()
    old.run(f"with journal.open(location, create=True) as j: j.store.backup({str(tmp_path / 'backup')!r})")

    journal.restore(tmp_path / "backup", restored)
    open_and_close(restored)
    move(location, moved)

    assert level_of(restored) == level_of(moved) == LEVEL


def test_earlier_release_that_opens_during_the_raise_undoes_it(
    postgres_url: str, old: Interpreter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_owners_too_early(*_: object) -> list[object]:
        old.run("j = journal.open(location, create=True)")
        return []

    create_with(old, postgres_url)
    monkeypatch.setattr(import_postgres("owners"), "read_owners", list_owners_too_early)

    with pytest.raises(JournalBusyError, match="has just opened it"):
        journal.open(postgres_url)

    assert level_of(postgres_url) < LEVEL


def test_earlier_release_that_died_on_another_host_must_be_retired(postgres_url: str, old: Interpreter) -> None:
    create_with(old, postgres_url)
    sql(postgres_url, "INSERT INTO heartbeats VALUES (7, 'old-pod', 1, 0, ''); UPDATE header SET silent_after = '0'")
    with pytest.raises(JournalBusyError, match="journal store owners retire URL 0000000000000007"):
        journal.open(postgres_url)

    assert run("store", "owners", "retire", postgres_url, "0000000000000007").exit_code == 0
    open_and_close(postgres_url)

    assert level_of(postgres_url) == LEVEL


def test_raise_that_a_failover_has_lost_is_repeated_before_the_next_write(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        j.append("orders", "book", op_id="1")
        sql(postgres_url, "INSERT INTO heartbeats VALUES (7, 'old-pod', 1, 0, '')")
        sql(postgres_url, "UPDATE header SET level = 2, timeline = 'another'")

        with pytest.raises(JournalBusyError, match="Stop every process of that release"):
            j.append("orders", "pen", op_id="2")
        assert j.sequence("orders") == 1

        sql(postgres_url, "UPDATE heartbeats SET ended_at = now() WHERE owner = 7")
        j.append("orders", "pen", op_id="2")

    assert level_of(postgres_url) == LEVEL


@pytest.mark.postgres
def test_role_that_does_not_own_the_schema_upgrades_a_journal_of_rc7_without_a_migration(
    new_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    owner = with_schema(new_cluster().url, "journal")
    Fixture(RC7, "defaults", "postgres").load(owner, tmp_path)
    sql(owner, "CREATE ROLE service LOGIN PASSWORD 'secret'; CALL grant_access('service', 'writer')")

    open_and_close(owner.replace("postgres@", "service:secret@"))

    assert level_of(owner) == LEVEL


@pytest.mark.postgres
def test_role_that_does_not_own_the_schema_needs_the_routines_of_rc7(
    new_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    owner = with_schema(new_cluster().url, "journal")
    service = owner.replace("postgres@", "service:secret@")
    Fixture(RC7, "defaults", "postgres").load(owner, tmp_path)
    sql(owner, "CREATE ROLE service LOGIN PASSWORD 'secret'; CALL grant_access('service', 'writer')")
    sql(owner, "UPDATE header SET schema_version = 7")  # Those routines couldn't raise the level.

    with pytest.raises(PermissionError, match="journal store migrate"):
        journal.open(service)

    sql(owner, run("store", "migrate", owner, "--sql").stdout)  # The script replaces only the routines.
    open_and_close(service)

    assert level_of(owner) == LEVEL


def test_journal_without_any_space_opens_and_its_first_write_raises_the_level(
    tmp_path: Path, old: Interpreter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def find_no_space(*_: Any) -> None:
        raise JournalFullError(path, "the disk has no space")

    path = create_with(old, str(tmp_path / "shop"))
    monkeypatch.setattr(Headroom, "admit", find_no_space)
    with journal.open(path, create=True) as j:
        assert j.sequence("orders") == 1
        monkeypatch.undo()
        old.run("j = journal.open(location, create=True)")
        with pytest.raises(JournalBusyError, match="Stop every process of that release"):
            j.append("orders", "pen", op_id="2")

        old.run("j.close()")
        j.append("orders", "pen", op_id="2")

    assert level_of(path) == LEVEL


@needs_mirrors
@in_both_ways
def test_level_reaches_the_mirror_and_survives_its_removal(
    tmp_path: Path, old: Interpreter, upgrade: Callable[[str], object]
) -> None:
    mirror = tmp_path / "mirror"
    mirror.mkdir()
    path = create_with(old, str(tmp_path / "shop"), str(mirror))

    upgrade(path)
    with journal.open(path, create=True) as j:
        j.append("orders", "pen", op_id="2")
    journal.restore(mirror, tmp_path / "restored")
    assert run("store", "stop-mirror", path, "--forget").exit_code == 0

    for location in path, tmp_path / "restored":
        assert level_of(location) == LEVEL
        with journal.open(location, create=True) as j:
            assert j.sequence("orders") == 2


@needs_mirrors
def test_mirror_is_not_started_while_an_earlier_release_has_the_journal_open(tmp_path: Path, old: Interpreter) -> None:
    mirror = tmp_path / "mirror"
    mirror.mkdir()
    path = create_with(old, str(tmp_path / "shop"))
    old.run("j = journal.open(location, create=True)")

    assert "Stop every process of that release" in run("store", "start-mirror", path, mirror).output
    assert list(mirror.iterdir()) == []

    old.run("j.close()")
    assert run("store", "start-mirror", path, mirror).exit_code == 0
    assert level_of(path) == LEVEL


@needs_mirrors
@pytest.mark.parametrize("is_upgraded", [False, True])
def test_corrupt_key_does_not_turn_the_mirror_off(tmp_path: Path, old: Interpreter, is_upgraded: bool) -> None:
    mirror = tmp_path / "mirror"
    mirror.mkdir()
    path = create_with(old, str(tmp_path / "shop"), str(mirror))
    if is_upgraded:
        open_and_close(path)
    data = tmp_path / "shop" / "data.mdb"
    data.write_bytes(data.read_bytes().replace(MIRROR_KEY, MIRROR_KEY[:-1] + b"s"))

    with pytest.raises(CorruptRecordError):
        journal.open(path)
