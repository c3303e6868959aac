"""Keeps *headroom*: space for the outcomes of effects in flight, and for the cleanup of a full journal.

A commit is allowed only if enough space remains after it, either allocated past the last page or free within the file.
A copy-on-write file system (btrfs, ZFS) can still reject a write to allocated space.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any, Final

import lmdb

from journal._backends.lmdb.environment import Environment
from journal._backends.lmdb.pages import free_pages
from journal._backends.lmdb.paths import DATA_FILE
from journal._backends.lmdb.reader import Snapshot
from journal._backends.lmdb.writer import LmdbBatch
from journal._base.storage import SpaceClass
from journal._base.support import files, system

OUTCOME_BYTES: Final = 256 * 1024
"""Headroom for outcomes. An outcome copies at most a dozen pages, most of them reusable two commits later."""
CLEANUP_BYTES: Final = 128 * 1024
"""Headroom for the smallest step of compaction, pruning or forgetting."""
CLEANUP_EXTRA_BYTES_MAX: Final = 4 * 1024 * 1024
"""A step copies more pages in a larger tree, so 1/32 of the file is kept for it too, up to this size."""
STEP_BYTES: Final = 256 * 1024
"""How far the file is extended in advance, so that commits share a system call. Large files use up to 8 times this."""
RETRY_BYTES: Final = 64 * 1024
"""Extra space that a full journal needs before it accepts new work, so that it does not alternate between states."""

_REQUIRED_BYTES: Final = {
    SpaceClass.NEW_WORK: CLEANUP_BYTES + OUTCOME_BYTES,
    SpaceClass.OUTCOME: CLEANUP_BYTES,
    SpaceClass.CLEANUP: 0,
}
_ROW_PAGES: Final = 8
"""A generous estimate of the pages that changing one row copies or splits."""
_FREE_LIST_PAGES: Final = 16
"""The pages allowed for updating LMDB's free list in one commit. This exceeds the most that was observed."""


