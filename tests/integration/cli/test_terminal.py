"""Progress bars, hints and confirmation prompts on a terminal."""

from __future__ import annotations

import json
import os
import pty
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import TextIO

import pytest
from typer import Abort

import journal
from journal.cli.app import app
from journal.cli.progress import progress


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
    with journal.open(tmp_path / "journal") as j:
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
    with journal.open(path) as j:
        for key in ("charge", "mail"):
            with pytest.raises(journal.EffectUnresolvedError):
                j.effect(key, run=time_out, reconcile=lambda _signal: None)
        j.effect("mail", run=time_out, reconcile=lambda _signal: None)
    return path


@pytest.mark.parametrize(
    "option, status, message",
    [("--unfinished", 1, "1 unfinished: run recovery"), ("--uncertain", None, "1 uncertain: these")],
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

    with journal.open(unsettled) as j:
        record = j.record("charge")
    assert "the next call with this key reconciles" in message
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
    with journal.open(unsettled) as j:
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

with journal.open(sys.argv[1]) as j:
    j.effect("charge", run=run, reconcile=lambda signal: None)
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
