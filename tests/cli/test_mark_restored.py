"""`journal store restore --mark` on a disk snapshot of a local journal."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from journal._backends.lmdb.paths import read_metas
from tests.support.cli import json_logger, run, run_json
from tests.support.interpreter import Interpreter

pytestmark = pytest.mark.slow

MARK = ("store", "restore", "--mark")
START_EFFECT = """
import threading
started = threading.Event()

def send():
    started.set()
    threading.Event().wait()

threading.Thread(target=lambda: j.effect("running", run=send)).start()
started.wait()
"""


@pytest.fixture
def service() -> Iterator[Interpreter]:
    with contextlib.closing(Interpreter()) as process:
        yield process


def is_marked(path: Path) -> bool:
    with journal.open(path, readonly=True) as j:
        return j.admin.restored() is not None


@pytest.mark.parametrize("marks", [1, 2])
def test_marked_snapshot_does_not_repeat_a_lost_effect(path: Path, tmp_path: Path, marks: int) -> None:
    snapshot = shutil.copytree(path, tmp_path / "snapshot")
    log = tmp_path / "old.log"
    sent: list[str] = []
    with journal.open(path, logger=json_logger(log)) as j:
        j.effect("lost", run=lambda: sent.append("lost"))

    for _ in range(marks):
        assert run_json(*MARK, snapshot) == [{"path": str(snapshot)}]
        with journal.open(snapshot) as j, pytest.raises(journal.JournalError, match="confirm"):
            j.effect("lost", run=lambda: sent.append("lost"))
    confirmed = run("store", "confirm-restored", snapshot, "--logs", log, "--reason", "snapshot")
    assert confirmed.exit_code == 0, confirmed.output

    with journal.open(snapshot, grace=0) as j:
        j.effect("lost", run=lambda: sent.append("lost"))
        j.effect("new", run=lambda: sent.append("new"))
    assert sent == ["lost", "new"]


@pytest.mark.not_on("win32", reason="locked files cannot be copied")
@pytest.mark.parametrize("has_crashed", [False, True])
def test_effect_that_ran_during_the_snapshot_is_looked_up(path: Path, tmp_path: Path, has_crashed: bool) -> None:
    with contextlib.ExitStack() as running:
        service = running.enter_context(contextlib.closing(Interpreter()))
        service.run(f"j = journal.open({str(path)!r})")
        service.run(START_EFFECT)
        if has_crashed:
            running.close()
        snapshot = shutil.copytree(path, tmp_path / "snapshot")

        assert run(*MARK, snapshot).exit_code == 0
        assert run("store", "confirm-restored", snapshot, "--without-logs", "--reason", "snapshot").exit_code == 0

        with journal.open(snapshot, grace=0) as j:
            j.effect("running", run=lambda: "sent again", reconcile=lambda: "found")
            record = j.get_effect("running")
    assert record is not None
    assert record.proof == "found"


@pytest.mark.parametrize("readonly", [False, True])
def test_open_journal_is_refused(path: Path, service: Interpreter, readonly: bool) -> None:
    service.run(f"j = journal.open({str(path)!r}, readonly={readonly})")

    result = run(*MARK, path)

    assert (result.exit_code, is_marked(path)) == (2, False)
    assert "held open" in result.stderr


def test_closed_journal_with_a_running_effect_is_refused(path: Path, service: Interpreter) -> None:
    service.run(f"j = journal.open({str(path)!r})")
    service.run(START_EFFECT)
    service.run("j._store.close(linger=True)")  # as when `AsyncJournal.close` stops waiting for a thread

    result = run(*MARK, path)

    assert (result.exit_code, is_marked(path)) == (2, False)
    assert "an effect is being run" in result.stderr


@pytest.mark.parametrize("name", [".", "missing"])
def test_directory_without_a_journal_is_refused(tmp_path: Path, name: str) -> None:
    result = run(*MARK, tmp_path / name)

    assert (result.exit_code, list(tmp_path.iterdir())) == (2, [])
    assert "no journal found at" in result.stderr


def test_moved_journal_is_refused(path: Path, tmp_path: Path) -> None:
    run("store", "move", path, tmp_path / "new")

    assert "it was moved" in run(*MARK, path).stderr


def test_marked_backup_keeps_its_last_position(path: Path, tmp_path: Path) -> None:
    head = journal.restore(path, tmp_path / "backup")

    assert run(*MARK, tmp_path / "backup").exit_code == 0

    assert run_json("log", tmp_path / "backup")[-1]["position"] == head


def test_corrupt_record_fails_the_command_after_the_mark(path: Path) -> None:
    file = path / "data.mdb"
    file.write_bytes(file.read_bytes().replace(b"message-1", b"message-2"))

    result = run(*MARK, path)

    assert (result.exit_code, is_marked(path)) == (1, True)
    assert "position 4" in result.stdout
    assert "but it is corrupt" in result.stderr


def test_file_with_invalid_pages_is_not_written(path: Path) -> None:
    file = path / "data.mdb"
    page_bytes = read_metas(str(file))[0].page_bytes
    content = bytearray(file.read_bytes())
    for offset in range(2 * page_bytes, len(content), page_bytes):
        content[offset] ^= 1  # A page starts with its own number.
    file.write_bytes(content)

    result = run(*MARK, path)

    assert "a page of the data file is invalid" in result.stderr
    assert file.read_bytes() == content