class Headroom:
    """Preallocates space in a data file, which never shrinks while it is open. Callers hold the writer lock."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment
        self._page_bytes: int = environment.run(lambda _: environment.lmdb.stat()["psize"])
        self._allocated = 0
        self._usable = 0  # both allocated and mapped
        self.is_full = False
        self._outcome_pages = 1

    def expect_outcome(self, size: int) -> None:
        """Keep space for outcomes of `size` bytes. LMDB stores a large value in consecutive pages."""
        self._outcome_pages = max(self._outcome_pages, min(size + 16, OUTCOME_BYTES - 1) // self._page_bytes + 1)

    def admit(self, txn: Any, batch: LmdbBatch, info: dict[str, int], appended: int) -> None:
        """Check that `batch` leaves enough headroom for its lowest space class. Extend the file if needed.

        `info` is the result of LMDB's `Environment.info`, and `appended` is the number of new rows that lie next to
        each other, such as log records.

        Raises:
            lmdb.MapFullError: The map is too small.
            OSError: The disk is full or failed.
        """
        space_class, page_bytes, pages = min(batch.writers), self._page_bytes, info["last_pgno"] + 1
        required, taken = _REQUIRED_BYTES[space_class], 0
        if required:
            required += min(pages * page_bytes // 32, CLEANUP_EXTRA_BYTES_MAX)
        for size in batch.large:
            taken += (size + 16) // page_bytes + 1
        if batch.outcome_bytes:
            self.expect_outcome(batch.outcome_bytes)
        estimate = taken + appended + _ROW_PAGES * (batch.touched + 1)
        if not self.is_full and (pages + estimate) * page_bytes + required <= self._usable:
            return
        is_new_work = space_class is SpaceClass.NEW_WORK
        if is_new_work and self.is_full:
            required += RETRY_BYTES
        taken += self._tree_pages(txn, batch.touched)
        wanted = (pages + taken) * page_bytes + required
        if wanted > self._usable:
            map_bytes = min(info["map_size"], self._environment.max_bytes or info["map_size"])
            code = self._allocate(min(wanted, map_bytes), pages * page_bytes)
            self._usable = min(self._allocated, map_bytes)
            if wanted > self._usable and not self._has_free_pages(info, taken, required, is_new_work=is_new_work):
                self.is_full |= is_new_work
                raise OSError(code, os.strerror(code)) if code else lmdb.MapFullError("no space left for outcomes")
        if is_new_work:
            self.is_full = False

    def has_pending_pages(self, snapshot: Snapshot) -> bool:
        """Return whether the last commit freed many pages. LMDB reuses them only after one more commit."""
        last = snapshot.txn.id() - 1
        return self._oldest_reader() >= last and any(
            txn_id == last and len(numbers) > _FREE_LIST_PAGES for txn_id, numbers in free_pages(self._environment.path)
        )

    def _tree_pages(self, txn: Any, rows: int) -> int:
        """Return an upper bound for the pages that a transaction uses, apart from overflow pages."""
        before: dict[str, int] = self._environment.lmdb.stat()
        after: dict[str, int] = txn.stat()
        tree = before["branch_pages"] + before["leaf_pages"]
        copied = min(tree, rows + min(before["branch_pages"], rows * (after["depth"] - 1)) + after["depth"])
        return copied + max(0, after["branch_pages"] + after["leaf_pages"] - tree) + _FREE_LIST_PAGES

    def _oldest_reader(self) -> float:
        ids = [line.split()[-1] for line in self._environment.lmdb.readers().splitlines()[1:]]
        return min((int(txn_id) for txn_id in ids if txn_id != "-"), default=float("inf"))

    def _has_free_pages(self, info: dict[str, int], taken: int, required: int, *, is_new_work: bool) -> bool:
        """Return whether the free list provides `taken` pages now, and `required` bytes after this commit."""
        oldest_reader = self._oldest_reader()
        now = later = consecutive = max(0, self._usable // self._page_bytes - info["last_pgno"] - 1)
        wanted = taken + required // self._page_bytes
        wanted_consecutive = taken + OUTCOME_BYTES // self._page_bytes if is_new_work else 0
        for txn_id, numbers in free_pages(self._environment.path):
            if txn_id >= oldest_reader:
                break
            later += len(numbers)
            if txn_id < info["last_txnid"]:
                now += len(numbers)
            if consecutive < wanted_consecutive:
                consecutive += _count_consecutive(numbers, self._outcome_pages)
            if now >= taken and later >= wanted and consecutive >= wanted_consecutive:
                return True
        return False

    def _allocate(self, wanted: int, used: int) -> int:
        """Allocate the file up to an offset. Return 0, or the error number if the disk is full."""
        if wanted <= self._allocated:
            return 0
        descriptor = self._environment.descriptors[DATA_FILE]
        size, ahead = os.fstat(descriptor).st_size, wanted + min(max(STEP_BYTES, used // 8), 8 * STEP_BYTES)
        if system.MAP_SETS_FILE_SIZE:  # the rest of the file is a hole, and only LMDB may extend it
            size, ahead = max(self._allocated, used), min(ahead, size)
        if self._allocated or not files.has_holes(descriptor):  # copying a file can turn its headroom into holes
            self._allocated = size
        code = 0
        for end in (max(size, ahead), max(size, wanted)):
            try:
                if wanted > self._allocated:
                    files.allocate(descriptor, self._allocated, end)
                    self._allocated, code = end, 0
            except OSError as error:
                if error.errno not in files.NO_SPACE:
                    raise
                code = error.errno
        return code


def _count_consecutive(descending: Iterable[int], length: int) -> int:
    """Return how many of the page numbers can be used in groups of `length` consecutive pages."""
    count = streak = previous = 0
    for number in descending:
        streak = streak + 1 if number == previous - 1 else 1
        previous = number
        if streak == length:
            count, streak = count + length, 0
    return count
