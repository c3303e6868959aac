"""The cost of a mirror on LMDB: the time of appends, and the time and memory of a restore."""

import contextlib
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import journal
from benchmarks.support.measure import (
    RATIO_COLUMN,
    Options,
    flush_time,
    growth,
    in_rounds,
    print_aligned,
    print_table,
    private_bytes,
    throughput,
)

THREADS = 32
EVENT = {"item": "a book with a rather long title", "cents": 1_999}


@contextlib.contextmanager
def _new_journal(parent: Path, *, has_mirror: bool) -> Iterator[journal.Journal]:
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        mirror = Path(directory, "mirror")
        mirror.mkdir()
        with journal.open(Path(directory, "journal"), mirror=mirror if has_mirror else None, create=True) as j:
            yield j


def _append_milliseconds(j: journal.Journal, callers: int, seconds: float) -> float:
    with ThreadPoolExecutor(callers) as pool:
        return 1_000 * callers / throughput(pool, lambda key: j.append("orders", EVENT, op_id=key), callers, seconds)


def print_appends(options: Options, seconds: float = 1.0) -> None:
    """Compare appends with and without a mirror. The rounds share their journals, so that the files can switch."""
    seconds = 0.02 if options.quick else seconds
    rows = []
    for label, callers in {"One caller": 1, f"{THREADS} threads": THREADS}.items():
        with _new_journal(options.disk, has_mirror=False) as plain, _new_journal(options.disk, has_mirror=True) as safe:
            cases = {j: partial(_append_milliseconds, j, callers, seconds) for j in (plain, safe)}
            results = in_rounds(cases, options.rounds)
            rows.append([label, *growth(results[plain], results[safe])])
    print_aligned(
        f"The cost of a mirror: append latency in ms on LMDB, in {options.rounds} rounds of "
        f"{seconds:g} s. Both directories are on one disk. Logging is off. {flush_time(options.disk)}",
        ["Appends", "Without", "With a mirror", RATIO_COLUMN],
        rows,
    )


@contextlib.contextmanager
def _backup_and_mirror(options: Options, orders: int) -> Iterator[tuple[Path, Path]]:
    """Yield a backup and a mirror of one journal. Each record has its own commit, which is the mirror's worst case."""
    with _new_journal(options.memory, has_mirror=True) as j, tempfile.TemporaryDirectory(dir=options.disk) as directory:
        for number in range(orders):
            event = j.append(f"order-{number}", EVENT, op_id="placed")
            j.effect(event.effect_key("charge"), run=lambda: "receipt")
        backup, mirror = Path(directory, "backup"), Path(directory, "mirror")
        j.store.backup(backup)
        shutil.copytree(Path(j.path).with_name("mirror"), mirror)
        yield backup, mirror


def _restore_seconds(source: Path) -> float:
    with tempfile.TemporaryDirectory(dir=source.parent) as target:
        started = time.perf_counter()
        journal.restore(source, target)
        return time.perf_counter() - started


def _restore_megabytes(source: Path) -> float:
    """Restore in a new process, and return the peak of its memory without mapped files."""
    program = "import journal, sys; journal.restore(*sys.argv[1:])"
    peak_bytes = 0
    with tempfile.TemporaryDirectory(dir=source.parent) as target:
        process = subprocess.Popen([sys.executable, "-c", program, source, target])
        while process.poll() is None:
            peak_bytes = max(peak_bytes, private_bytes(process.pid))
            time.sleep(0.005)
    if process.returncode:
        raise RuntimeError(f"the restore from {source} failed")
    return peak_bytes / 1e6


def _print_restores(options: Options) -> None:
    rows = []
    for orders in (20,) if options.quick else (8_000, 24_000):
        with _backup_and_mirror(options, orders) as (backup, mirror):
            cases = {source: partial(_restore_seconds, source) for source in (backup, mirror)}
            results = in_rounds(cases, options.rounds)
            rows.append([f"{orders:,}", *growth(results[backup], results[mirror]), f"{_restore_megabytes(mirror):.0f}"])
    print_table(
        "Restore time in seconds, for orders with an event and an effect in three commits. "
        "The memory is the peak of a process that restores from the mirror, without mapped pages."
        "\nThe table compares restoring from a mirror with restoring from a backup. Lower is better.",
        ["Orders", "From a backup", "From the mirror", RATIO_COLUMN, "Memory, MB"],
        rows,
    )


def run(options: Options) -> None:
    """Run the selected cases."""
    if options.selects("append"):
        print_appends(options)
    if options.selects("restore"):
        _print_restores(options)
