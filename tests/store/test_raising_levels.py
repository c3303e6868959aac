"""An old journal is upgraded before this release writes to it, and only while it has no other writer."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb.headroom import Headroom
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.records import LEVEL
from journal._base.format.tables import MIRROR_KEY
from journal._engine.runtime.paths import is_postgres_url
from journal._ops.locations import init, migrate, move
from journal.errors import CorruptRecordError, JournalBusyError, JournalFullError, UnsupportedFormatError
from tests.support.cli import run
from tests.support.interpreter import Interpreter, InterpreterError
from tests.support.postgres import sql
from tests.support.postgres_modules import import_postgres

BECOME_EARLIER_RELEASE = """
from journal._backends.lmdb import format, owners, store
from journal._backends.lmdb.mirror import control

for module in format, owners, store, control:
    module.LEVEL = 4

if location.startswith("postgresql:"):
    from journal._backends.postgres import owners, schema

    owners.LEVEL = schema.LEVEL = 4
"""

STOP = "Stop that process and every other one that writes to it"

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


@pytest.mark.parametrize("is_killed", [False, True])
def test_migration_is_refused_until_the_earlier_release_has_ended(
    location: str, old: Interpreter, is_killed: bool
) -> None:
    old.run("j = journal.open(location, create=True)")

    for number in 2, 3:  # At first, the old process hasn't written anything.
        with pytest.raises(JournalBusyError, match=STOP):
            migrate(location)
        old.run(f"j.append('orders', 'pen', op_id='{number}')")
    assert level_of(location) < LEVEL

    if is_killed:
        old.close()
    else:
        old.run("j.close()")
    assert "was upgraded" in run("store", "migrate", location).output

    assert level_of(location) == LEVEL


def test_local_journal_is_upgraded_by_a_writer_once_the_earlier_release_has_ended(
    tmp_path: Path, old: Interpreter
) -> None:
    path = create_with(old, str(tmp_path / "shop"))
    old.run("j = journal.open(location)")

    with pytest.raises(JournalBusyError, match=STOP):
        open_and_close(path)
    old.run("j.append('orders', 'pen', op_id='2'); j.close()")
    open_and_close(path)

    assert level_of(path) == LEVEL


def test_two_processes_that_open_an_old_local_journal_together_both_succeed(
    tmp_path: Path, old: Interpreter, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = create_with(old, str(tmp_path / "shop"))
    raise_level = LmdbStore.raise_level

    with contextlib.closing(Interpreter()) as other:

        def be_overtaken(store: LmdbStore) -> None:
            other.run(f"j = journal.open({path!r})")
            raise_level(store)

        monkeypatch.setattr(LmdbStore, "raise_level", be_overtaken)
        with journal.open(path) as j:
            other.run("j.append('orders', 'pen', op_id='2')")
            assert j.append("orders", "ink", op_id="3").sequence == 3


def test_earlier_release_is_kept_out_by_a_migration_but_not_by_a_reader(
    location: str, old: Interpreter, tmp_path: Path
) -> None:
    with journal.open(location, readonly=True) as j:
        j.store.backup(tmp_path / "backup")
    old.run("journal.open(location, create=True).close()")

    migrate(location)

    with pytest.raises(InterpreterError, match=f"UnsupportedFormatError.*level {LEVEL}"):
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


def test_earlier_release_that_opens_during_the_migration_makes_it_fail(
    postgres_url: str, old: Interpreter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_owners_too_early(*_: object) -> list[object]:
        old.run("j = journal.open(location, create=True)")
        return []

    create_with(old, postgres_url)
    monkeypatch.setattr(import_postgres("owners"), "read_owners", list_owners_too_early)

    with pytest.raises(JournalBusyError, match="has just started"):
        migrate(postgres_url)

    assert level_of(postgres_url) < LEVEL


def test_earlier_release_that_died_on_another_host_must_be_retired(postgres_url: str, old: Interpreter) -> None:
    create_with(old, postgres_url)
    sql(postgres_url, "INSERT INTO heartbeats VALUES (7, 'old-pod', 1, 0, ''); UPDATE header SET silent_after = '0'")
    with pytest.raises(JournalBusyError, match="journal store owners retire URL 0000000000000007"):
        migrate(postgres_url)

    assert run("store", "owners", "retire", postgres_url, "0000000000000007").exit_code == 0
    migrate(postgres_url)

    assert level_of(postgres_url) == LEVEL


def test_handle_stops_writing_if_a_failover_has_lost_the_migration(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        j.append("orders", "book", op_id="1")
        sql(postgres_url, "UPDATE header SET level = 2, timeline = 'another'")

        with pytest.raises(UnsupportedFormatError, match="journal store migrate"):
            j.append("orders", "pen", op_id="2")

    migrate(postgres_url)
    with journal.open(postgres_url) as j:
        assert j.sequence("orders") == 1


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
        with pytest.raises(JournalBusyError, match=STOP):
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

    assert STOP in run("store", "start-mirror", path, mirror).output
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
