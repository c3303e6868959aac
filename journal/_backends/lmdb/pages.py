"""Checks LMDB 0.9's pages without opening the file in LMDB, and lists the free ones.

LMDB trusts its pages, and a corrupt one can kill the process. The records of a suspect file are therefore verified in a
subprocess, and a crash of that subprocess is reported as a `Finding`.
"""

from __future__ import annotations

import contextlib
import errno
import os
import struct
import subprocess
import sys
from collections.abc import Iterator, Sequence
from typing import Final

import lmdb.verify
import msgspec

from journal._backends.lmdb import paths
from journal._base.support import files
from journal.errors import JournalBusyError, JournalFullError, UnsupportedFormatError
from journal.values import Finding

STARTED: Final = "journal verify: started"
FINISHED: Final = "journal verify: finished"

_TIMEOUT_SECONDS: Final = 600
_BYTES_PER_SECOND_MIN: Final = 100_000
"""The file size divided by this rate is added to the timeout. Normal verification is over 100 times faster."""
_META_ATTEMPTS: Final = 20
"""How often to try reading the meta pages, which a commit by another process can change during the read."""
_VERIFY_ATTEMPTS: Final = 3
"""The binding's verifier reads the file's size before the meta pages. A commit in between can cause a false finding."""

_HEADER: Final = struct.Struct("<10xHH2x")  # MDB_page: flags, end of the node offsets
_NODE: Final = struct.Struct("<IHH")  # MDB_node: size and flags (in a branch, the child's number), key size
_U64: Final = struct.Struct("<Q")
_NO_PAGE: Final = 2**64 - 1
_BRANCH: Final = 1
_OVERFLOW: Final = 1
_PARSE_ERRORS: Final = (
    lmdb.verify.VerifyError,
    UnsupportedFormatError,
    struct.error,
    ArithmeticError,
    LookupError,
    ValueError,
    RecursionError,
)
_FROZEN_MESSAGE: Final = "a frozen application cannot start the verifying process. Run `journal store verify` instead"
_MAIN: Final = (
    "import gc, sys; sys.path[:] = sys.argv[2:]; from journal._backends.lmdb.verify_main import main; "
    "main(sys.argv[1]); gc.freeze()"
)
"""The subprocess's program. `gc.freeze` spares it the collection of all its modules at exit."""


def verify_directory(directory: str) -> Iterator[Finding]:
    """Verify a journal in a subprocess, even if it cannot be opened.

    Raises:
        FileNotFoundError: The directory has no data file.
        PermissionError: The lock file is not writable.
        JournalFullError: The lock file is missing, and the disk is full.
        UnsupportedFormatError: A file is not a regular file, or the journal has another format or a higher level.
        JournalBusyError: Another process kept the journal from being opened, usually during a vacuum.
        ChildProcessError: The subprocess could not be started.
    """
    paths.check_regular_files(directory)
    data_bytes = os.path.getsize(os.path.join(directory, paths.DATA_FILE))
    # The subprocess would report these as corruption.
    paths.check_reader_access(directory)
    if paths.LMDB_LOCK_FILE not in os.listdir(directory) and paths.is_disk_full(directory):
        raise JournalFullError(directory, f"there is no space to create {paths.LMDB_LOCK_FILE}")
    lines, ending = _run_verifier(directory, data_bytes)
    findings, last_message = [], ""
    for line in lines:
        if line.startswith('["') and line.endswith('"]'):
            findings.append(Finding(*msgspec.json.decode(line)))
        elif line.startswith('{"pid"'):
            busy = JournalBusyError(directory, **msgspec.json.decode(line))
            if not findings:
                raise busy
            findings.append(Finding("file", None, str(busy)))
        elif line.startswith('{"found"'):
            raise UnsupportedFormatError(directory, **msgspec.json.decode(line))
        elif line and line != STARTED:
            last_message = f" ({line})"
    problem = f"the verifying process {ending}{last_message}"
    if STARTED not in lines:
        advice = "Set sys.executable to a Python that can import journal"
        raise ChildProcessError(errno.ECHILD, f"{problem}. {advice}", directory)
    return iter(findings if FINISHED in lines else [*findings, Finding("file", None, problem)])


