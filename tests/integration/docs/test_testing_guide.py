"""The tests in the guide to testing catch the mistake that the guide suggests trying."""

import pathlib
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, check_output, edit, read_blocks, write_files

GUIDE = ROOT / "docs/guides/testing.md"


@pytest.mark.slow
def test_crash_test_fails_if_the_bank_is_wrongly_declared_idempotent(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(GUIDE)
    edit("orders.py", "reconcile=lambda: bank.find(key),", 'idempotent="forever",')
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "test_crashes.py"]

    with pytest.raises(subprocess.CalledProcessError) as failure:
        subprocess.check_output(command, text=True, timeout=120)

    assert "duplicate" in failure.value.output


def test_report_of_explore_is_the_one_in_the_guide(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(GUIDE)
    edit("orders.py", "reconcile=lambda: bank.find(key),", 'idempotent="forever",')
    (shown,) = [block for block in read_blocks(GUIDE) if block.language == "text"]
    command = [sys.executable, "-m", "pytest", "-q", "--tb=native", "test_histories.py"]

    with pytest.raises(subprocess.CalledProcessError) as failure:
        subprocess.check_output(command, text=True, timeout=120)

    check_output(shown, f"...{shown.text}...", failure.value.output)
