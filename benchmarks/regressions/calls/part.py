"""CPU times against an earlier version. Two processes take turns, so that a slowdown affects both alike."""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benchmarks.regressions.calls import sampler
from benchmarks.support import measure, versions
from benchmarks.support.backends import Backend, on_each_backend
from benchmarks.support.measure import CHECKOUT

CASES = {"calls": sampler.CALLS_COMPARED, "states": sampler.STATES_COMPARED}
SAMPLES_PER_ROUND = 12
IMPORTS_PER_ROUND = 3
_TIMED_IMPORT = "import time; started = time.process_time(); import journal; print(time.process_time() - started)"


def run(options: measure.Options) -> None:
    """Compare this checkout with `--baseline` on each backend."""
    on_each_backend(options, CASES, _print_tables)
    if options.selects("import"):
        _print_import(options)


def _print_tables(options: measure.Options, backend: Backend) -> None:
    for case, workloads in CASES.items():
        if backend.selects(case):
            measure.progress(f"{backend.name}: {case}")
            _print_table(options, backend, workloads)


def _print_table(options: measure.Options, backend: Backend, workloads: sampler.Workloads) -> None:
    assert options.baseline is not None
    samples = 2 if options.quick else SAMPLES_PER_ROUND
    rows = []
    with versions.running_sampler(options.baseline, sampler) as old, versions.running_sampler(CHECKOUT, sampler) as new:
        for label in workloads:
            with ExitStack() as stack:
                cases = {
                    process: stack.enter_context(versions.sampling(process, label, backend.new_location(stack)))
                    for process in (old, new)
                }
                measure.in_rounds(cases, 2)  # Warm up.
                seconds = measure.in_samples(cases, rounds=options.rounds, samples=samples)
            before_us = [1e6 * each for each in seconds[old]]
            after_us = [1e6 * each for each in seconds[new]]
            rows.append([label, *measure.growth(before_us, after_us)])
    measure.print_table(
        f"CPU time of the calling process in microseconds, with {samples} samples per round. Lower is better."
        "\nBoth versions take turns on one core, and a sample lasts about 20 ms. The server's time isn't included.",
        ["Call", "Baseline", "Now", measure.RATIO_COLUMN],
        rows,
    )


def _print_import(options: measure.Options) -> None:
    """Compare the CPU time of `import journal` in a new process."""
    assert options.baseline is not None
    print("\n## Import time")
    with tempfile.TemporaryDirectory(dir=options.disk) as cache:
        paths = {"before": options.baseline.resolve(), "after": CHECKOUT}
        cases = {name: partial(_import_ms, path, cache) for name, path in paths.items()}
        measure.in_rounds(cases, 1)  # Compile the bytecode, which only one of the checkouts may have.
        times = measure.in_rounds(cases, options.rounds * IMPORTS_PER_ROUND)
    measure.print_table(
        "Milliseconds of CPU time in a new process. Lower is better.",
        ["Statement", "Baseline", "Now", measure.RATIO_COLUMN],
        [["`import journal`", *measure.growth(times["before"], times["after"])]],
    )


def _import_ms(checkout: Path, cache: str) -> float:
    variables = {"PYTHONPATH": str(checkout), "PYTHONPYCACHEPREFIX": cache, "PYTHONDONTWRITEBYTECODE": ""}
    return 1000 * float(
        subprocess.check_output([sys.executable, "-P", "-c", _TIMED_IMPORT], env=os.environ | variables)
    )
