"""A journal or backup from an untrusted archive, which has something else in place of one of its files."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal.errors import UnsupportedFormatError
from tests.support.cli import run
from tests.support.platforms import needs_symlinks

pytestmark = needs_symlinks

NOTES = Path("notes.txt")
RECEIVED = Path("received")
FILES = ["data.mdb", "lock.mdb", "writer.lock", "owners.lock", "data.mdb.new", "data.mdb.new-lock"]
SUBSTITUTES: dict[str, Callable[[Path], None]] = {
    "link": lambda path: path.symlink_to(NOTES.absolute()),
    "dangling link": lambda path: path.symlink_to("../missing"),
    "named pipe": lambda path: os.mkfifo(path),  # noqa: PLW0108 - Windows has no such function
    "directory": Path.mkdir,
}
USES: dict[str, Callable[[], object]] = {
    "open": lambda: journal.open(RECEIVED, create=True),
    "open for reading": lambda: journal.open(RECEIVED, readonly=True),
    "verify": lambda: journal.verify(RECEIVED),
    "restore": lambda: journal.restore(RECEIVED, "copy"),
}


@pytest.fixture(autouse=True)
def _backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    NOTES.write_text("precious")
    with journal.open("live", create=True) as j:
        j.append("orders", 1, op_id="1")
        j.store.backup(RECEIVED)


def assert_nothing_else_changed() -> None:
    assert NOTES.read_text() == "precious"
    assert not Path("missing").exists()
    assert not Path("copy").exists()


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("substitute", SUBSTITUTES)
def test_anything_but_a_regular_file_is_refused(name: str, substitute: str) -> None:
    (RECEIVED / name).unlink(missing_ok=True)
    SUBSTITUTES[substitute](RECEIVED / name)

    for use in USES.values():
        with pytest.raises(UnsupportedFormatError, match=rf"in place of {name}\."):
            use()
    assert_nothing_else_changed()


@pytest.mark.parametrize(
    "command",
    [
        "status received",
        "store verify received",
        "store vacuum received",
        "store migrate received",
        "store backup received copy",
        "store move received copy",
        "store move live received",
    ],
)
def test_command_refuses_a_linked_lock_file(command: str) -> None:
    SUBSTITUTES["link"](RECEIVED / "lock.mdb")

    result = run(*command.split())

    assert result.exit_code == 2
    assert "a symbolic link in place of lock.mdb. Delete it" in result.stderr
    assert_nothing_else_changed()


def test_journal_is_not_created_beside_a_linked_lock_file() -> None:
    (RECEIVED / "data.mdb").unlink()
    SUBSTITUTES["dangling link"](RECEIVED / "writer.lock")

    with pytest.raises(UnsupportedFormatError):
        journal.open(RECEIVED)
    assert_nothing_else_changed()


def test_link_in_place_of_the_staging_directory_is_not_followed() -> None:
    Path(".copy.journal-copy").symlink_to(RECEIVED)

    with journal.open("live") as j, pytest.raises(OSError, match="journal-copy"):
        j.store.backup("copy")
    assert (RECEIVED / "data.mdb").exists()


@pytest.mark.slow
def test_link_to_the_directory_works() -> None:
    Path("link").symlink_to(RECEIVED)

    assert list(journal.verify("link")) == []
    assert journal.restore("link", "copy") == 1
    with journal.open("link") as j:
        j.store.vacuum()
        assert [event.op_id for event in j.read()] == ["1"]
