"""A write can raise the journal's level, which nothing lowers again."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb.store import LmdbStore
from journal._format.records import TIMERS_LEVEL
from journal._runtime.handle import import_postgres, is_postgres_url
from journal._runtime.locations import move
from journal._store import MIRROR_KEY
from journal.admin import Admin
from journal.errors import CorruptRecordError, JournalBusyError
from tests.support.cli import json_logger, run
from tests.support.interpreter import Interpreter
from tests.support.levels import ROW_KEY, write_at_level
from tests.support.postgres import sql
from tests.support.trips import COMPENSATED, Agency

pytestmark = pytest.mark.slow


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    with journal.open(location) as j:
        j.append("orders", "book", op_id="1")
    return location


@pytest.fixture
def other() -> Iterator[Interpreter]:
    with contextlib.closing(Interpreter()) as other:
        yield other


def level_of(location: str | Path) -> int:
    if is_postgres_url(location):
        return int(sql(str(location), "SELECT level FROM header")[0][0])
    with contextlib.closing(LmdbStore(str(location), readonly=True)) as store:
        return store.header.level


def open_as_earlier_release(process: Interpreter, location: str) -> None:
    store = "postgres" if is_postgres_url(location) else "lmdb"
    process.run(f"import journal; from journal._backends.{store} import owners; owners.LEVEL = 1")
    process.run(f"j = journal.open({location!r}); j.append('orders', 'pen', op_id='2')")


@pytest.mark.parametrize("is_killed", [False, True])
def test_level_stays_until_the_earlier_release_has_ended(location: str, other: Interpreter, is_killed: bool) -> None:
    open_as_earlier_release(other, location)

    with journal.open(location) as j:
        with pytest.raises(JournalBusyError, match="Upgrade or stop that process"):
            write_at_level(j)
        assert j._store.get([ROW_KEY]) == [None]
    assert level_of(location) == 0

    if is_killed:
        other.close()
    else:
        other.run("j.close()")
    with journal.open(location) as j:
        write_at_level(j)
    assert level_of(location) == TIMERS_LEVEL


def test_earlier_release_that_opens_during_the_raise_undoes_it(
    postgres_url: str, other: Interpreter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_owners_too_early(*_: object) -> list[object]:
        open_as_earlier_release(other, postgres_url)
        return []

    with journal.open(postgres_url) as j:
        monkeypatch.setattr(import_postgres("owners"), "read_owners", list_owners_too_early)
        with pytest.raises(JournalBusyError, match="has just opened it"):
            write_at_level(j)

    assert level_of(postgres_url) == 0


def test_earlier_release_that_died_on_another_host_must_be_retired(postgres_url: str) -> None:
    with journal.open(postgres_url) as j:
        sql(postgres_url, "INSERT INTO heartbeats VALUES (7, 'old-pod', 1, 0, '')")
        with pytest.raises(JournalBusyError, match="journal store owners retire URL 0000000000000007"):
            write_at_level(j)

        sql(postgres_url, "UPDATE header SET silent_after = '0'")
        run("store", "owners", "retire", postgres_url, "0000000000000007")
        write_at_level(j)


def test_raise_that_a_failover_has_lost_is_repeated(postgres_url: str) -> None:
    with journal.open(postgres_url) as j:
        write_at_level(j)
        write_at_level(j)
        sql(postgres_url, "UPDATE header SET level = 0, timeline = 'another'")

        write_at_level(j)

    assert level_of(postgres_url) == TIMERS_LEVEL


def test_level_survives_maintenance_and_copies(
    location: str, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    restored = new_journal_location()
    with journal.open(location) as j:
        write_at_level(j)
        j.vacuum()
        j.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", restored)
    move(restored, tmp_path / "moved")
    with journal.open(tmp_path / "moved") as j:
        j.reindex()

    assert level_of(tmp_path / "moved") == TIMERS_LEVEL


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_level_that_is_raised_during_a_move_reaches_the_target(
    location: str, new_journal_location: Callable[[], str], other: Interpreter, is_interrupted: bool
) -> None:
    target = new_journal_location()

    @contextlib.contextmanager
    def progress(step: str, _: int | None) -> Iterator[Any]:
        yield lambda _: None
        if step == "copying":
            other.run("import journal; from tests.support.levels import write_at_level")
            other.run(f"with journal.open({location!r}) as j: write_at_level(j)")
            if is_interrupted:
                raise InterruptedError

    try:
        move(location, target, progress)
    except InterruptedError:
        move(location, target)

    assert level_of(target) == TIMERS_LEVEL


@pytest.mark.not_on("win32", reason="there are no mirrors")
@pytest.mark.parametrize("is_mirror_first", [False, True])
def test_level_survives_the_start_restore_and_removal_of_a_mirror(
    tmp_path: Path, other: Interpreter, is_mirror_first: bool
) -> None:
    path, mirror = str(tmp_path / "shop"), tmp_path / "mirror"
    mirror.mkdir()
    with journal.open(path, mirror=mirror if is_mirror_first else None, create=True) as j:
        write_at_level(j)
        j.append("orders", "book", op_id="1")
        other.run(f"import journal; journal.open({path!r}, mirror={str(mirror)!r}).close()")
        j.append("orders", "pen", op_id="2")

    journal.restore(mirror, tmp_path / "restored")
    assert run("store", "stop-mirror", path, "--forget").exit_code == 0

    for location in path, tmp_path / "restored":
        assert level_of(location) == TIMERS_LEVEL
        with journal.open(location) as j:
            assert j.sequence("orders") == 2


def test_declined_charge_waits_for_the_earlier_release_and_survives_a_restart(
    location: str, other: Interpreter
) -> None:
    open_as_earlier_release(other, location)
    with journal.open(location) as j:
        agency = Agency(j)
        agency.order()
        agency.decline()
        for _ in range(2):
            assert "Upgrade or stop that process" in str(agency.recover(stream="trip-1").stopped)
    assert (level_of(location), agency.handled) == (0, [])
    assert "could not be recorded as handled yet" in run("status", location).stdout

    other.run("j.close()")
    with journal.open(location) as agency.j:
        assert agency.stop_reason(stream="trip-1") is None

    assert (agency.requests, agency.lookups) == (COMPENSATED, [])
    assert [error.reason for error in agency.handled] == ["Declined: no funds"]
    assert level_of(location) == TIMERS_LEVEL


@pytest.mark.parametrize("is_declined", [False, True])
def test_only_a_handled_failure_raises_the_level_even_in_the_old_logs(
    new_journal_location: Callable[[], str], tmp_path: Path, is_declined: bool
) -> None:
    live, restored, log = new_journal_location(), new_journal_location(), tmp_path / "old.log"
    with journal.open(live, logger=json_logger(log)) as j:
        agency = Agency(j)
        agency.order()
        j.backup(tmp_path / "backup")
        if is_declined:
            agency.decline()
        agency.recover()

    journal.restore(tmp_path / "backup", restored)
    with journal.open(restored) as j:
        j.confirm_restored(logs=[log])

    assert level_of(live) == level_of(restored) == (TIMERS_LEVEL if is_declined else 0)


def test_acknowledging_a_missing_effect_raises_the_level(tmp_path: Path) -> None:
    copy, log = str(tmp_path / "copy"), tmp_path / "old.log"
    with journal.open(tmp_path / "live", logger=json_logger(log)) as j:
        j.backup(copy)
        j.run_effect("charge", lambda: "paid")
    with journal.open(copy) as j:
        j.confirm_restored(logs=[log])
        Admin(j).acknowledge("another key", actor="ann", reason="refunded")
    assert level_of(copy) == 0

    with journal.open(copy) as j:
        Admin(j).acknowledge("charge", actor="ann", reason="refunded")

    assert level_of(copy) == TIMERS_LEVEL


@pytest.mark.not_on("win32", reason="there are no mirrors")
def test_corrupt_key_does_not_turn_the_mirror_off_at_a_higher_level(tmp_path: Path) -> None:
    mirror = tmp_path / "mirror"
    mirror.mkdir()
    with journal.open(tmp_path / "shop", mirror=mirror, create=True) as j:
        write_at_level(j)
    data = tmp_path / "shop" / "data.mdb"
    data.write_bytes(data.read_bytes().replace(MIRROR_KEY, MIRROR_KEY[:-1] + b"s"))

    with pytest.raises(CorruptRecordError):
        journal.open(tmp_path / "shop")
