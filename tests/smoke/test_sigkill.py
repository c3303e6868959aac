import signal
import subprocess
import sys
from pathlib import Path

import pytest

SERVICE = """
import os, pathlib, signal, sys
import journal

charges = pathlib.Path("charges")

def crash_point(name):
    if name in sys.argv:
        os.kill(os.getpid(), getattr(signal, "SIGKILL", 137))

def run():
    crash_point("before-effect")
    with charges.open("a") as file:
        file.write("charge-1")
    crash_point("after-effect")
    return "charge-1"

def reconcile():
    print("reconciled")
    if not charges.exists():
        raise journal.NotPerformed("no such charge")
    return charges.read_text()

with journal.open("journal", create=True, grace=0) as j:
    print(j.effect("charge", run=run, reconcile=reconcile).proof)
    crash_point("after-outcome")
"""


@pytest.mark.parametrize(
    "point, expected",
    [
        ("before-effect", ["reconciled", "charge-1"]),
        ("after-effect", ["reconciled", "charge-1"]),
        ("after-outcome", ["charge-1"]),
    ],
)
def test_effect_is_performed_once_across_sigkill(disk_path: Path, point: str, expected: list[str]) -> None:
    command = [sys.executable, "-c", SERVICE]
    assert subprocess.call([*command, point], cwd=disk_path) == (137 if sys.platform == "win32" else -signal.SIGKILL)

    output = subprocess.check_output(command, cwd=disk_path, text=True)

    assert output.split() == expected
    assert (disk_path / "charges").read_text() == "charge-1"
