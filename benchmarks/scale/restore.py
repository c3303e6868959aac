"""How long the commands of a restore take if many streams have lost something."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend, vacuum
from journal.testing import ManualClock

_BATCH: Final = 500
_CHANGE_SECONDS_MAX: Final = 60
_STATUS_SECONDS_MAX: Final = 2


def run(options: measure.Options) -> None:
    """Restore a backup and follow the checklist, once on each backend."""
    on_each_backend(options, ["restore"], _print_table)


def _print_table(options: measure.Options, backend: Backend) -> None:
    stream_count, timer_count = (200, 20) if options.quick else (50_000, 5_000)
    streams = [f"customer-{number}" for number in range(stream_count)]
    location = backend.new_location()
    log = _lose_events(Path(Backend(options).new_location()), location, streams, timer_count)

    rows = []

    def time_command(title: str, seconds_max: int, *arguments: str, status: int = 0) -> None:
        seconds = _time_command(list(arguments), status)
        rows.append([title, f"{seconds:.1f}", measure.verdict(f"Under {seconds_max}", is_met=seconds < seconds_max)])

    reason = ("--reason", "benchmark")
    time_command("Confirm", _CHANGE_SECONDS_MAX, "store", "confirm-restored", location, "--logs", str(log), *reason)
    vacuum(location)
    _check_holds(location, stream_count, fired=0)
    time_command("Status, with all requests lost", _STATUS_SECONDS_MAX, "status", location, status=1)
    with journal.open(location) as j:
        _in_batches(streams, lambda batch: _append_orders(j, batch))
    time_command("Status, with all requests back", _STATUS_SECONDS_MAX, "status", location, status=1)
    time_command("Release", _CHANGE_SECONDS_MAX, "store", "release", location, *reason)
    _check_holds(location, 0, fired=timer_count)

    measure.print_aligned(
        f"Seconds for each command, including its start, with {stream_count:,} held streams and {timer_count:,} "
        "overdue timers."
        "\nThe backup lacks one event in each of these streams. We confirm the restore, resubmit the events and"
        " release the streams, as an operator would.",
        ["Command", "Seconds", "Target"],
        rows,
    )


def _lose_events(folder: Path, location: str, streams: list[str], timer_count: int) -> Path:
    """Restore a backup with overdue timers, which lacks one event of each stream. Return the old log."""
    log = folder / "old.log"
    two_hours_ago = ManualClock(datetime.now(UTC) - timedelta(hours=2))
    with measure.info_lines(log), journal.open(folder / "live", clock=two_hours_ago, create=True) as j:
        _in_batches(streams[:timer_count], lambda batch: j.execute(_set_renewals, batch, key=batch[0]))
        j.store.backup(folder / "backup")
        _in_batches(streams, lambda batch: _append_orders(j, batch))
    journal.restore(folder / "backup", location)
    return log


def _set_renewals(tx: journal.Transaction, streams: list[str]) -> None:
    for stream in streams:
        tx.schedule(stream, "renewal", after=timedelta(hours=1))


def _append_orders(j: journal.Journal, streams: list[str]) -> None:
    j.append_across([(stream, "order", "ordered") for stream in streams])


def _in_batches(streams: list[str], write: Callable[[list[str]], object]) -> None:
    for start in range(0, len(streams), _BATCH):
        write(streams[start : start + _BATCH])


def _time_command(arguments: list[str], status: int) -> float:
    command = [sys.executable, "-m", "journal", *arguments]
    started = time.perf_counter()
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    seconds = time.perf_counter() - started
    if result.returncode != status:
        raise RuntimeError(f"{arguments} exited with {result.returncode}: {result.stderr}")
    return seconds


def _check_holds(location: str, held: int, *, fired: int) -> None:
    with journal.open(location) as j:
        found = (j.admin.status().held_streams, j.admin.fire_timers())
    if found != (held, fired):
        raise RuntimeError(f"expected {held} held streams and {fired} fired timers, but got {found}")
