"""Timing and reporting, shared by all suites."""

import logging
import mmap
import os
import random
import re
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from statistics import mean, median, quantiles
from typing import Any, TypeVar

K = TypeVar("K")
V = TypeVar("V")

CHECKOUT = Path(__file__).resolve().parents[2]
RATIO_COLUMN = "Ratio, min / median / max"
_REQUIREMENTS = {
    "apscheduler": "'apscheduler[sqlalchemy]<4'",
    "eventsourcing": "'eventsourcing<10'",
    "psycopg": "'psycopg[binary,pool]'",
}
"""The arguments of `pip install` for the optional packages that need more than their name."""


@dataclass(frozen=True)
class Options:
    """The command-line options. `disk` and `memory` are empty directories that are deleted after the part.

    `baseline` is a checkout of an earlier version. `webhooks` are the JSON values in the file `--input`.
    """

    disk: Path
    memory: Path
    quick: bool
    rounds: int
    only: str
    round_trips_ms: Sequence[float]
    baseline: Path | None = None
    webhooks: Sequence[Any] = ()

    def selects(self, case: str) -> bool:
        """Return whether `--only` matches the name of a case."""
        return bool(re.search(self.only, case))


def progress(step: str) -> None:
    """Print the time and the step that starts now to standard error."""
    print(f"{time.strftime('%X')} {step}", file=sys.stderr)


def installed_version(package: str) -> str | None:
    """Return the version of an optional package, or print how to install it."""
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        requirement = _REQUIREMENTS.get(package, package)
        print(f"\nSkipped {package}, which is not installed. To include it, run `pip install {requirement}`.")
        return None


def in_rounds(cases: Mapping[K, Callable[[], V]], rounds: int) -> dict[K, list[V]]:
    """Call each case once per round, and return the results. The order alternates to cancel out drift."""
    results: dict[K, list[V]] = {name: [] for name in cases}
    order = list(cases)
    for _ in range(rounds):
        for name in order:
            results[name].append(cases[name]())
        order.reverse()
    return results


def in_samples(cases: Mapping[K, Callable[[], float]], *, rounds: int, samples: int) -> dict[K, list[float]]:
    """Return each case's mean in each round. Short samples take turns, so that a slowdown affects all cases alike."""
    results = [in_rounds(cases, samples) for _ in range(rounds)]
    return {name: [mean(result[name]) for result in results] for name in cases}


def private_bytes(pid: int) -> int:
    """Return a process's resident memory without mapped files, such as LMDB's, or 0 if the process has ended."""
    try:
        _size, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_bytes().split())
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return (resident - shared) * mmap.PAGESIZE


def throughput(pool: ThreadPoolExecutor, call: Callable[[str], object], callers: int, seconds: float = 0.15) -> float:
    """Return the calls per second of `callers` threads, each of which passes new 40-byte keys for `seconds`."""
    ready, starts = threading.Barrier(callers), []

    def caller(_number: int) -> int:
        count = 0
        ready.wait()
        starts.append(time.perf_counter())
        while not count or time.perf_counter() < starts[0] + seconds:
            call(random.randbytes(20).hex())
            count += 1
        return count

    return sum(pool.map(caller, range(callers))) / (time.perf_counter() - starts[0])


def ratios(numerators: Sequence[float], denominators: Sequence[float]) -> list[float]:
    """Divide two series round by round."""
    return [a / b for a, b in zip(numerators, denominators, strict=True)]


def percentile(values: Sequence[float], percent: int) -> float:
    """Return the value that a percentage of at least two values do not exceed."""
    return quantiles(values, n=100, method="inclusive")[percent - 1]


def flush_time(directory: Path) -> str:
    """Return a sentence with the median time to overwrite and flush one page. Print it with every wall-clock figure."""
    return f"One flush took {flush_seconds(directory) * 1000:.2f} ms."


def flush_seconds(directory: Path) -> float:
    """Return the median time to overwrite and flush one page."""
    flush, times = getattr(os, "fdatasync", os.fsync), []
    with (directory / "flush").open("wb", buffering=0) as file:
        for _ in range(100):
            file.write(bytes(4096))
        os.fsync(file)
        file.seek(0)
        for _ in range(100):
            start = time.perf_counter()
            file.write(b"x" * 4096)
            flush(file)
            times.append(time.perf_counter() - start)
    return median(times)


def spread(values: Sequence[float], spec: str = ".1f") -> str:
    """Format values as minimum / median / maximum."""
    return f"{min(values):{spec}} / **{median(values):{spec}}** / {max(values):{spec}}"


def two_digits(value: float) -> str:
    """Format a value with at most two significant digits."""
    rounded = float(f"{value:.2g}")
    return f"{rounded:,g}"


def compare(rates: Sequence[float], baseline: Sequence[float]) -> list[str]:
    """Return three cells: both median rates, and their ratio."""
    ratio = ratios(rates, baseline)
    return [f"{median(rates):,.0f}", f"{median(baseline):,.0f}", spread(ratio, ".2f")]


def growth(before: Sequence[float], after: Sequence[float]) -> list[str]:
    """Return three cells: both median times, and their ratio."""
    ratio = ratios(after, before)
    medians = [f"{median(series):.2f}" for series in (before, after)]
    return [*medians, spread(ratio, ".2f")]


def verdict(target: str, *, is_met: bool) -> str:
    """Return a cell with a target and whether it was met."""
    return f"{target}: met" if is_met else f"{target}: **missed**"


def print_table(caption: str, header: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    """Print a paragraph and a Markdown table."""
    print(f"\n{caption}\n")
    for row in (header, ["-" * len(title) for title in header], *rows):
        print(f"| {' | '.join(row)} |", flush=True)


def print_aligned(caption: str, header: list[str], rows: list[list[str]]) -> None:
    """Print a table unless it is empty. Pad its cells, so that it is readable in a terminal."""
    if not rows:
        return
    widths = [max(map(len, column)) for column in zip(header, *rows, strict=True)]

    def padded(row: list[str]) -> list[str]:
        return [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]

    print_table(caption, padded(header), map(padded, rows))


@contextmanager
def info_lines(path: Path) -> Iterator[None]:
    """Log with the handler and format of `logging.basicConfig(filename=path, level="INFO")`."""
    logger = logging.getLogger("journal")
    with closing(logging.FileHandler(path, mode="w", encoding="utf-8")) as handler:
        handler.setFormatter(logging.Formatter(logging.BASIC_FORMAT))
        logger.addHandler(handler)
        logger.setLevel(logging.INFO)
        try:
            yield
        finally:
            logger.setLevel(logging.NOTSET)
            logger.removeHandler(handler)
    check_logged(path)


def check_logged(path: Path) -> None:
    """Raise if a log has no events. The journal ignores a logger's errors, so a broken logger would only look fast."""
    if b"operation_committed" not in path.read_bytes():
        raise RuntimeError(f"the journal logged no event to {path}")


def hide_creation_warnings() -> None:
    """Drop the warnings about new journals and about mirrors on the same disk, which the benchmarks create."""
    expected = ("journal_created", "mirror_ineffective")
    logging.getLogger("journal").addFilter(lambda record: not record.getMessage().startswith(expected))
