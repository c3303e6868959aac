"""Progress bars, hints and confirmation prompts on a terminal."""

from __future__ import annotations

import json
import os
import pty
import re
import shlex
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import TextIO

import pytest
from rich.cells import cell_len
from typer import Abort

import journal
from journal.cli.app import app
from journal.cli.progress import progress
from tests.support import cli


class Terminal:
    """A pseudo-terminal. A thread drains it, because writers block when its buffer is full."""

    def __init__(self) -> None:
        self._screen, self._end = pty.openpty()
        self._files: list[TextIO] = []
        self._pieces: SimpleQueue[bytes] = SimpleQueue()
        self._reader = Thread(target=self._read)
        self._reader.start()

    def open(self) -> TextIO:
        self._files.append(open(os.dup(self._end), "w", encoding="utf-8", buffering=1))  # noqa: SIM115, PTH123 - closed below; it is a descriptor
        return self._files[-1]

    def run(self, *arguments: object, columns: int = 100) -> str:
        """Run a command in a window of this width, and return what it prints."""
        termios.tcsetwinsize(self._end, (24, columns))
        file = self.open()
        with pytest.MonkeyPatch.context() as patch, redirect_stdout(file), redirect_stderr(file):
            patch.delenv("COLUMNS")
            patch.setattr("sys.__stdout__", file)
            app([str(argument) for argument in arguments], standalone_mode=False)
        return self.output()

    def output(self) -> str:
        os.write(self._end, b"\0")
        text = b""
        while not text.endswith(b"\0"):
            text += self._pieces.get()
        return re.sub(r"\x1b\[[\d;?]*[A-Za-z]", "", text[:-1].decode())

    def close(self) -> None:
        for file in self._files:
            file.close()
        os.close(self._end)
        self._reader.join()
        os.close(self._screen)

    def _read(self) -> None:
        with suppress(OSError):  # The other end was closed.
            while True:
                self._pieces.put(os.read(self._screen, 4096))


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> Iterator[Terminal]:
    for name in ("NO_COLOR", "FORCE_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "100")
    made = Terminal()
    yield made
    made.close()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("orders", 1, op_id="1")
        line = {"event": "operation_committed", "position": 1, "journal_id": j.journal_id}
    (tmp_path / "log").write_text(json.dumps(line))
    return tmp_path / "journal"


def test_bar_shows_a_percentage(terminal: Terminal, tmp_path: Path) -> None:
    with (tmp_path / "out").open("w") as out, redirect_stdout(out), redirect_stderr(terminal.open()):
        with progress("copying", 200) as on_progress:
            on_progress(50)
        with progress("looking"):
            pass

    output = terminal.output()
    assert "copying" in output
    assert " 25%" in output
    assert "looking" in output


def test_output_above_the_bar_is_not_wrapped(terminal: Terminal) -> None:
    line = "log, position 7: [bold]its payload[/bold] is gone" + 100 * "."
    with redirect_stdout(terminal.open()), redirect_stderr(terminal.open()), progress("looking"):
        print(line)

    assert line in [output.strip() for output in terminal.output().splitlines()]


def test_bar_is_hidden_for_pipes_and_files(terminal: Terminal, tmp_path: Path) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, text=True) as pager:
        assert pager.stdin is not None
        with redirect_stdout(pager.stdin), redirect_stderr(terminal.open()), progress("looking", 2) as on_progress:
            on_progress(1)
    with (tmp_path / "out").open("w") as out, redirect_stdout(out):
        with redirect_stderr(terminal.open()), progress("looking", 2, hidden=True) as on_progress:
            on_progress(1)
        with redirect_stderr(out), progress("looking", 2) as on_progress:
            on_progress(1)

    assert terminal.output() == (tmp_path / "out").read_text() == ""


