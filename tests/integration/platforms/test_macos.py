"""Runs the macOS code path on Linux. See tests/support/macos."""

import os
import shlex
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

from tests.conftest import ROOT

SIMULATION = ROOT / "tests/support/macos"
TESTS = (
    "tests/smoke",
    "tests/store/lmdb/test_killed_holders.py",
    "tests/integration/platforms/test_portable.py",
    "tests/contract/test_processes.py::test_owner_killed_after_delivery_causes_no_second_run[sync]",
)


@pytest.mark.slow(nightly=True)
@pytest.mark.needs("compiler")
@pytest.mark.not_on("darwin", "win32", reason="the simulation runs on Linux")
def test_macos_code_path_works_with_semaphores_and_without_linux_calls(disk_path: Path) -> None:
    """Downloads the source of the installed version of py-lmdb."""
    if not shutil.which("cc"):
        pytest.skip("building LMDB requires a C compiler")
    # Without --no-cache-dir, pip would reuse this build for ordinary installations.
    options = ["--no-cache-dir", "--no-deps", "--no-binary=lmdb", f"--target={disk_path}", f"lmdb=={version('lmdb')}"]
    flags = shlex.join(["-O0", "-g0", "-include", str(SIMULATION / "build.h")])
    subprocess.run([sys.executable, "-m", "pip", "install", *options], env=os.environ | {"CFLAGS": flags}, check=True)

    # A signal cannot interrupt LMDB's wait for a semaphore, so the timeout needs a thread.
    result = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-n0",
            "-pno:cacheprovider",
            "--assert=plain",  # Otherwise pytest would load an installed package itself, without the simulation.
            "--timeout=120",
            "--timeout-method=thread",
            *TESTS,
        ],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": f"{SIMULATION}:{disk_path}"},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )

    assert result.returncode == 0, result.stdout
    assert "skipped" not in result.stdout
