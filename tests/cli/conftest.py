"""Fixtures for the command tests."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

import journal
from journal.cli.app import app
from tests.support.cli import Command, fill
from tests.support.incident import Invoices


@pytest.fixture
def path(tmp_path: Path) -> Path:
    with journal.open(tmp_path / "journal", create=True) as j:
        fill(j)
    return tmp_path / "journal"


@pytest.fixture
def command(invoices: Invoices, monkeypatch: pytest.MonkeyPatch) -> Command:
    """Return a function that runs a command line on the journal of `invoices`, and checks its exit status."""
    monkeypatch.setenv("JOURNAL_URL", str(invoices.location))

    def invoke(line: str, status: int = 0, answers: str = "") -> Result:
        invoices.close()
        result = CliRunner().invoke(app, shlex.split(line), input=answers, catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result

    return invoke
