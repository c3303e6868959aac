"""Fuzz the command-line arguments and the demo's input file."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
import typer
from hypothesis import example, given, strategies as st
from typer.testing import CliRunner

from journal.cli.app import app
from journal.cli.demo import command
from journal.cli.demo.deliveries import Delivery, read_deliveries

OPTIONS: Final = ("--input", "--seed", "--kills", "--json", "--keep", "--help", "--version", "demo", "--", "-")

# Any argument that a process can receive: no NUL bytes, and invalid UTF-8 as surrogates.
words = st.one_of(
    st.sampled_from(OPTIONS),
    st.integers().map(str),
    st.text(max_size=12).filter(lambda text: "\x00" not in text),
    st.binary(max_size=6).filter(lambda data: 0 not in data).map(os.fsdecode),
)


@pytest.fixture(scope="module")
def performed() -> Any:
    """Record the demo runs that are requested, without running them."""
    runs: list[tuple[Any, ...]] = []

    def perform(*arguments: Any, **options: Any) -> None:
        runs.append((arguments, options))
        raise typer.Exit

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(command, "run_trials", perform)
        yield runs


def invoke(arguments: list[str]) -> Any:
    """Invoke the CLI in a temporary directory."""
    here = Path.cwd()
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        try:
            return CliRunner().invoke(app, arguments)
        finally:
            os.chdir(here)


@given(st.lists(words, max_size=5), st.booleans())
@example(["--kills", "-1"], True)
@example(["--keep", "\udcff"], True)
@example(["--input", "\udcff"], True)
@example(["--keep", "k" * 300], True)
@example(["--seed", "9" * 5_000], True)
def test_any_arguments_succeed_or_cause_a_usage_error(
    performed: list[Any], arguments: list[str], is_demo: bool
) -> None:
    """The exit status is 0 or 2 with no traceback, and a usage error starts nothing."""
    performed.clear()

    done = invoke(["demo", *arguments] if is_demo else arguments)

    assert done.exception is None or isinstance(done.exception, SystemExit)
    assert done.exit_code in (0, 2)
    assert not (done.exit_code and performed)


lines = st.one_of(
    st.binary(max_size=30),
    st.builds(
        lambda delivery, event, payload: msgspec.json.encode(Delivery(delivery, event, payload)),
        st.sampled_from(["", "a", "b", "k" * 513]),
        st.sampled_from(["paid", ""]),
        st.one_of(st.none(), st.integers(), st.text(max_size=3), st.floats()),
    ),
)


@given(st.lists(lines, max_size=5))
@example([b"[" * 100_000])
@example([b'{"delivery":"a","event":"e","payload":' + b"[" * 100_000])
@example([b'{"delivery":"a","event":"e","payload":' + b"9" * 5_000 + b"}"])
@example([b'{"delivery":"\\ud800","event":"e","payload":1}'])
def test_any_input_is_parsed_or_rejected_with_a_line_number(content: list[bytes]) -> None:
    """Every nonblank line becomes a delivery, unless an error identifies an invalid line."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "input.jsonl"
        path.write_bytes(b"\n".join(content))
        whole = path.read_bytes().split(b"\n")
        try:
            found = read_deliveries(path)
        except ValueError as error:
            number = str(error).removeprefix(f"{path}, line ").partition(":")[0]
            assert whole[int(number) - 1].strip()
            return

    assert len(found) == sum(bool(line.strip()) for line in whole)
