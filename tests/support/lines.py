"""JSON Lines files that survive a crash of the writer.

Each line is appended with one `write`. No flush is needed, because the page cache outlives the process.
"""

import os
import pathlib
from typing import Any

import msgspec

from journal._support import locks
from tests.support.threads import wait_until


def append_line(path: pathlib.Path, value: object) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    try:
        if os.name == "nt":
            wait_until(locks.FileLock(descriptor).try_acquire)  # appending is not atomic on Windows
        os.write(descriptor, msgspec.json.encode(value) + b"\n")
    finally:
        os.close(descriptor)


def read_lines(path: pathlib.Path) -> list[Any]:
    """Return the decoded lines, or an empty list if the file does not exist."""
    return [msgspec.json.decode(line) for line in path.read_bytes().splitlines()] if path.exists() else []
