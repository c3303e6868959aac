"""CPU times against an earlier version. Two processes take turns, so that both meet the same speed of the machine."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import mean
from types import ModuleType
from typing import Any

from benchmarks.regressions.calls import sampler
from benchmarks.support import measure
from benchmarks.support.measure import CHECKOUT

SAMPLES_PER_ROUND = 12
IMPORTS_PER_ROUND = 3
_TIMED_IMPORT = "import time; started = time.process_time(); import journal; print(time.process_time() - started)"


def print_table(
    options: measure.Options, checkout: Path, new_location: Callable[[ExitStack], str], workloads: sampler.Workloads
) -> None:
    """Compare this checkout with another, in one kind of store."""
    samples = 2 if options.quick else SAMPLES_PER_ROUND
    rows = []
    with started(checkout.resolve(), sampler) as old, started(CHECKOUT, sampler) as new:
        for label in workloads:
            with ExitStack() as stack:
                cases = {each: stack.enter_context(sampling(each, label, new_location(stack))) for each in (old, new)}
                measure.in_rounds(cases, 2)  # Warm up.
                rounds = [measure.in_rounds(cases, samples) for _ in range(options.rounds)]
            before = [mean(times[old]) for times in rounds]
            after = [mean(times[new]) for times in rounds]
            rows.append([label, *measure.growth(before, after)])
    measure.print_table(
        f"Microseconds of the calling process's CPU time, with {samples} samples in each round. Lower is better.",
        ["Call", "Baseline", "Now", measure.RATIO_COLUMN],
        rows,
    )


def print_import(options: measure.Options, checkout: Path) -> None:
    """Compare the CPU time of `import journal` in a new process."""
    with tempfile.TemporaryDirectory(dir=options.disk) as cache:
        paths = {"before": checkout.resolve(), "after": CHECKOUT}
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


@contextmanager
def started(checkout: Path, program: ModuleType) -> Iterator[Any]:
    """Run a sampler with the library of a checkout, and yield its process."""
    command = [sys.executable, "-B", "-P", str(program.__file__)]
    environment = os.environ | {"PYTHONPATH": str(checkout), "PYTHONHASHSEED": "0"}
    process: Any = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, text=True)
    with process:
        imported = Path(process.stdout.readline().strip())
        if imported.parent != checkout / "journal":
            raise RuntimeError(f"the sampler imported {imported} instead of the library in {checkout}")
        yield process


@contextmanager
def sampling(process: Any, workload: object, location: str) -> Iterator[Callable[[], float]]:
    """Start a workload in a sampler, and yield a function that takes a sample in microseconds."""

    def ask(line: str) -> str:
        print(line, file=process.stdin, flush=True)
        return str(process.stdout.readline())

    print(json.dumps([workload, location]), file=process.stdin)
    yield lambda: float(ask("sample")) * 1e6
    ask("close")
