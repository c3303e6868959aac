"""Temporary directories on a memory file system."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from journal._base.support import files

_TMPFS: Final = "/dev/shm"  # noqa: S108 - only used through mkdtemp
TRIAL_DIRECTORY: Final = "JOURNAL_TESTING_DIRECTORY"
"""The environment variable that names the directory for a scenario's temporary files.

The parent deletes this directory, since a killed process cannot.
"""


def memory_directory() -> Path:
    """Create a temporary directory, in memory if possible. The caller must delete it."""
    parent = os.environ.get(TRIAL_DIRECTORY) or (_TMPFS if os.access(_TMPFS, os.W_OK) else None)
    return Path(tempfile.mkdtemp(prefix="journal-", dir=parent))


@contextlib.contextmanager
def temporary_directory() -> Iterator[Path]:
    """Create a temporary directory, in memory if possible, and delete it on exit."""
    directory = memory_directory()
    try:
        yield directory
    finally:
        files.retry_while_shared(lambda: shutil.rmtree(directory))
