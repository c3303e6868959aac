"""Opening time, memory and disk space as a journal grows. Linux only, because it reads `/proc`."""

import multiprocessing
import shutil
import time
import tracemalloc
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from statistics import median

import journal
from benchmarks import workloads
from benchmarks.measure import Options, at_most, flush_time, print_table, spread
from journal._codec.keys import encode_key
from journal._format.records import ACCEPTED, AT_MOST_ONCE, INTENT, PRECEDING, VIA_RUN, EffectEntry
from journal._store import Pending, Write

UNFINISHED = 100


def run(options: Options) -> None:
    """Compare a small journal with a large one."""
    rows, memory = [], []
    for size in (1000, 2000 if options.quick else 1_000_000):
        _fill(options.memory / str(size), size)
        path = shutil.move(options.memory / str(size), options.disk / str(size))
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            times, megabytes = pool.submit(_open_and_use, Path(path), 10 if options.quick else 500).result()
        memory.append(megabytes)
        name = f"Open {size:,} effects and list {UNFINISHED} unfinished ones, ms (min / median / max)"
        rows.append([name, spread(times), at_most(median(times), 50)])
        rows.append([f"Process memory with {size:,} effects, MB", f"{megabytes:.1f}", ""])
    growth = memory[1] / memory[0]
    rows.append(["Ratio of the two memory figures", f"{growth:.2f}", at_most(growth, 1.1)])
    for size in (100,) if options.quick else (1000, 5000):
        peak = _recovery_peak(options.memory / f"recover-{size}", size)
        rows.append([f"Peak allocation while recovering {size:,} operations, MB", f"{peak / 1e6:.2f}", ""])
    space = _bytes_per_effect(options.memory / "space", 100 if options.quick else 10_000)
    rows.append(["Used bytes per accepted effect (40-byte key and proof)", f"{space:.0f}", at_most(space, 450)])
    print_table(
        f"The files are in the page cache, which process memory does not include. {flush_time(options.disk)}",
        ["Measurement", "Result", "Target"],
        rows,
    )


def _fill(path: Path, size: int) -> None:
    """Write effects directly to the store, which is several times faster than running them."""
    keys, now, proof = sorted(workloads.random_keys(size)), time.time_ns(), f'"{workloads.PROOF}"'.encode()
    with journal.open(path) as j:
        store = j._store  # noqa: SLF001 - the public API has no bulk import
        fields = (now, 1, AT_MOST_ONCE, store.owner)
        for start in range(0, size, 1000):
            records = []
            for number, key in enumerate(map(encode_key, keys[start : start + 1000]), start):
                records.append(EffectEntry(INTENT, key, now, 0, *fields))
                if number % (size // UNFINISHED):
                    records.append(
                        EffectEntry(
                            ACCEPTED,
                            key,
                            now,
                            PRECEDING,
                            *fields,
                            via=VIA_RUN,
                            proof=proof,
                        )
                    )
            pending = Pending(Write(records=records))
            store.commit([pending].copy, time.monotonic() + 60)
            if isinstance(pending.result, BaseException):
                raise pending.result


def _open_and_use(path: Path, effects: int) -> tuple[list[float], float]:
    """Return the milliseconds of several opens, and the anonymous memory in MB after running and reusing effects."""
    times = []
    for _ in range(7):
        start = time.perf_counter()
        with journal.open(path) as j:
            found = len(j.unfinished())
            times.append((time.perf_counter() - start) * 1000)
        if found != UNFINISHED:
            raise RuntimeError(f"expected {UNFINISHED} unfinished effects, found {found}")
    with journal.open(path) as j:
        for key in workloads.random_keys(effects) * 2:
            j.effect(key, run=workloads.send)
        kibibytes = Path("/proc/self/status").read_text().partition("RssAnon:")[2].split()[0]
    return times, int(kibibytes) * 1024 / 1e6


def _recovery_peak(path: Path, size: int) -> int:
    with journal.open(path, operation=workloads.Charge) as j:
        j.append_all("orders", workloads.charges(size))
        tracemalloc.start()
        j.recover(0, intents=workloads.intents)
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    return peak


def _bytes_per_effect(path: Path, size: int) -> float:
    with journal.open(path) as j:
        for key in workloads.random_keys(size):
            j.effect(key, run=workloads.send)
        return j.stats().used_bytes / size
