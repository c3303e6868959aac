"""What pip cannot install. Tests that lack it are skipped, or fail with `JOURNAL_REQUIRE_PROGRAMS=1`."""

import io
import os
import shutil
import subprocess
import tarfile
from pathlib import Path
from typing import NoReturn

import pytest


def redis_server() -> str:
    """Return the path of the Redis server."""
    return shutil.which("redis-server") or _missing("Redis is missing; run `apt-get install redis-server`")


def temporal() -> str:
    """Return the path of Temporal's command, which contains its development server."""
    return shutil.which("temporal") or _missing("`temporal` is not on PATH; conda-forge has it as temporalio-cli")


def recent_postgres() -> Path:
    """Return the directory of the programs of PostgreSQL 17 or later."""
    directory = os.environ.get("JOURNAL_TEST_RECENT_POSTGRES")
    return Path(directory or _missing("set JOURNAL_TEST_RECENT_POSTGRES to the bin directory of PostgreSQL 17+"))


def logrotate() -> str:
    """Return the path of `logrotate`, which may be only on the `PATH` of root."""
    path = shutil.which("logrotate") or shutil.which("/usr/sbin/logrotate")
    return path or _missing("`logrotate` is missing; run `apt-get install logrotate`")


def ssconvert() -> str:
    """Return the path of Gnumeric's command, which opens a file as a spreadsheet and saves it."""
    return shutil.which("ssconvert") or _missing("`ssconvert` is missing; run `apt-get install gnumeric`")


def promtool() -> str:
    """Return the path of Prometheus's tool for checking rules."""
    return shutil.which("promtool") or _missing("`promtool` is missing; run `apt-get install prometheus`")


def git_with_commit(repository: Path, commit: str) -> str:
    """Return the path of Git, if the repository has this commit. A shallow clone or a source archive doesn't."""
    git = shutil.which("git") or _missing("Git is missing; run `apt-get install git`")
    found = subprocess.run([git, "cat-file", "-e", commit], cwd=repository, capture_output=True, check=False)
    if found.returncode != 0:
        _missing(f"commit {commit} is missing; use a clone of the repository, and run `git fetch --unshallow`")
    return git


def extract_library(repository: Path, commit: str, target: Path) -> Path:
    """Write the library as it was at a commit into a directory, and return that directory."""
    command = [git_with_commit(repository, commit), "archive", commit, "journal", "recovery"]
    archive = subprocess.run(command, cwd=repository, capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(target, filter="data")
    return target


def _missing(message: str) -> NoReturn:
    if os.environ.get("JOURNAL_REQUIRE_PROGRAMS") == "1":
        pytest.fail(message)
    pytest.skip(message)
