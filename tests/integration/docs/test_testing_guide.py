"""The crash test in the guide to testing catches the mistake that the guide suggests trying."""

import pathlib
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, edit, write_files


@pytest.mark.slow
def test_crash_test_fails_without_the_lookup(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/guides/testing.md")
    edit("orders.py", "reconcile=lambda: bank.find(key),", "")
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "test_crashes.py"]

    with pytest.raises(subprocess.CalledProcessError) as failure:
        subprocess.check_output(command, text=True, timeout=120)

    assert "duplicate" in failure.value.output
