"""The CPU time of retrying permanently failed payouts with one command, beside a running consumer."""

from __future__ import annotations

import contextlib
import logging
import multiprocessing
import shlex
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Final

from typer.testing import CliRunner

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend
from journal.cli.app import app

_RATIO_MAX: Final = 15
"""For ten times as many payouts."""


class _NoFundsError(Exception):
    pass


@contextlib.contextmanager
def failed_payouts(location: str, count: int) -> Iterator[Callable[[], float]]:
    """Let a bank decline payouts, and yield a function that pays them and returns its CPU time in seconds.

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
    with (
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as operator,
        journal.open(location, create=True) as j,
    ):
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


def run(options: measure.Options) -> None:
    """Compare a small repair with one that is ten times as large, once on each backend."""
    logging.disable()  # Every failed payout would be logged.
    try:
        on_each_backend(options, ["repair"], _print_table)
    finally:
        logging.disable(logging.NOTSET)


def _print_table(options: measure.Options, backend: Backend) -> None:
    few, many = (10, 100) if options.quick else (100, 1_000)
    seconds = {}
    for count in (few, many):
        with failed_payouts(backend.new_location(), count) as repair:
            seconds[count] = repair()
    ratio = seconds[many] / seconds[few]
    target = measure.verdict(f"At most {_RATIO_MAX}", is_met=ratio <= _RATIO_MAX)
    measure.print_aligned(
        "CPU seconds that the command and the consumer need to retry permanent failures. Logging is off."
        "\nThe command is the one that `journal show` prints, and the server's time isn't included.",
        [f"{few:,} payouts", f"{many:,} payouts", "Ratio", "Target"],
        [[f"{seconds[few]:.2f}", f"{seconds[many]:.2f}", f"{ratio:.1f}", target]],
    )
