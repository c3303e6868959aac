"""`journal demo` rejects invalid input before it starts a service."""

from pathlib import Path

import pytest

import journal
from journal.cli.demo.deliveries import Delivery, read_deliveries
from tests.support.cli import run

GOOD = b'{"delivery": "a", "event": "star", "payload": {"n": 1}}\n'


@pytest.mark.parametrize(
    "line",
    [
        b"{",
        b"[]",
        b'{"delivery": "a", "event": "star"}',
        b'{"delivery": 7, "event": "star", "payload": {}}',
        b'{"delivery": "", "event": "star", "payload": {}}',
        b'{"delivery": "%s", "event": "star", "payload": {}}' % (b"x" * 513),
        b'{"delivery": "b", "event": "star", "payload": 36893488147419103232}',
        b'{"delivery": "b", "event": "star", "payload": %s}' % (b"[" * 5_000 + b"]" * 5_000),
        b'{"delivery": "b", "event": "\xff", "payload": {}}',
        b'{"delivery": "a", "event": "star", "payload": {"n": 2}}',
    ],
    ids=["cut", "array", "field", "type", "empty", "long", "integer", "deep", "text", "conflict"],
)
def test_invalid_line_is_reported_with_its_number(tmp_path: Path, line: bytes) -> None:
    (tmp_path / "input").write_bytes(GOOD + b"\n" + line + b"\n" + GOOD)

    result = run("demo", "--input", tmp_path / "input")

    assert (result.exit_code, result.stdout) == (2, "")
    assert "line 3: " in result.stderr


@pytest.mark.parametrize(
    "content",
    [b"\xef\xbb\xbf" + GOOD * 2, GOOD * 2 + b" \n\n", (b"\xef\xbb\xbf" + GOOD) * 2, GOOD.replace(b"\n", b"\r") * 2],
    ids=["bom", "blank lines", "concatenated", "carriage returns"],
)
def test_file_as_an_editor_saves_it_has_the_same_deliveries(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "input").write_bytes(content)

    assert read_deliveries(tmp_path / "input") == [Delivery("a", "star", {"n": 1})] * 2


def test_file_in_another_encoding_is_refused_with_the_cause(tmp_path: Path) -> None:
    (tmp_path / "input").write_text(GOOD.decode(), encoding="utf-16")

    assert "line 1: this is not UTF-8 text" in run("demo", "--input", tmp_path / "input").stderr


@pytest.mark.parametrize("option, message", [("--input", "no deliveries"), ("--keep", "Pass a new directory")])
def test_empty_file_is_rejected(tmp_path: Path, option: str, message: str) -> None:
    (tmp_path / "empty").touch()

    result = run("demo", option, tmp_path / "empty")

    assert (result.exit_code, result.stdout) == (2, "")
    assert message in result.stderr


def test_journal_with_records_or_in_memory_is_rejected(tmp_path: Path) -> None:
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("orders", {}, op_id="1")

        assert [run("demo", "--journal", location).exit_code for location in (j.path, ":memory:")] == [2, 2]
        assert j.head() == 1
