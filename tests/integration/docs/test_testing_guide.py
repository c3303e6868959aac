"""The tests in the guide to testing catch mistakes."""

import pathlib
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, edit, write_files

GUIDE = ROOT / "docs/guides/testing.md"


@pytest.fixture(autouse=True)
def _files(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(GUIDE)


@pytest.mark.slow
def test_crash_test_fails_if_the_bank_is_wrongly_declared_idempotent() -> None:
    edit("orders.py", "reconcile=lambda: bank.find(key),", 'idempotent="forever",')
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "test_crashes.py"]

    with pytest.raises(subprocess.CalledProcessError) as failure:
        subprocess.check_output(command, text=True, timeout=120)

    assert "duplicate" in failure.value.output


def test_explore_reports_the_history_that_needs_an_operator_without_the_lookup() -> None:
    edit("orders.py", "reconcile=lambda: bank.find(key),", "")

    done = subprocess.run([sys.executable, "-m", "pytest", "test_histories.py"], capture_output=True, check=False)

    assert b"1 failed" in done.stdout
    assert b"The history, in which * marks a surprise" in done.stdout
