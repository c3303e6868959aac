"""Flip bytes in the data file of a small journal and check that it never returns wrong data.

`python -m tests.faults.crash.flips --all` tries every byte. If a worker crashes or hangs, its offset is reported and a
new worker continues from the next one.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import mmap
import os
import pathlib
import shutil
import signal
import struct
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, NamedTuple

import lmdb.verify

import journal
from journal import EffectFailedError, EffectUnresolvedError, Journal, JournalError, NotPerformed
from journal._backends.lmdb import pages
from journal.testing.memory import memory_directory
from tests.support.stubs import RecordingLogger, raising

MASKS: Final = (0x01, 0xFF)
"""XOR masks that flip one bit or all bits."""
SECONDS_MAX: Final = 20
"""An offset that takes longer than this counts as a hang."""
PAGE_BYTES: Final = 4_096
HEADER_BYTES: Final = 160
"""Covers a page header with its first row offsets, or all fields of a meta page."""
WORKERS: Final = os.cpu_count() or 1
_U64: Final = struct.Struct("<Q")


class Violation(NamedTuple):
    offset: int
    mask: int
    description: str


class WasCalledError(Exception):
    """Raised by a callback that must not be called."""


Results = dict[str, tuple[list[str], str]]
"""The values and the error name returned by each query."""


def open_journal(path: pathlib.Path, **options: Any) -> Journal:
    return journal.open(
        path, clock=lambda: 1_700_000_000_000_000_000, _map_size=2**20, logger=RecordingLogger(), **options
    )


def build(path: pathlib.Path, scale: int) -> None:
    """Create a journal with a variety of records, stored on branch, leaf and overflow pages."""
    with open_journal(path, create=True) as j:
        for index in range(12 * scale):
            j.append("orders", {"order": index, "text": "o" * 40}, op_id=f"order-{index}", actor="ann")
            j.effect(("mail", index), run=lambda index=index: f"m-{index}", reconcile=never)
        j.append("large", "x" * 6_000, op_id="large")
        j.append_all("bulk", [(f"{index}", "y" * 300) for index in range(10)])
        for index in range(4):
            j.run_effect(f"charge-{index}", lambda: {"receipt": 1})
            j.step(("plan", index), lambda index=index: [index])
        for key, error in (("open", ValueError("500")), ("rejected", NotPerformed("no"))):
            with contextlib.suppress(EffectUnresolvedError, EffectFailedError):
                j.effect(key, run=raising(error), reconcile=never)
        j.save_cursor("reader", 4, stream="orders")


def never(*arguments: Any) -> Any:
    raise WasCalledError


def queries(j: Journal) -> dict[str, Callable[[], Iterable[Any]]]:
    """Return the queries to run against a journal, by name."""
    by_name: dict[str, Callable[[], Iterable[Any]]] = {
        "head": lambda: [j.head()],
        "streams": j.streams,
        "read": j.read,
        "unfinished": j.unfinished,
        "effects": j.effects,
        "cursor": lambda: [j.cursor("reader")],
    }
    for stream in ("orders", "large", "bulk"):
        by_name[f"read {stream}"] = lambda stream=stream: j.read(stream)
    for key in [*(("mail", index) for index in (0, 5, 11)), "charge-0", "charge-3", "open", "rejected"]:
        by_name[f"record {key}"] = lambda key=key: [j.get_effect(key)]
        by_name[f"history {key}"] = lambda key=key: j.store.history(key)
    for index in (0, 5, 11):
        by_name[f"effect {index}"] = lambda index=index: [j.effect(("mail", index), run=never, reconcile=never)]
    by_name["run_effect"] = lambda: [j.run_effect("charge-1", never)]
    by_name["step"] = lambda: [j.step(("plan", 2), never)]
    return by_name


def run_query(query: Callable[[], Iterable[Any]]) -> tuple[list[str], str]:
    """Return a query's values and its error: a class name for a `JournalError`, otherwise a lowercase description."""
    actual: list[str] = []
    try:
        actual.extend(map(repr, query()))
    except WasCalledError:
        return actual, "a settled callback ran again"
    except EffectUnresolvedError as error:
        return actual, "a settled callback ran again" if isinstance(error.__cause__, WasCalledError) else type(
            error
        ).__name__
    except JournalError as error:
        return actual, type(error).__name__
    except Exception as error:
        return actual, f"{type(error).__module__}.{type(error).__name__}: {error}"
    return actual, ""


