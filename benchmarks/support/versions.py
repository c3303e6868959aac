"""Processes that run the library of a given checkout. They load this module first, so it must not import `journal`."""

import importlib
import json
import logging
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context
from pathlib import Path
from types import ModuleType
from typing import Any


def new_process(checkout: Path) -> ProcessPoolExecutor:
    """Return a process that calls functions with the library of a checkout."""
    return ProcessPoolExecutor(1, get_context("spawn"), _prepare_process, (checkout,))


def _prepare_process(checkout: Path) -> None:
    """Import the library from a checkout, and turn off the log lines of all systems, except for errors."""
    logging.disable(logging.WARNING)
    sys.stdout = sys.stderr
    sys.path.insert(0, str(checkout))
    for package in ("recovery", "journal"):
        imported = Path(importlib.import_module(package).__path__[0])
        if imported != checkout / package:
            raise RuntimeError(f"the benchmark imported {imported} instead of the library in {checkout}")
    del sys.path[0]


@contextmanager
def running_sampler(checkout: Path, program: ModuleType) -> Iterator[Any]:
    """Run a sampler with the library of a checkout, and yield its process."""
    checkout = checkout.resolve()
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
    """Start a workload in a sampler, and yield a function that takes a sample."""

    def ask(line: str) -> str:
        print(line, file=process.stdin, flush=True)
        return str(process.stdout.readline())

    print(json.dumps([workload, location]), file=process.stdin)
    yield lambda: float(ask("sample"))
    ask("close")
