"""What the logs show after a crash."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cli import audit_findings

pytestmark = pytest.mark.slow

SERVICE = """
import logging, os, sys
import journal

path = sys.argv[1]
logging.basicConfig(filename=f"{path}.log", level="INFO")
charge = journal.Intent("charge", run=lambda: os._exit(9), reconcile=lambda: "charge-1")

with journal.open(path, create=True, uncertain_after_grace=True) as j:
    j.append("orders", 7, op_id="7")
    j.recover("payments", intents=lambda event: [charge])
"""


def start(path: Path, *, crashes: bool) -> list[str]:
    """Run the service, and return all lines that it has logged so far."""
    result = subprocess.run([sys.executable, "-c", SERVICE, path], check=False, timeout=120)
    assert result.returncode == (9 if crashes else 0)
    return path.with_suffix(".log").read_text().splitlines()


def test_recovery_from_one_crash_is_logged_without_a_warning(tmp_path: Path) -> None:
    earlier = start(tmp_path / "shop", crashes=True)

    lines = start(tmp_path / "shop", crashes=False)[len(earlier) :]

    assert [line for line in lines if not line.startswith("INFO")] == []
    assert "reason='owner-dead'" in "".join(lines)
    assert audit_findings(tmp_path / "shop", tmp_path / "shop.log") == []
