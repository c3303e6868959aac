"""`journal store migrate`, on journals that versions 0.4 and 0.5 wrote."""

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
def test_migration_neither_reads_nor_rewrites_the_log(old: str, old_version: OtherVersion, old_format: int) -> None:
    """So a corrupt record does not stop it, and is still found afterwards."""
    old_version.run("with journal.open(location) as j: j.append_all('orders', [('2', 'pen'), ('3', 'ink')])")
    if is_postgres_url(old):
        sql(old, "UPDATE log SET checksum = 0 WHERE position = 2")
    else:
        write_rows(Path(old), {log_key(2): b"garbage"})

    assert run("store", "migrate", old).stdout.endswith(f" was migrated from format {old_format} to format 7\n")

    assert run_json("store", "migrate", old) == [{"before": 7, "after": 7}]
    assert [finding.position for finding in journal.verify(old)] == [2]


@pytest.mark.slow
@pytest.mark.needs("git history")
@pytest.mark.parametrize("found,version", [(3, "0.3"), (4, "0.4")])
@pytest.mark.parametrize("old_release", ["0.4"])
def test_older_format_is_refused_unchanged(old: str, found: int, version: str) -> None:
    if not is_postgres_url(old):
        write_rows(Path(old), {HEADER_KEY: with_checksum(HEADER_KEY, encode((found, "0" * 32, 0)))})
    elif found == 3:
        sql(old, "ALTER TABLE header DROP format_version; UPDATE header SET (schema_version, oldest_client) = (1, 1)")
    else:
        sql(old, "UPDATE header SET (schema_version, oldest_client, format_version) = (2, 2, 4)")
    before = stored(old)

    for call in (migrate, journal.open, journal.verify):
        with pytest.raises(UnsupportedFormatError, match=f"format {found}; first migrate it with version {version}"):
            call(old)

    assert stored(old) == before


@pytest.mark.slow
@pytest.mark.needs("git history")
def test_old_format_is_refused_with_the_name_of_the_command(old: str, old_format: int, tmp_path: Path) -> None:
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
        with pytest.raises(UnsupportedFormatError, match=rf"found format {old_format}; .* run `journal store migrate`"):
            call()

    assert stored(old) == before
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize("method", ["migrate", "restore"])
def test_low_level_journal_is_migrated_or_restored(tmp_path: Path, old_format: int, method: str) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    original = Path(shutil.copy(DATA / f"format-{old_format}" / "data.mdb", source)).read_bytes()
    if method == "migrate":
        migrate(source.rename(target))
    else:
        journal.restore(source, target)
        assert [file.read_bytes() for file in source.iterdir()] == [original]

    with journal.open(target, state=REDUCER) as j:
        assert (list(j.verify()), j.restored() is not None) == ([], method == "restore")
        assert j.effect(TUPLE_KEY, run=unused(), request=REQUEST) == Accepted({"id": "m-1"}, "run")
        assert j.append("compacted", {"b": 2, "a": 1}, op_id="1").repeated
        assert [(each.epoch, each.operation) for each in j.read("reset-é")] == [(2, "new")]
        with pytest.raises(journal.errors.EffectPrunedError):
            j.record("pruned")


def test_directory_without_a_journal_is_not_created(tmp_path: Path) -> None:
    assert "no journal found" in run("store", "migrate", tmp_path / "missing").output
    assert "--sql needs a postgresql:// URL" in run("store", "migrate", tmp_path, "--sql").output
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
@pytest.mark.needs("git history")
@pytest.mark.parametrize("kept_by", [None, "cursor", "state", "validate", "name"])
@pytest.mark.parametrize("old_release", ["0.4"])
def test_stream_of_an_old_handler_becomes_private_unless_it_may_hold_events(
    old: str, old_version: OtherVersion, kept_by: str | None
) -> None:
    state = "journal.Reducer(int, max, int)" if kept_by == "state" else None
    old_version.run(f"app = journal.App(location, state={state}); double = app.handler(name='double')(lambda n: 2 * n)")
    old_version.run("double.submit(1, id='1'); app.recover(); app.journal.compact('double', app.journal.head())")
    if kept_by == "cursor":
        old_version.run("app.journal.save_cursor('view', app.journal.head())")
    old_version.run("double.submit(2, id='2'); app.close()")
    migrate(old)
    with journal.open(old) as j:
        floor = j.floor("double")
        j.save_cursor("saved-after-the-migration", j.head())

    app = journal.App(old, validate=(lambda *_: None) if kept_by == "validate" else None)
    double: Any = app.handler("double" if kept_by == "name" else None, name="double")(lambda number: 2 * number)
    with app.journal as j:
        assert app.recover().completed == 1
        assert double.job("2").result() == 4
        assert [each.operation for each in j.read(after=floor)] == ([2] if kept_by else [])
        assert j.floor("double") == floor
        assert list(j.verify()) == []


@pytest.mark.slow
@pytest.mark.needs("git history")
@pytest.mark.parametrize("old_release", ["0.4"])
def test_migration_does_not_repeat_that_of_version_0_5(
    old: str, old_version: OtherVersion, start_release: Callable[[str], OtherVersion]
) -> None:
    """Only a cursor that version 0.4 saved keeps a handler's stream public."""
    old_version.run("app = journal.App(location); app.handler(name='double')(lambda n: 2 * n).submit(1, id='1')")
    old_version.run("app.recover(); app.close()")
    next_version = start_release("0.5")
    next_version.run(f"from journal._runtime.locations import migrate; migrate({old!r})")
    next_version.run(f"with journal.open({old!r}) as j: j.save_cursor('view', j.head())")

    assert migrate(old) == 6

    app = journal.App(old)
    app.handler(name="double")(lambda number: 2 * number)
    with app.journal as j:
        assert [each.stream for each in j.read()] == ["orders"]
