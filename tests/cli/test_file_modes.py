"""The files that commands create can be read only by their owner."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli import run

pytestmark = pytest.mark.not_on("win32", reason="no file modes")

RESOLVE = ("charge", "--at", 6, "--reason", "checked", "--uncertain")


@pytest.fixture
def output(tmp_path: Path) -> Iterator[Path]:
    """Provide an empty directory, with a umask that restricts nothing."""
    directory = tmp_path / "output"
    directory.mkdir()
    original = os.umask(0)
    yield directory
    os.umask(original)


def modes(directory: Path) -> set[tuple[str, int]]:
    return {
        ("file" if each.is_file() else "directory", stat.S_IMODE(each.stat().st_mode)) for each in directory.rglob("*")
    }


@pytest.mark.slow
def test_logs_and_copies_are_private(path: Path, output: Path) -> None:
    commands = [
        ("resolve", path, *RESOLVE, "--log", output / "log"),
        ("store", "backup", path, output / "backup"),
        ("store", "restore", output / "backup", output / "restored"),
        ("store", "vacuum", output / "restored"),
        ("store", "move", path, output / "moved"),
    ]

    assert [run(*command).exit_code for command in commands] == [0] * len(commands)
    assert modes(output) == {("file", 0o600), ("directory", 0o700)}


def test_existing_log_keeps_its_mode_and_content(path: Path, output: Path) -> None:
    log = output / "log"
    log.write_text("earlier\n")
    log.chmod(0o640)

    run("resolve", path, *RESOLVE, "--log", log)

    assert modes(output) == {("file", 0o640)}
    assert log.read_text().startswith("earlier\n{")


@pytest.mark.slow
def test_files_that_the_demo_keeps_are_private(output: Path, tmp_path: Path) -> None:
    deliveries = tmp_path / "deliveries.jsonl"
    deliveries.write_text('{"delivery": "1", "event": "push", "payload": {}}\n')

    result = run("demo", "--input", deliveries, "--kills", 0, "--keep", output / "kept")

    assert result.exit_code == 0, result.output
    assert modes(output) == {("file", 0o600), ("directory", 0o700)}
    assert os.umask(0) == 0
