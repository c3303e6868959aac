"""A journal that `App` of 1.0.0rc6 has used is refused, and stays as it was."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal.errors import UnsupportedFormatError
from tests.support import cli, postgres
from tests.support.releases import STORES, WITH_JOBS, Fixture, fixtures_of

REFUSAL = "App.*the release that wrote it"
ONLY_IN_OUTBOX = Fixture(WITH_JOBS, "outbox", "postgres")
REFUSED = [
    pytest.param(fixture, id=f"{fixture.name}-{store}", marks=getattr(pytest.mark, store))
    for store in STORES
    for fixture in fixtures_of(WITH_JOBS, store)
    if fixture != ONLY_IN_OUTBOX
]


@pytest.fixture
def location(fixture: Fixture, tmp_path: Path, request: pytest.FixtureRequest) -> str:
    return str(tmp_path / "data") if fixture.store == "lmdb" else str(request.getfixturevalue("postgres_url"))


def contents(location: str | Path) -> dict[str, object]:
    """Return the files of a directory without its locks, or the tables and routines of a schema."""
    if "://" not in str(location):
        return {file.name: file.read_bytes() for file in Path(location).glob("*") if "lock" not in file.name}
    url = str(location)
    tables = postgres.sql(url, "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()")
    rows = {name: postgres.sql(url, f"SELECT t::text FROM {name} t ORDER BY 1") for (name,) in tables}
    routines = "SELECT oid::regprocedure::text, prosrc FROM pg_proc WHERE pronamespace = current_schema()::regnamespace"
    return {**rows, **dict(postgres.sql(url, routines))}


async def open_async(location: str) -> None:
    async with journal.open_async(location):
        pass


@pytest.mark.parametrize("fixture", REFUSED)
def test_journal_is_refused_and_unchanged(fixture: Fixture, location: str, tmp_path: Path) -> None:
    fixture.load(location, tmp_path, migrate=False)
    before = contents(location)
    calls: list[Callable[[], object]] = [
        lambda: journal.open(location).close(),
        lambda: journal.open(location, readonly=True).close(),
        lambda: asyncio.run(open_async(location)),
        lambda: list(journal.verify(location)),
    ]
    commands = [
        ["migrate", location],
        ["vacuum", location],
        ["restore", "--mark", location],
        ["move", location, str(tmp_path / "moved")],
    ]

    for call in calls:
        with pytest.raises(UnsupportedFormatError, match=REFUSAL):
            call()
        assert contents(location) == before
    for command in commands:
        result = cli.run("store", *command)
        assert result.exit_code == 2, command
        assert "used by App" in result.output, command
        assert contents(location) == before, command


@pytest.mark.parametrize("fixture", REFUSED)
def test_backup_is_refused_and_nothing_is_restored(fixture: Fixture, location: str, tmp_path: Path) -> None:
    backup = tmp_path / "backup"
    backup.mkdir()
    (backup / "data.mdb").write_bytes(fixture.read("backup.mdb"))

    with pytest.raises(UnsupportedFormatError, match=REFUSAL):
        journal.restore(backup, location)

    assert contents(backup) == {"data.mdb": fixture.read("backup.mdb")}
    assert contents(location) == {}


@pytest.mark.parametrize("lossless", [False, True])
def test_mirror_is_refused_and_nothing_is_restored(tmp_path: Path, lossless: bool) -> None:
    mirror = tmp_path / "mirror"
    Fixture(WITH_JOBS, "mirror", "lmdb").unpack_mirror(mirror)
    before = contents(mirror)

    with pytest.raises(UnsupportedFormatError, match=REFUSAL):
        journal.restore(mirror, tmp_path / "restored", lossless=lossless)
    with pytest.raises(UnsupportedFormatError, match=REFUSAL):
        list(journal.verify(mirror))

    assert contents(mirror) == before
    assert contents(tmp_path / "restored") == {}


@pytest.mark.postgres
def test_job_in_the_outbox_is_rejected_and_kept(postgres_url: str, tmp_path: Path) -> None:
    ONLY_IN_OUTBOX.load(postgres_url, tmp_path)

    with journal.open(postgres_url) as j:
        j.drain()

        assert [event.op_id for event in j.read()] == ["first", "before", "after"]
        (entry,) = j.admin.outbox()
        assert (entry.stream, entry.op_id) == ("welcome", "ann")
        assert "a job of an App" in str(entry.reason)


@pytest.mark.postgres
def test_migration_script_refuses_a_journal_with_jobs(postgres_url: str, tmp_path: Path) -> None:
    from psycopg.errors import RaiseException

    Fixture(WITH_JOBS, "submitted", "postgres").load(postgres_url, tmp_path, migrate=False)
    before = contents(postgres_url)

    with pytest.raises(RaiseException, match="used by App"):
        postgres.sql(postgres_url, cli.run("store", "migrate", postgres_url, "--sql").stdout)

    assert contents(postgres_url) == before