@pytest.mark.parametrize(
    "arguments, message",
    [
        (["store", "verify", "PATH"], "verifying"),
        (["store", "compact", "PATH", "orders", "--through", "1"], "compacting"),
        (["audit", "logs", "PATH", "LOG"], "comparing"),
        (["store", "backup", "PATH", "NEW"], "copying"),
        (["store", "restore", "PATH", "NEW"], "copying"),
    ],
    ids=lambda value: value[1] if isinstance(value, list) else "",
)
def test_long_commands_show_a_bar_without_json(
    terminal: Terminal, path: Path, arguments: list[str], message: str
) -> None:

    def run(name: str, *options: str) -> str:
        places = {"PATH": path, "LOG": path.parent / "log", "NEW": path.parent / name}
        with (path.parent / "out").open("w") as out, redirect_stdout(out), redirect_stderr(terminal.open()):
            app([*(str(places.get(argument, argument)) for argument in arguments), *options], standalone_mode=False)
        return terminal.output()

    assert message in run("first")
    assert message not in run("second", "--json")


def time_out() -> None:
    raise TimeoutError


@pytest.fixture
def unsettled(path: Path) -> Path:
    with journal.open(path, create=True) as j:
        for key in ("charge", "mail"):
            with pytest.raises(journal.EffectUnresolvedError):
                j.effect(key, run=time_out, reconcile=lambda: None)
        j.effect("mail", run=time_out, reconcile=lambda: None)
    return path


@pytest.mark.parametrize(
    "option, status, message",
    [("--unfinished", 1, "interrupted: The effect may"), ("--uncertain", None, "uncertain: Check with")],
)
def test_effects_prints_a_hint_without_json(
    terminal: Terminal, unsettled: Path, option: str, status: int | None, message: str
) -> None:
    with (unsettled.parent / "out").open("w") as out, redirect_stdout(out), redirect_stderr(terminal.open()):
        ended = app(["effects", str(unsettled), option], standalone_mode=False)
        output = terminal.output()
        app(["effects", str(unsettled), option, "--json"], standalone_mode=False)

    assert ended == status
    assert message in output
    assert terminal.output() == ""


def test_show_suggests_a_working_resolve_command(terminal: Terminal, unsettled: Path) -> None:
    with (unsettled.parent / "out").open("w") as out, redirect_stdout(out), redirect_stderr(terminal.open()):
        app(["show", str(unsettled), "charge"], standalone_mode=False)
        message, _, command = terminal.output().partition("journal resolve ")
        app(["show", str(unsettled), "charge", "--json"], standalone_mode=False)
        rest = terminal.output()
        app(
            ["resolve", *shlex.split(command.partition(" ...")[0]), "--uncertain", "--reason", "r"],
            standalone_mode=False,
        )

    with journal.open(unsettled, create=True) as j:
        record = j.get_effect("charge")
    assert "to record the outcome manually" in message
    assert rest == ""
    assert record is not None
    assert record.phase == "uncertain"


@pytest.mark.parametrize(
    "key_and_position, message",
    [
        ("charge 2", "position 3, expected 2"),
        ("letter 8", "is accepted and cannot be resolved"),
        ("charge 3", "Record that"),
    ],
)
def test_resolve_validates_before_prompting(
    terminal: Terminal, unsettled: Path, monkeypatch: pytest.MonkeyPatch, key_and_position: str, message: str
) -> None:
    with journal.open(unsettled, create=True) as j:
        j.run_effect("letter", lambda: "letter-1")
    monkeypatch.setattr("sys.stdin", terminal.open())
    monkeypatch.setattr("builtins.input", lambda _prompt="": "n")
    key, position = key_and_position.split()

    with redirect_stderr(terminal.open()), suppress(Abort):
        app(["resolve", str(unsettled), key, "--uncertain", "--reason", "r", "--at", position], standalone_mode=False)

    assert message in terminal.output()


IN_FLIGHT = """
import sys, journal

def run():
    print("begun", flush=True)
    sys.stdin.read()

with journal.open(sys.argv[1], create=True) as j:
    j.effect("charge", run=run, reconcile=lambda: None)
"""


