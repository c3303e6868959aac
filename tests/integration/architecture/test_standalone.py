"""The journal works without the packages that build on it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.conftest import ROOT

UPPER_PACKAGES = ("ui", "contrib", "testing")


def run_python(directory: Path, *arguments: str) -> str:
    """Run Python with the library in `directory`. With `-S`, no import hook can supply the packages that it lacks."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(directory), *sys.path])}
    done = subprocess.run(
        [sys.executable, "-S", *arguments], cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_journal_works_in_a_copy_without_the_upper_packages(tmp_path: Path) -> None:
    for package in ("journal", "recovery"):
        shutil.copytree(ROOT / package, tmp_path / package, ignore=shutil.ignore_patterns("__pycache__"))
    for package in UPPER_PACKAGES:
        shutil.rmtree(tmp_path / "journal" / package)

    run_python(tmp_path, str(Path(__file__).with_name("standalone_shop.py")))

    assert "no differences found" in run_python(tmp_path, "-m", "journal", "audit", "logs", "shop.journal", "shop.log")
    run_python(tmp_path, "-m", "journal", "store", "verify", "restored.journal")
