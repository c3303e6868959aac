"""The CPU time of paying refused payouts with one command, beside a running consumer."""

from __future__ import annotations

import contextlib
import logging
import multiprocessing
import shlex
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Final

from typer.testing import CliRunner

import journal
from journal.cli.app import app

_RATIO_MAX: Final = 15
"""For ten times as many payouts."""


class _NoFundsError(Exception):
    pass


@contextlib.contextmanager
def refused_payouts(location: str, count: int) -> Iterator[Callable[[], float]]:
    """Let a bank refuse payouts, and yield a function that pays them and returns its CPU time in seconds.

    Afterwards, check that each was paid once, in order.
    """
    paid: list[int] = []
    has_funds = threading.Event()
    is_done = threading.Event()

    def pay(number: int) -> None:
        if not has_funds.is_set():
            raise _NoFundsError("the balance is too low")
        paid.append(number)
        if len(paid) == count:
            is_done.set()

    def intents(event: journal.Committed) -> list[journal.Intent]:
        key = event.effect_key("pay")
        return [journal.Intent(key, partial(pay, event.data), idempotent=False, permanent=(_NoFundsError,))]

    def repair(command: str) -> float:
        started = time.process_time() + operator.submit(time.process_time).result()
        operator.submit(_run, command).result()
        is_done.wait(120)
        return time.process_time() + operator.submit(time.process_time).result() - started

    # One process runs all commands, so that the time of its imports does not improve the ratio.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as operator, journal.open(location) as j:
        j.append_all("payouts", [(f"payout-{number}", number) for number in range(count)])
        j.recover("payouts", intents=intents)
        has_funds.set()
        show = _last_command(operator.submit(_run, f"journal status {shlex.quote(location)}").result())
        resolve = _last_command(operator.submit(_run, show).result())
        with j.consumer("payouts", intents=intents):
            yield partial(repair, resolve)
    if paid != list(range(count)):
        raise RuntimeError(f"expected {count} payouts in order, but got {paid}")


def _run(command: str) -> str:
    result = CliRunner().invoke(app, shlex.split(command)[1:], catch_exceptions=False)
    if result.exit_code and not result.stdout.startswith("Action required"):
        raise RuntimeError(result.output)
    return result.stdout


def _last_command(output: str) -> str:
    return [line for line in output.splitlines() if line.lstrip().startswith("journal ")][-1]


def _cpu_seconds(url: str | None, count: int) -> float:
    with tempfile.TemporaryDirectory() as directory:
        location = directory if url is None else f"{url}?schema=repair_{uuid.uuid4().hex}"
        with refused_payouts(location, count) as repair:
            return repair()


def main(url: str | None = None) -> int:
    """Print the times and their ratio, and return the exit status."""
    logging.getLogger().addHandler(logging.NullHandler())
    few = _cpu_seconds(url, 100)
    many = _cpu_seconds(url, 1000)
    print(f"100 payouts: {few:.2f} s, 1,000 payouts: {many:.2f} s, ratio: {many / few:.1f} (at most {_RATIO_MAX})")
    return int(many / few > _RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