def test_resolve_refuses_a_running_effect_before_prompting(tmp_path: Path) -> None:
    directory = str(tmp_path / "journal")
    screen, end = pty.openpty()
    os.write(screen, b"n\n")
    command = [
        sys.executable,
        "-m",
        "journal",
        "resolve",
        directory,
        "charge",
        "--at=1",
        "--reason=r",
        "--not-performed=absent",
    ]
    with subprocess.Popen(
        [sys.executable, "-c", IN_FLIGHT, directory], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as service:
        assert service.stdout is not None
        service.stdout.readline()
        asked = subprocess.run(command, stdin=end, capture_output=True, text=True, check=False)

        service.kill()
    os.close(screen)
    os.close(end)
    assert asked.returncode == 2
    assert "is in flight" in asked.stderr
    assert "Record that" not in asked.stderr


STREAM = "order:0b8e4c1a-7d52-4f36-9a10-5c3e2f6d8b47"
EVENT_ID = "with space " + "f" * 21
LONG_TEXT = "[bold]503\x1b[2J\nforged " + "利用できません " * 25 + "last-word"


@pytest.fixture
def stuck(tmp_path: Path) -> Path:
    """Return a journal whose consumer has stopped at an uncertain mail with a long and hostile error."""

    def mail() -> None:
        raise ConnectionError(LONG_TEXT)

    with journal.open(tmp_path / "journal", create=True) as j:
        j.append(STREAM, {"guest": "山田"}, op_id=EVENT_ID)
        for _ in range(2):
            j.recover("confirm", intents=lambda _: [journal.Intent(("mail", "山田"), run=mail, idempotent=False)])
    return tmp_path / "journal"


@pytest.mark.parametrize(
    "line, columns",
    [
        ("resolve --dry-run", 80),
        ("resolve --dry-run", 100),
        ("resolve --dry-run", 160),
        ("effects", 80),
        ("status", 100),
        ("""show '["mail","山田"]'""", 100),
    ],
)
def test_output_fits_the_window_with_whole_ids(terminal: Terminal, stuck: Path, line: str, columns: int) -> None:
    command, *arguments = shlex.split(line)

    output = terminal.run(command, stuck, *arguments, columns=columns)

    # An operator copies commands and IDs, so their lines are never wrapped.
    lines = [each for each in output.splitlines() if str(stuck) not in each and STREAM not in each]
    assert [each for each in lines if cell_len(each) > columns] == []
    assert EVENT_ID in output


def test_narrow_window_splits_no_id_or_command(terminal: Terminal, stuck: Path) -> None:
    commands = {line for line in cli.run("status", stuck).stdout.splitlines() if "journal resolve" in line}

    assert commands
    assert commands <= set(terminal.run("status", stuck, columns=5).splitlines())
    assert EVENT_ID in terminal.run("effects", stuck, columns=5)


def test_error_is_escaped_and_shown_in_full(terminal: Terminal, stuck: Path) -> None:
    for output in (terminal.run("status", stuck), terminal.run("resolve", stuck, "--dry-run")):
        assert r"[bold]503\u001b[2J forged" in output
        assert "last-word" in output


def test_reason_is_escaped_and_shortened_only_in_a_list_on_a_terminal(terminal: Terminal, stuck: Path) -> None:
    cli.run("resolve", stuck, EVENT_ID, "--uncertain", "--reason", LONG_TEXT)

    listed = terminal.run("effects", stuck)

    assert r"[bold]503\u001b[2J forged" in listed
    assert "…" in listed
    assert "last-word" not in listed
    assert "last-word" in cli.run("effects", stuck).stdout


def test_effects_prints_pages_only_on_a_terminal(terminal: Terminal, path: Path) -> None:
    with journal.open(path, create=True) as j:
        for number in range(100):
            j.effect(("it's mail", number), run=lambda: "ok")

    first, _, options = terminal.run("effects", path).partition("Continue with ")
    second = terminal.run("effects", path, *shlex.split(options))

    assert first.count("accepted") == 50
    assert re.findall(r",(\d+)]", first + second) == [str(number) for number in range(100)]
    assert terminal.run("effects", path, "--limit=70").count("accepted") == 70
    assert len(terminal.run("effects", path, "--json").splitlines()) == 100
    assert cli.run("effects", path).stdout.count("accepted") == 100
