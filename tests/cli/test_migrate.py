"""`journal init` and `journal store migrate`. Their SQL scripts are tested in `store/postgres/test_open.py`."""

import shutil
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb import store as lmdb_store
from journal._ops import locations
from journal.errors import JournalUnavailableError
from tests.support.cli import advised_command, run, run_json


def contents(directory: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in directory.rglob("*") if file.is_file()}


def test_init_creates_a_journal_once(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()

    assert "Created a journal" in run("init", location).output
    with journal.open(location) as j:
        j.append("orders", 1, op_id="1")
        again = run("init", location)

    assert again.exit_code == 2
    assert "a journal already exists" in again.output
    with journal.open(location) as j:
        assert j.sequence("orders") == 1


def test_init_creates_the_directory_in_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "shop.journal"
    monkeypatch.setenv("JOURNAL_URL", str(path))

    assert run_json("init") == [{"location": str(path), "format": 8}]
    journal.open(path).close()


def test_init_that_loses_a_race_for_a_directory_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create_journal = lmdb_store.create_journal

    def create_second(*arguments: Any) -> bool:
        assert create_journal(*arguments)  # This is the other process.
        return create_journal(*arguments)

    monkeypatch.setattr(lmdb_store, "create_journal", create_second)

    assert "a journal already exists" in run("init", tmp_path).output


@pytest.mark.postgres
@pytest.mark.slow
def test_only_one_of_several_simultaneous_inits_creates_a_schema(postgres_url: str) -> None:
    barrier = threading.Barrier(4)

    def init() -> None:
        barrier.wait()
        locations.init(postgres_url)

    with ThreadPoolExecutor(4) as pool:
        errors = [future.exception() for future in [pool.submit(init) for _ in range(4)]]

    assert errors.count(None) == 1
    assert {type(error) for error in errors if error} == {FileExistsError}
    journal.open(postgres_url).close()


@pytest.mark.parametrize(
    "name, message",
    [
        ("backup", "a journal already exists"),
        ("documents", "a directory of other files"),
        ("documents/notes.txt", "a file, not a directory"),
        ("unmounted/shop.journal", "parent directory does not exist"),
        (":memory:", "doesn't need to be created"),
    ],
)
def test_init_refuses_an_unsuitable_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, message: str
) -> None:
    monkeypatch.chdir(tmp_path)
    with journal.open("shop.journal", create=True) as j:
        j.store.backup("backup")
    Path("documents").mkdir()
    Path("documents/notes.txt").write_text("keep this", encoding="utf-8")
    before = contents(tmp_path)

    result = run("init", name)

    assert result.exit_code == 2
    assert message in result.output
    assert contents(tmp_path) == before


@pytest.mark.parametrize("command", ["init", "store migrate"])
def test_sql_option_needs_a_url(tmp_path: Path, command: str) -> None:
    assert "--sql needs a postgresql:// URL" in run(*command.split(), tmp_path, "--sql").output
    assert list(tmp_path.iterdir()) == []


def test_migrate_does_not_create_a_journal(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()

    refused = run("store", "migrate", location)

    assert refused.exit_code == 2
    with pytest.raises(FileNotFoundError):
        journal.open(location)
    assert run(*advised_command(refused.output, location)).exit_code == 0
    assert "is already up to date" in run("store", "migrate", location).output


@pytest.mark.not_on("win32", reason="Windows has no mirror")
def test_init_refuses_a_mirror_and_names_the_restore(tmp_path: Path) -> None:
    path, mirror = tmp_path / "shop.journal", tmp_path / "mirror"
    mirror.mkdir()
    with journal.open(path, create=True, mirror=mirror) as j:
        j.append("orders", 1, op_id="1")
    shutil.rmtree(path)
    before = contents(mirror)

    refused = run("init", mirror)

    assert "this is the mirror of a journal" in refused.output
    assert contents(mirror) == before
    assert run(*advised_command(refused.output, mirror), mirror, path).exit_code == 0
    with journal.open(path) as j:
        assert j.sequence("orders") == 1


@pytest.mark.not_on("win32", reason="Windows has no mirror")
def test_new_journal_in_place_of_a_lost_one_cannot_take_its_mirror(tmp_path: Path) -> None:
    path, mirror = tmp_path / "shop.journal", tmp_path / "mirror"
    mirror.mkdir()
    with journal.open(path, create=True, mirror=mirror) as j:
        j.append("orders", 1, op_id="1")
    shutil.rmtree(path)
    before = contents(mirror)

    assert run("init", path).exit_code == 0

    with pytest.raises(JournalUnavailableError, match="mirror of a lost journal"):
        journal.open(path, mirror=mirror)
    assert contents(mirror) == before