def run_queries(j: Journal) -> Results:
    return {name: run_query(query) for name, query in queries(j).items()}


def verified_pages(data: bytes) -> Any:
    """Run LMDB's verifier on a valid data file and return it. Its map of live pages has no public API."""
    verifier_class: Any = lmdb.verify._Verifier
    verifier = verifier_class(io.BytesIO(data), len(data))
    problems = verifier.verify()
    assert problems == []
    return verifier


def unused_offsets(data: bytes, used: int) -> set[int]:
    """Return the offsets in free pages and in the unused space of meta, branch and leaf pages."""
    live = verified_pages(data).live
    found: set[int] = set()
    for page, start in enumerate(range(0, used, PAGE_BYTES)):
        number, flags, lower, upper = struct.unpack_from("<Q2xHHH", data, start)
        if page < 2:
            found.update(range(start + HEADER_BYTES, start + PAGE_BYTES))
        elif not live[page]:
            found.update(range(start, start + PAGE_BYTES))
        elif number == page and flags & 3:
            found.update(range(start + lower, start + upper))
    return found


def verify_only_offsets(data: bytes, used: int) -> set[int]:
    """Return the offsets at which only `verify` detects corruption, because it misleads LMDB itself.

    A page number in the current meta page or a branch page may point to a valid older page. A row count may hide rows.
    A row offset or an overflow length may cause a read past the end of the file (SIGBUS) or of the wrong type of page
    (SIGABRT).
    """
    verified = verified_pages(data)
    meta = PAGE_BYTES * (verified.meta.txnid % 2)
    found = {*range(meta + 80, meta + 88), *range(meta + 128, meta + 136)}
    for page in range(2, used // PAGE_BYTES):
        start = page * PAGE_BYTES
        number, flags, lower = struct.unpack_from("<Q2xHH", data, start)
        if not verified.live[page] or number != page or not flags & 3:
            continue
        found.update((start + 12, start + 13))
        found.update(range(start + 16, start + lower))
        for slot in range(start + 16, start + lower, 2):
            node = start + struct.unpack_from("<H", data, slot)[0]
            is_large = struct.unpack_from("<H", data, node + 4)[0] & 1
            if flags & 1:
                found.update(range(node, node + 6))
            elif is_large:
                found.update(range(node, node + 4))
    return found


def find_violation(path: pathlib.Path, baseline: Results, *, reads_detect: bool) -> str:
    """Describe how a corrupt journal misbehaves, or return an empty string if it does not."""
    try:
        j = open_journal(path)
    except JournalError:
        return ""
    except Exception as error:
        return f"open raised {type(error).__module__}.{type(error).__name__}: {error}"
    try:
        if not reads_detect and next(j.store.verify(), None):
            return ""
        is_equal = True
        for name, query in queries(j).items():
            actual, raised = run_query(query)
            expected = baseline[name][0]
            if raised and not raised[0].isupper():
                return f"{name}: {raised}"
            if not (actual == expected[: len(actual)] if raised else actual == expected):
                return f"{name} returned {actual}, expected {expected}"
            # Verify at once, because a later write may repair the row.
            if raised and is_equal and next(j.store.verify(), None) is None:
                return "a query failed but verify found nothing"
            is_equal = is_equal and not raised
    finally:
        j.close()
    return ""


def work(data: bytes, used: int, baseline: Results, flips: list[tuple[int, int]], shared: mmap.mmap) -> None:
    """Try each flip. Write progress to `shared` and violations to standard output."""
    directory = memory_directory()
    try:
        file = directory / "data.mdb"
        file.write_bytes(data)
        # After it finds a corrupt page, `verify` starts an interpreter to add details. The page fuzzer covers that.
        pages.verify_directory = lambda directory: iter(())
        verify_only = verify_only_offsets(data, used)
        for index, (offset, mask) in enumerate(flips):
            _U64.pack_into(shared, 0, index + 1)
            signal.alarm(SECONDS_MAX)
            corrupt = bytearray(data)
            corrupt[offset] ^= mask
            with file.open("r+b") as output:  # Overwriting is cheaper than allocating a new file.
                output.write(corrupt)
            description = find_violation(directory, baseline, reads_detect=offset not in verify_only)
            if description:
                os.write(1, f"{offset} {mask} {description[:300]}\n".encode())
        signal.alarm(0)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def try_flips(data: bytes, used: int, baseline: Results, flips: list[tuple[int, int]]) -> Iterator[Violation]:
    """Try the flips in a child process, and replace the child if it crashes."""
    shared = mmap.mmap(-1, _U64.size)
    while flips:
        reading, writing = os.pipe()
        child = os.fork()
        if not child:
            os.dup2(writing, 1)
            os.close(reading)
            with contextlib.suppress(BaseException):
                work(data, used, baseline, flips, shared)
                os._exit(0)
            os._exit(1)
        os.close(writing)
        with os.fdopen(reading, encoding="utf-8", errors="replace") as lines:
            for line in lines:
                offset_text, changed, description = line.rstrip("\n").split(" ", 2)
                yield Violation(int(offset_text), int(changed), description)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        done = _U64.unpack_from(shared)[0]
        if not done:  # Another child would fail in the same way, forever.
            raise RuntimeError(f"the worker ended with status {status} before its first flip")
        if status:
            name = signal.Signals(-status).name if status < 0 else f"exit {status}"
            offset, mask = flips[done - 1]
            yield Violation(offset, mask, f"the process died: {name}")
        flips = flips[done:] if status else []


def build_sample(scale: int = 1) -> tuple[bytes, int, Results]:
    """Build a valid journal. Return its data file, the number of bytes in use and the expected query results."""
    with tempfile.TemporaryDirectory() as directory:
        path = pathlib.Path(directory) / "journal"
        build(path, scale)
        with open_journal(path) as j:
            assert list(j.store.verify()) == []
            used = j.store.stats().used_bytes
            baseline = run_queries(j)
        return (path / "data.mdb").read_bytes(), used, baseline


def violations(flips: list[tuple[int, int]], data: bytes, used: int, baseline: Results) -> list[Violation]:
    """Try the `(offset, mask)` pairs with one worker per CPU."""
    parts = [flips[index::WORKERS] for index in range(WORKERS)]
    with ThreadPoolExecutor(WORKERS) as pool:
        found = pool.map(lambda part: list(try_flips(data, used, baseline, part)), parts)
        return sorted(violation for part in found for violation in part)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--all", action="store_true", help="flip every byte")
    parser.add_argument("--step", type=int, default=101, help="without --all, flip every STEP-th byte")
    parser.add_argument("--first", type=int, default=0, help="first offset")
    parser.add_argument("--last", type=int, default=None, help="end offset (exclusive)")
    parser.add_argument("--skip-unused", action="store_true", help="skip free pages and unused space within pages")
    options = parser.parse_args(arguments)
    data, used, baseline = build_sample()
    offsets = range(options.first, options.last or used, 1 if options.all else options.step)
    skipped = unused_offsets(data, used) if options.skip_unused else set()
    flips = [(offset, mask) for offset in offsets if offset not in skipped for mask in MASKS]
    print(f"{len(flips)} flips in {used} bytes")
    found = violations(flips, data, used, baseline)
    for violation in found:
        print(
            f"byte {violation.offset} (page {violation.offset // PAGE_BYTES} + "
            f"{violation.offset % PAGE_BYTES}) ^ {violation.mask:#04x}: {violation.description}"
        )
    print(f"{len(found)} violations")
    return min(len(found), 1)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
