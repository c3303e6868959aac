"""JSON Lines files that survive a crash of the writer.

Each line is appended with one `write`. No flush is needed, because the page cache outlives the process.
"""

import os
import pathlib
from typing import Any

import msgspec

from journal._base.support import locks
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
    """Return the decoded complete lines, or an empty list if the file does not exist."""
    if not path.exists():
        return []
    # A write that crosses the end of a page becomes visible in two steps, so the last line may still lack its end.
    *lines, _unfinished = path.read_bytes().split(b"\n")
    return [msgspec.json.decode(line) for line in lines]
