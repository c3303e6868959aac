"""A later release can raise a journal's level, which this version must then refuse."""

import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb import owners
from journal._base.format.records import LEVEL
from journal._engine.runtime.paths import is_postgres_url
from journal._ops.locations import migrate, move
from journal.errors import JournalClosedError, UnsupportedFormatError
from tests.support.interpreter import Interpreter
from tests.support.postgres import connect, sql
from tests.support.postgres_modules import import_postgres
from tests.support.threads import wait_until

RAISE_LOCAL_LEVEL = """
from msgspec.structs import replace
from journal._backends.lmdb.format import HEADER_KEY
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.packing import encode
from journal._base.format.records import LEVEL

store = LmdbStore(location)
header = encode(replace(store.header, level=LEVEL + 1))
store._environment.run(lambda snapshot: snapshot.put(HEADER_KEY, header), write=True)
store.close()
"""

pytestmark = pytest.mark.slow


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    with journal.open(location, create=True) as j:
        j.append("orders", "book", op_id="1")
    return location


def raise_level(location: str) -> None:
    """Do what a later release does in another process."""
    if is_postgres_url(location):
        sql(location, "UPDATE header SET level = level + 1")
        return
    with contextlib.closing(Interpreter()) as later:
        later.run(f"location = {location!r}{RAISE_LOCAL_LEVEL}")


def test_higher_level_is_refused(location: str, tmp_path: Path) -> None:
    raise_level(location)
    calls: list[Callable[[], object]] = [
        lambda: journal.open(location),
        lambda: journal.open(location, readonly=True),
        lambda: journal.verify(location),
        lambda: journal.restore(location, tmp_path / "target"),
        lambda: move(location, tmp_path / "target"),
        lambda: migrate(location),
    ]

    for call in calls:
        with pytest.raises(UnsupportedFormatError, match=rf"level {LEVEL + 1} of format 8\. Upgrade effect-journal"):
            call()

    assert not (tmp_path / "target").exists()


def test_level_that_is_raised_just_before_the_owner_registers_is_refused(
    location: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    holder, name = (import_postgres("owners").Heartbeat, "send") if is_postgres_url(location) else (owners, "claim")
    register = getattr(holder, name)

    def register_too_late(*arguments: Any) -> Any:
        raise_level(location)
        return register(*arguments)

    monkeypatch.setattr(holder, name, register_too_late)

    with pytest.raises(UnsupportedFormatError) as caught:
        journal.open(location)

    assert caught.value.level == LEVEL + 1


def test_open_waits_for_a_transaction_that_raises_the_level(postgres_url: str, postgres_server: str) -> None:
    journal.open(postgres_url, create=True).close()
    [(schema,)] = sql(postgres_url, "SELECT current_schema()")
    waiting = f"SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%%{schema}%%manage%%'"

    with ThreadPoolExecutor(1) as pool:
        with connect(postgres_server) as later, later.transaction():
            later.execute(f"UPDATE {schema}.header SET level = level + 1")
            opening = pool.submit(journal.open, postgres_url, create=True)
            wait_until(lambda: opening.done() or sql(postgres_url, waiting))

        assert isinstance(opening.exception(), UnsupportedFormatError)
    assert sql(postgres_url, "SELECT status FROM owners") == [("ended",)]


def test_read_only_handle_makes_no_backup_once_the_level_is_higher(location: str, tmp_path: Path) -> None:
    with journal.open(location, readonly=True) as j:
        raise_level(location)

        with pytest.raises((UnsupportedFormatError, JournalClosedError)):
            j.store.backup(tmp_path / "backup")

    assert not (tmp_path / "backup").exists()
