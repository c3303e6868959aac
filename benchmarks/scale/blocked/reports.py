"""The times of `journal status`, the web interface's overview and a Prometheus scrape."""

import time
from collections.abc import Callable
from functools import partial
from statistics import median

from starlette.testclient import TestClient

import journal
from benchmarks.support import measure
from journal.contrib.prometheus import JournalCollector
from journal.ui import create_app
from tests.support import cli

Report = Callable[[], object]

RATIO_MAX = 10


def print_table(options: measure.Options, location: str, reference: str) -> None:
    """Compare a journal with one that has ten failing streams."""
    # The command opens the journal itself, and a process can open local files only once.
    rows = [_compare(options, "`journal status`", partial(_print_status, reference), partial(_print_status, location))]
    with journal.open(reference) as small, journal.open(location) as large:
        few, many = _reports(small), _reports(large)
        rows += [_compare(options, label, few[label], many[label]) for label in few]
    measure.print_aligned(
        "Milliseconds for a report while the consumer is stopped. Lower is better.",
        ["Report", "Ten failing streams", "This outage", measure.RATIO_COLUMN, "Target"],
        rows,
    )


def _compare(options: measure.Options, label: str, few: Report, many: Report) -> list[str]:
    cases = {report: partial(_milliseconds, report) for report in (few, many)}
    measure.in_rounds(cases, 1)  # Warm up.
    times = measure.in_rounds(cases, options.rounds)
    ratio = median(measure.ratios(times[many], times[few]))
    target = measure.verdict(f"At most {RATIO_MAX}", is_met=ratio <= RATIO_MAX)
    return [label, *measure.growth(times[few], times[many]), target]


def _reports(j: journal.Journal) -> dict[str, Report]:
    client = TestClient(create_app(j, authorize=lambda _request: "benchmark"), "http://localhost")
    collector = JournalCollector(j)
    return {
        "The overview": lambda: client.get("/").raise_for_status(),
        "A scrape": collector.collect,
        "A process's first scrape": lambda: JournalCollector(j).collect(),
    }


def _print_status(location: str) -> None:
    result = cli.run("status", location)
    if "webhooks" not in result.stdout:
        raise RuntimeError(f"`journal status` has not listed the consumer: {result.output}") from result.exception


def _milliseconds(report: Report) -> float:
    started = time.perf_counter()
    report()
    return 1_000 * (time.perf_counter() - started)
