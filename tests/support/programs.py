"""Programs that pip cannot install. Tests that lack one are skipped, or fail with `JOURNAL_REQUIRE_PROGRAMS=1`."""

import os
import shutil
import sys
from importlib import metadata
from typing import NoReturn

import pytest


def django_6_python() -> str:
    """Return a Python that has Django 6, psycopg and this library's dependencies."""
    if python := os.environ.get("JOURNAL_TEST_DJANGO_PYTHON"):
        return python
    if int(metadata.version("django").partition(".")[0]) < 6:
        _missing("Django 6 is not installed; set JOURNAL_TEST_DJANGO_PYTHON to a Python that has it")
    return sys.executable


def temporal() -> str:
    """Return the path of Temporal's command, which contains its development server."""
    return shutil.which("temporal") or _missing("`temporal` is not on PATH; conda-forge has it as temporalio-cli")


def logrotate() -> str:
    """Return the path of `logrotate`, which may be only on the `PATH` of root."""
    path = shutil.which("logrotate") or shutil.which("/usr/sbin/logrotate")
    return path or _missing("`logrotate` is missing; run `apt-get install logrotate`")


def _missing(message: str) -> NoReturn:
    if os.environ.get("JOURNAL_REQUIRE_PROGRAMS") == "1":
        pytest.fail(message)
    pytest.skip(message)
