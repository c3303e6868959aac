"""What the logs show after a crash."""

import logging
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cli import audit_findings

pytestmark = pytest.mark.slow

SERVICE = """
import logging, os, sys
from journal import App

path, level, crashes = sys.argv[1:]
logging.basicConfig(filename=f"{path}.log", level=int(level))
app = App(path)

@app.effect
def charge(order: str) -> str:
    os._exit(9)

@charge.reconcile
def find_charge(order: str) -> str:
    if crashes == "yes":
        os._exit(9)
    return "charge-1"

@app.handler
def pay(order: str) -> str:
    return charge(order)

pay.submit("order-7", id="7")
app.recover()
"""


def start(path: Path, level: int, *, crashes: bool) -> list[str]:
    """Run the service, and return all lines that it has logged so far."""
    arguments = [str(path), str(level), "yes" if crashes else "no"]
    result = subprocess.run([sys.executable, "-c", SERVICE, *arguments], check=False, timeout=120)
    assert result.returncode == (9 if crashes else 0)
    return path.with_suffix(".log").read_text().splitlines()


def test_recovery_from_one_crash_is_logged_without_a_warning(tmp_path: Path) -> None:
    earlier = start(tmp_path / "shop", logging.INFO, crashes=True)

    lines = start(tmp_path / "shop", logging.INFO, crashes=False)[len(earlier) :]

    assert [line for line in lines if not line.startswith("INFO")] == []
    assert "reason='owner-dead'" in "".join(lines)
    assert "the process died" in "".join(lines)
    assert audit_findings(tmp_path / "shop", tmp_path / "shop.log") == []


def test_second_crash_of_a_job_is_a_warning(tmp_path: Path) -> None:
    start(tmp_path / "shop", logging.WARNING, crashes=True)
    earlier = start(tmp_path / "shop", logging.WARNING, crashes=True)

    (line,) = start(tmp_path / "shop", logging.WARNING, crashes=False)[len(earlier) :]

    assert "the process died during the job again" in line
