"""Corrupt a data file page by page, and check it with the queries of `tests/faults/crash/flips.py`."""

from __future__ import annotations

import pathlib
import resource
from typing import Final, NamedTuple

from tests.faults.crash.flips import PAGE_BYTES, Results, find_violation

DATA_BYTES_MAX: Final = 2**29
"""The limit on a child's heap, which turns runaway allocation into a failure."""


class Edit(NamedTuple):
    """A change to one page. `other` is a second page, an offset or a fill byte, depending on `how`."""

    how: str
    page: int
    other: int


def edited(data: bytes, edits: list[Edit]) -> bytes:
    """Apply the edits in order. Page numbers wrap around at the end of the file."""
    for how, page, other in edits:
        pages = [data[start : start + PAGE_BYTES] for start in range(0, len(data), PAGE_BYTES)]
        if not pages:
            break
        one, two = page % len(pages), other % len(pages)
        if how == "cut":
            data = data[: one * PAGE_BYTES + other % PAGE_BYTES]
            continue
        if how == "swap":
            pages[one], pages[two] = pages[two], pages[one]
        elif how == "repeat":
            pages[one] = pages[two]
        elif how == "insert":
            pages.insert(one, pages[two])
        elif how == "remove":
            del pages[one]
        elif how == "blank":
            pages[one] = bytes([other % 256]) * PAGE_BYTES
        else:
            assert how == "flip"
            changed = bytearray(pages[one])
            changed[other // 8 % len(changed)] ^= 1 << other % 8
            pages[one] = bytes(changed)
        data = b"".join(pages)
    return data


def check_file(path: pathlib.Path, expected: Results) -> str:
    """Return the violation that a journal causes, if any. Call this in a child process, because it may crash."""
    resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
    return find_violation(path, expected, reads_detect=False)
