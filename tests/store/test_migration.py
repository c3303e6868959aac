"""`journal store migrate`, on journals that version 0.7 wrote."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted
from journal._runtime.handle import is_postgres_url
from journal._runtime.locations import migrate, move
from journal._storage.lmdb.format import HEADER_KEY, log_key, with_checksum
from journal._store import encode
from journal.errors import UnsupportedFormatError
from tests.support.cli import run, run_json
from tests.support.golden import DATA, REDUCER, REQUEST, TUPLE_KEY
from tests.support.lmdb_files import write_rows
from tests.support.migration import OtherVersion, write_old_journal
from tests.support.postgres import sql
from tests.support.stubs import unused


@pytest.fixture
def old(old_version: OtherVersion, new_journal_location: Callable[[], str]) -> str:
    return write_old_journal(old_version, new_journal_location())


def stored(location: str) -> Any:
    """Return everything that is stored, including the routines of a schema."""
    if not is_postgres_url(location):
        return Path(location, "data.mdb").read_bytes()
    routines = "SELECT oid, prosrc FROM pg_proc WHERE pronamespace = current_schema()::regnamespace"
    return [sorted(sql(location, query)) for query in ("TABLE header", "TABLE log", "TABLE map", routines)]


@pytest.mark.slow
@pytest.mark.needs("git history")
def test_migration_neither_reads_nor_rewrites_the_log(old: str, old_version: OtherVersion) -> None:
    """So a corrupt record does not stop it, and is still found afterwards."""
    old_version.run("with journal.open(location) as j: j.append_all('orders', [('2', 'pen'), ('3', 'ink')])")
    if is_postgres_url(old):
        sql(old, "UPDATE log SET checksum = 0 WHERE position = 2")
    else:
        write_rows(Path(old), {log_key(2): b"garbage"})

    assert run("store", "migrate", old).stdout.endswith(" was migrated from format 7 to format 8\n")

    assert run_json("store", "migrate", old) == [{"before": 8, "after": 8}]
    assert [finding.position for finding in journal.verify(old)] == [2]


@pytest.mark.slow
@pytest.mark.needs("git history")
def test_tag_finds_the_events_of_the_old_version(old: str) -> None:
    by_item = journal.Tag("item", str, lambda item: item)
    migrate(old)

    with journal.open(old, events=str, tags=[by_item]) as j:
        j.append("orders", "book", op_id="2")

        assert [event.op_id for event in j.read(by_item("book"))] == ["1", "2"]
        assert list(j.verify(deep=True)) == []


@pytest.mark.slow
@pytest.mark.needs("git history")
@pytest.mark.parametrize("found", [3, 6])
def test_older_format_is_refused_unchanged(old: str, found: int) -> None:
    if not is_postgres_url(old):
        write_rows(Path(old), {HEADER_KEY: with_checksum(HEADER_KEY, encode((found, "0" * 32, 0)))})
    elif found == 3:
        sql(old, "ALTER TABLE header DROP format_version; UPDATE header SET (schema_version, oldest_client) = (1, 1)")
    else:
        sql(old, "UPDATE header SET (schema_version, oldest_client, format_version) = (4, 4, 6)")
    before = stored(old)

    for call in (migrate, journal.open, journal.verify):
        with pytest.raises(UnsupportedFormatError, match=f"format {found}; first migrate it with version 0.7"):
            call(old)

    assert stored(old) == before


@pytest.mark.slow
@pytest.mark.needs("git history")
def test_old_format_is_refused_with_the_name_of_the_command(old: str, tmp_path: Path) -> None:
    before = stored(old)
    calls: list[Callable[[], object]] = [
        lambda: journal.open(old),
        lambda: journal.open(old, readonly=True),
        lambda: journal.verify(old),
        lambda: move(old, tmp_path / "target"),
    ]
    if is_postgres_url(old):
        calls.append(lambda: journal.restore(old, tmp_path / "target"))

    for call in calls:
        with pytest.raises(UnsupportedFormatError, match=r"found format 7; .* run `journal store migrate`"):
            call()

    assert stored(old) == before
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize("method", ["migrate", "restore"])
def test_low_level_journal_is_migrated_or_restored(tmp_path: Path, method: str) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    original = Path(shutil.copy(DATA / "format-7" / "data.mdb", source)).read_bytes()
    if method == "migrate":
        migrate(source.rename(target))
    else:
        journal.restore(source, target)
        assert [file.read_bytes() for file in source.iterdir()] == [original]

    with journal.open(target, state=REDUCER) as j:
        assert (list(j.verify()), j.restored() is not None) == ([], method == "restore")
        assert j.effect(TUPLE_KEY, run=unused(), request=REQUEST) == Accepted({"id": "m-1"}, "run")
        assert j.append("compacted", {"b": 2, "a": 1}, op_id="1").repeated
        assert [(each.epoch, each.data) for each in j.read("reset-é")] == [(2, "new")]
        with pytest.raises(journal.errors.EffectPrunedError):
            j.record("pruned")


def test_directory_without_a_journal_is_not_created(tmp_path: Path) -> None:
    assert "no journal found" in run("store", "migrate", tmp_path / "missing").output
    assert "--sql needs a postgresql:// URL" in run("store", "migrate", tmp_path, "--sql").output
    assert list(tmp_path.iterdir()) == []


def test_create_option_makes_a_local_journal_once(tmp_path: Path) -> None:
    path = tmp_path / "shop.journal"

    assert "was created" in run("store", "migrate", "--create", path).output
    with journal.open(path, create=False) as j:
        j.append("orders", 1, op_id="1")

    assert "already has" in run("store", "migrate", "--create", path).output
    with journal.open(path, create=False) as j:
        assert j.sequence("orders") == 1
