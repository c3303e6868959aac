"""Make system calls fail while a journal with a mirror commits and vacuums, then check both directories.

`python -m tests.faults.powerloss.mirror.syscall_errors` fails each call, both alone and together with the next one,
which may be the call that withdraws a frame.
"""

from __future__ import annotations

import errno
import functools
import itertools
import logging
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import lmdb
import msgspec

import journal
from journal.testing.memory import temporary_directory
from tests.faults.powerloss.mirror.checker import DISKS, JOURNAL, MIRROR, violations
from tests.faults.powerloss.syscall_errors import read_marks
from tests.faults.powerloss.trace import MARKS, mark, record

MODULE: Final = "tests.faults.powerloss.mirror.syscall_errors"
CALLS: Final = ("fdatasync", "pwrite64", "ftruncate")
ERRORS: Final = ("EIO", "ENOSPC")


class Outcome(msgspec.Struct):
    """Whether the failing call was reached, the errors that the service got, and any violations."""

    was_injected: bool
    errors: list[str]
    violations: list[str]


def serve(root: Path, emit: Callable[..., None], *, can_reopen: bool) -> None:
    """Append, vacuum and append again."""
    with journal.open(root / JOURNAL, create=True) as j:
        if not can_reopen:
            vars(lmdb)["open"] = _fail
        _append(j, "first", emit)
        try:
            j.store.vacuum()
        except (journal.JournalError, OSError) as error:
            emit("rejected", type(error).__name__)
        _append(j, "second", emit)


def _fail(*_: object, **__: object) -> None:
    raise OSError(errno.EIO, "the disk has failed")


def _append(j: journal.Journal, op_id: str, emit: Callable[..., None]) -> None:
    try:
        event = j.append("notes", op_id, op_id=op_id)
    except journal.JournalError as error:
        if getattr(error, "may_have_committed", False):
            emit("rejected", "may have committed")
        else:
            emit("rejected", type(error).__name__)
            emit("refused", op_id)
    else:
        emit("appended", op_id, event.sequence, event.position)


def run_with_failure(call: str, error: str, first: int, last: int, *, can_reopen: bool = True) -> Outcome:
    """Run the service while the calls from number `first` to `last` fail."""
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    with temporary_directory() as root:
        for name in (*DISKS, MIRROR):
            (root / name).mkdir()
        journal.open(root / JOURNAL, mirror=root / MIRROR, create=True).close()
        log = root / "log"
        inject = f"{call}:error={error}:when={first}..{last}"
        record([sys.executable, "-m", MODULE, str(root), str(can_reopen)], log, calls=f"write,{call}", inject=inject)
        expectations, errors = read_marks(log)
        return Outcome("(INJECTED)" in log.read_text(), errors, list(violations(root, "commits", expectations)))


def main() -> int:
    tried = failed = 0
    for error, call, further in itertools.product(ERRORS, CALLS, (0, 1)):
        for first in itertools.count(1):
            outcome = run_with_failure(call, error, first, first + further)
            if not outcome.was_injected:
                break
            tried += 1
            failed += bool(outcome.violations)
            summary = f"{call} {error} {first}..{first + further}: {outcome.errors}"
            print(summary, *outcome.violations, sep="\n  ", flush=True)
    print(f"{tried} failures, {failed} with violations")
    return min(failed, 1)


if __name__ == "__main__":
    if len(sys.argv) == 1:
        sys.exit(main())
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    serve(Path(sys.argv[1]), functools.partial(mark, os.open(MARKS, os.O_WRONLY)), can_reopen=sys.argv[2] == "True")