def _run_verifier(directory: str, data_bytes: int) -> tuple[list[str], str]:
    """Return the output of the subprocess and a description of how it ended."""
    if getattr(sys, "frozen", False):  # sys.executable would start the application again.
        raise ChildProcessError(errno.ECHILD, _FROZEN_MESSAGE, directory)
    timeout = _TIMEOUT_SECONDS + data_bytes // _BYTES_PER_SECOND_MIN
    try:
        result = subprocess.run(  # noqa: S603 - runs this package in this interpreter
            [sys.executable, "-P", "-c", _MAIN, directory, *map(str, sys.path)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=timeout,
            check=False,
        )
        output, ending = result.stdout, f"exited with status {result.returncode}"
    except subprocess.TimeoutExpired as error:
        output, ending = error.stdout or b"", f"timed out after {timeout} seconds"
    except OSError as error:
        if error.errno is None:
            raise
        output, ending = b"", f"could not be started ({error})"
    return output.decode(errors="replace").replace("\r\n", "\n").split("\n"), ending


def check_data_file(path: str) -> None:
    """Raise `UnsupportedFormatError` if a data file is empty, foreign or truncated, or has corrupt meta pages."""
    found = ""
    for _ in range(_META_ATTEMPTS):
        first, second = metas = paths.read_metas(path)
        # A short file can be valid, because free pages at its end may never have been written.
        is_short = os.path.getsize(path) < (max(first.last_page, second.last_page) + 1) * first.page_bytes
        if abs(first.txn_id - second.txn_id) != 1:
            found = "a corrupt data file (its meta pages are not consecutive)"
        elif is_short and (findings := check_pages(path)):
            found = f"a truncated data file ({findings[0].problem})"
        else:
            return
        if paths.read_metas(path) == metas:
            break
    raise paths.unsupported(os.path.dirname(path), found)


def check_pages(path: str) -> list[Finding]:
    """Check the pages of the latest commit. If there may be writers, hold a read transaction to prevent page reuse."""
    problems: list[str] = []
    for _ in range(_VERIFY_ATTEMPTS):
        try:
            metas = paths.read_metas(path)
            problems = lmdb.verify.verify(path, subdir=False)  # type: ignore[no-untyped-call]  # it has no annotations
            problems = problems or _check_branch_keys(path, metas)
            if not problems or paths.read_metas(path) == metas:
                break
        except _PARSE_ERRORS as error:
            problems = [f"{type(error).__name__}: {error}"]
    return [Finding("file", None, problem) for problem in problems]


def _check_branch_keys(path: str, metas: list[paths.Meta]) -> list[str]:
    """Compare the keys of branch pages with their children, which the binding's verifier omits."""
    meta = max(metas, key=lambda meta: meta.txn_id)
    stack: list[tuple[int, bytes, bytes | None]] = [(meta.main_root, b"", None)]
    with open(path, "rb", buffering=0) as file:
        while stack and meta.main_root != _NO_PAGE:
            number, low, high = stack.pop()
            page = files.read_at(file.fileno(), meta.page_bytes, number * meta.page_bytes)
            is_branch, offsets = _parse_page(page)
            if is_branch:
                nodes = [_parse_node(page, offset) for offset in offsets]
                keys = [low, *(key for _, key in nodes[1:])]  # the first child has no key
                stack += zip((child for child, _ in nodes), keys, [*keys[1:], high], strict=True)
            else:
                keys = [_parse_node(page, offset)[1] for offset in (*offsets[:1], *offsets[-1:])]
            if keys and (keys[0] < low or (high is not None and keys[-1] >= high)):
                return [f"page {number} has keys outside the range that its parent page assigns to it"]
    return []


def free_pages(path: str) -> list[tuple[int, Sequence[int]]]:
    """Return `(transaction ID, numbers of the pages it freed)` pairs, oldest first. The caller holds the writer lock.

    The binding does not expose the free list. Its page counts are not enough, because a large outcome needs consecutive
    pages. If the list is corrupt, only its readable start is returned.
    """
    meta = max(paths.read_metas(path), key=lambda meta: meta.txn_id)
    found: list[tuple[int, Sequence[int]]] = []
    stack, seen = [meta.free_root], set()
    with open(path, "rb", buffering=0) as file, contextlib.suppress(struct.error):
        while stack and (number := stack.pop()) <= meta.last_page and number not in seen:
            seen.add(number)
            page = files.read_at(file.fileno(), meta.page_bytes, number * meta.page_bytes)
            is_branch, offsets = _parse_page(page)
            if is_branch:
                stack += [_parse_node(page, offset)[0] for offset in reversed(offsets)]
                continue
            for offset in offsets:
                size, flags, _ = _NODE.unpack_from(page, offset)
                txn_id, first = struct.unpack_from("<QQ", page, offset + _NODE.size)
                data = page[offset + _NODE.size + 8 :][:size]
                if flags & _OVERFLOW and max(first, size // 8) <= meta.last_page:
                    data = files.read_at(file.fileno(), size, first * meta.page_bytes + _HEADER.size)
                found.append((txn_id, struct.unpack_from(f"<{_U64.unpack_from(data)[0]}Q", data, 8)))
    return found


def _parse_page(page: bytes) -> tuple[bool, Sequence[int]]:
    """Return whether a page is a branch, and the offsets of its nodes."""
    flags, end = _HEADER.unpack_from(page)
    return bool(flags & _BRANCH), struct.unpack_from(f"<{(end - _HEADER.size) // 2}H", page, _HEADER.size)


def _parse_node(page: bytes, offset: int) -> tuple[int, bytes]:
    """Return the child's page number (in a branch) and the key."""
    low, high, key_bytes = _NODE.unpack_from(page, offset)
    return low | high << 32, page[offset + _NODE.size : offset + _NODE.size + key_bytes]
