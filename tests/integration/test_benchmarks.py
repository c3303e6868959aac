"""The first command of benchmarks/README.md, with only the packages that a new user has."""

import os
import re
import subprocess
import sys
from importlib import metadata
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
DEPENDENCIES = ["cronsim", "lmdb", "msgspec", "structlog"]

pytestmark = pytest.mark.not_on("darwin", "win32", reason="the benchmarks are for Linux")


def run_with_only(packages: list[str], directory: Path, *suites: str) -> subprocess.CompletedProcess[str]:
    """Run the benchmarks with links to some installed packages in place of site-packages."""
    for package in packages:
        distribution = metadata.distribution(package)
        names = {file.parts[0] for file in distribution.files or []}
        for name in names - {"..", "__pycache__"}:
            (directory / name).symlink_to(str(distribution.locate_file(name)))
    command = [sys.executable, "-S", "-m", "benchmarks", *suites, "--quick", "--disk", str(directory)]
    environment = os.environ | {"PYTHONPATH": str(directory)}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def test_default_suite_needs_only_the_dependencies_of_the_library(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path)

    assert result.returncode == 0, result.stderr
    assert "1 of 7: Append" in result.stderr
    assert "Measured with version " in result.stdout
    assert "run `pip install 'eventsourcing<10'`" in result.stdout
    assert result.stdout.count("\n| ---") == 1
    assert re.search(r"`recover`, new events +\| 1 +\| \d", result.stdout)


def test_default_suite_compares_with_eventsourcing_if_it_is_installed(tmp_path: Path) -> None:
    result = run_with_only([*DEPENDENCIES, "eventsourcing", "typing_extensions"], tmp_path)

    assert result.returncode == 0, result.stderr
    assert re.search(r"Effects in reactions .* / \*\*[\d.]+\*\* / ", result.stdout)


def test_missing_package_is_reported_before_any_suite_runs(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path, "local", "unit")

    assert result.returncode == 1
    assert result.stdout == ""
    assert re.fullmatch(r"The suite `unit` needs \w+, which is not installed; run `pip install .+`\.\n", result.stderr)
