"""Run a library's commands in a second process, on behalf of the callers in the service's process."""

import importlib
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

from benchmarks.latency.requests import cpu
from benchmarks.support import versions

_WAIT_SECONDS_MAX = 60


class Commands(NamedTuple):
    """A function that returns when the other process has run a command, and one that returns its CPU seconds."""

    book: Callable[[int], object]
    cpu: Callable[[], float]


@contextmanager
def commands(checkout: Path, library: str, location: str, callers: int) -> Iterator[Commands]:
    """Start a process that has a pipe and a thread for each caller."""
    pipes = [Pipe() for _ in range(callers)]
    idle: SimpleQueue[Connection] = SimpleQueue()
    for near, _ in pipes:
        idle.put(near)

    def book(number: int) -> None:
        pipe = idle.get()
        try:
            pipe.send(number)
            if not pipe.poll(_WAIT_SECONDS_MAX):
                raise TimeoutError(f"the second process did not finish command {number}")
            pipe.recv()
        finally:
            idle.put(pipe)

    with versions.new_process(checkout) as pool:
        pid = pool.submit(os.getpid).result()
        serving = pool.submit(_serve, library, location, [far for _, far in pipes])
        try:
            yield Commands(book, lambda: cpu.process_seconds(pid))
        finally:
            for near, _ in pipes:
                near.send(None)
            serving.result()


def _serve(library: str, location: str, pipes: list[Connection]) -> None:
    module = importlib.import_module(f"benchmarks.latency.requests.with_{library}")
    with module.caller(location) as book, ThreadPoolExecutor(len(pipes)) as threads:

        def answer(pipe: Connection) -> None:
            for number in iter(pipe.recv, None):
                book(number)
                pipe.send(number)

        list(threads.map(answer, pipes))
