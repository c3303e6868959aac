"""Compare the cost of appends and instant effects on local files, for the default suite.

Most workloads run for a fixed time, so a slow disk gets fewer rounds and smaller backlogs. A backlog's time includes
storing the last outcome, but not the appends. For a live event, the caller appends and waits for the effect before
appending again, and the time includes the append. In a consumer, another thread can record the outcome during the next
append. Process startup covers importing the library from cached bytecode, opening a small store, appending one event
and recording the outcome of its effect.

Both loggers hand each line to the operating system at once. Neither checks whether its file was rotated, so expect a
logger that does to cost a few microseconds more for each line.
"""

import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import msgspec
import structlog
from structlog.processors import TimeStamper, add_log_level

from benchmarks.support import measure
from benchmarks.support.stores import JournalStore, Store
from benchmarks.support.systems import open_store
from benchmarks.support.workloads import BACKLOG_STREAM_EVENTS, BATCH_EVENTS, SMALL_EVENTS, THREADS, Round

Rates = dict[str, list[float]]
"""The events per second of each system in each round."""

JOURNAL = "journal"
LOGGING = "journal with INFO"
STRUCTLOG = "journal with structlog"
PEER = "eventsourcing"
EQUAL_PEER = "eventsourcing with intents"
SHARING_PEER = "eventsourcing with shared commits"
PEER_COMMITS = {EQUAL_PEER: "Two", SHARING_PEER: "One, shared"}
LOGGER_SUFFIXES = {LOGGING: "", STRUCTLOG: ", with structlog"}
ROW_SECONDS = 2.5
BACKLOG_ROW_SECONDS = 5
"""A round of five systems can take a second, and the median of three rounds is too noisy."""
BACKLOG_FLUSH_SECONDS = 0.1
"""The longest time that one flush for each event of a backlog may take."""
BACKLOG_EVENTS_MIN = 2
ONE_DECIMAL_BELOW = 100


class Workload(NamedTuple):
    """A row of the tables. `case` is its name for `--only`, and `prepare` takes a system and an empty directory."""

    case: str
    label: str
    prepare: Callable[[str, Path], AbstractContextManager[Round]]
    systems: Sequence[str] = (JOURNAL, LOGGING, PEER, EQUAL_PEER, SHARING_PEER)
    seconds: float = ROW_SECONDS


def print_tables(
    options: measure.Options, workloads_for: Callable[[int], list[Workload]], peer_version: str | None
) -> None:
    """Measure the workloads that match `--only`. `workloads_for` takes the number of events in a backlog."""
    flush_seconds = measure.flush_seconds(options.disk)
    backlog = BACKLOG_EVENTS_MIN if options.quick else _backlog_events(flush_seconds)
    selected = [workload for workload in workloads_for(backlog) if options.selects(workload.case)]
    if not selected:
        return

    results = {}
    for number, workload in enumerate(selected, 1):
        measure.progress(f"{number} of {len(selected)}: {workload.label}")
        results[workload.label] = _measure(options, workload, has_peer=peer_version is not None)

    print(f"\nThe stores are in {options.disk.parent}, where one flush took {flush_seconds * 1000:.2f} ms.")
    print(f"Effects take no time in these workloads, and a backlog in one stream has {backlog} events.")
    print(
        f"A backlog in many streams has {BACKLOG_STREAM_EVENTS} events in each, and {PEER} gives them to one follower."
    )
    print(
        f"The journal has `concurrency={THREADS}` there. It uses threads, or `recover` with coroutines under asyncio."
    )
    print("Each row has only a few short rounds. The ratios are more reliable than the absolute numbers.")
    _print_rates(results, peer_version)
    _print_equal_work(results)
    _print_logging(results)


def _backlog_events(flush_seconds: float) -> int:
    """Return a size that keeps a round short on a slow disk, because a round cannot be interrupted."""
    if flush_seconds * BATCH_EVENTS <= BACKLOG_FLUSH_SECONDS:
        return BATCH_EVENTS
    return max(BACKLOG_EVENTS_MIN, int(BACKLOG_FLUSH_SECONDS / flush_seconds))


def _measure(options: measure.Options, workload: Workload, *, has_peer: bool) -> Rates:
    systems = [system for system in workload.systems if has_peer or not system.startswith(PEER)]
    with ExitStack() as stack:
        cases = {}
        for system in systems:
            directory = stack.enter_context(tempfile.TemporaryDirectory(dir=options.disk))
            cases[system] = stack.enter_context(workload.prepare(system, Path(directory)))
        return measure.in_rounds(cases, 1) if options.quick else _rounds_for(workload.seconds, cases)


@contextmanager
def in_store(workload: Callable[..., Round], system: str, directory: Path, **arguments: Any) -> Iterator[Round]:
    """Prepare a function of `workloads` in a new store."""
    with _opened(system, directory) as store:
        run_round = workload(store, SMALL_EVENTS, **arguments)
        if system == LOGGING:
            run_round = partial(_with_info_lines, run_round, directory.with_suffix(".log"))
        yield run_round


@contextmanager
def _opened(system: str, directory: Path) -> Iterator[Store]:
    if system == STRUCTLOG:
        with (
            _bytes_logger(directory.with_suffix(".log")) as logger,
            closing(JournalStore(str(directory), logger)) as logged_store,
        ):
            yield logged_store
    else:
        with closing(open_store(JOURNAL if system == LOGGING else system, str(directory))) as store:
            yield store


@contextmanager
def _bytes_logger(path: Path) -> Iterator[Any]:
    """Yield the logger of docs/operate/logs.md. Like `measure.info_lines`, it doesn't check for a rotation."""
    processors: list[Any] = [add_log_level, TimeStamper(fmt="iso"), _render_json]
    wrapper_class = structlog.make_filtering_bound_logger("info")
    with path.open("wb") as file:
        yield structlog.wrap_logger(structlog.BytesLogger(file), processors, wrapper_class).bind()
    measure.check_logged(path)


def _render_json(_logger: object, _level: str, fields: Mapping[str, Any]) -> bytes:
    return msgspec.json.encode(fields, enc_hook=repr)


def _with_info_lines(run_round: Round, path: Path) -> float:
    with measure.info_lines(path):
        return run_round()


def _rounds_for(seconds: float, cases: Mapping[str, Round]) -> Rates:
    """Warm up, and run at least one round. The order alternates to cancel out drift."""
    measure.in_rounds(cases, 1)
    deadline = time.monotonic() + seconds
    rates: Rates = {system: [] for system in cases}
    order = list(cases)
    while True:
        for system in order:
            rates[system].append(cases[system]())
        if time.monotonic() >= deadline:
            return rates
        order.reverse()


def _print_rates(results: Mapping[str, Rates], peer_version: str | None) -> None:
    header = ["Workload", "Rounds", JOURNAL]
    caption = "Median throughput in events per second, without INFO logging. Higher is better."
    if peer_version:
        header += [PEER, measure.RATIO_COLUMN]
        caption += (
            f"\nThe journal uses LMDB, and {PEER} {peer_version} uses SQLite."
            " A ratio below 1 means the journal is slower."
            "\nIn this table, only the journal records an effect before it runs."
        )
    rows = []
    for label, rates in results.items():
        row = [label, str(len(rates[JOURNAL])), _median(rates[JOURNAL])]
        if PEER in rates:
            row += [_median(rates[PEER]), _ratio(rates[JOURNAL], rates[PEER])]
        elif peer_version:
            row += ["", ""]
        rows.append(row)
    measure.print_aligned(caption, header, rows)


def _print_equal_work(results: Mapping[str, Rates]) -> None:
    caption = (
        f"Equal work: {PEER} also saves an intent before each effect, and the outcome after it."
        "\nThat takes two commits for each event, as in `consumer`."
        " With `concurrency`, the journal's events share commits."
        "\nIn a backlog, the follower can share a commit between an outcome and the next intent."
        "\nMedian throughput in events per second. In the last ratio, only the journal logs at INFO level."
    )
    rows = []
    for label, rates in results.items():
        for peer, commits in PEER_COMMITS.items():
            if peer in rates:
                ours, theirs = rates[JOURNAL], rates[peer]
                ratios = [_ratio(ours, theirs), _ratio(rates[LOGGING], theirs)]
                rows.append([label, commits, _median(ours), _median(theirs), *ratios])
    header = ["Workload", "Peer's commits", JOURNAL, PEER, measure.RATIO_COLUMN, "Ratio with INFO"]
    measure.print_aligned(caption, header, rows)


def _print_logging(results: Mapping[str, Rates]) -> None:
    caption = (
        "The cost of logging: a restore needs the journal's INFO log, which goes to a file here."
        "\nThe row with structlog uses a bound `BytesLogger` and msgspec, and the others use the standard `logging`."
        "\nMedian microseconds per event. A ratio of 1.2 means that logging adds 20% to the time."
    )
    rows = []
    for label, rates in results.items():
        quiet_us = [1e6 / rate for rate in rates[JOURNAL]]
        for system, suffix in LOGGER_SUFFIXES.items():
            if system in rates:
                logged_us = [1e6 / rate for rate in rates[system]]
                rows.append([label + suffix, _median(quiet_us), _median(logged_us), _ratio(logged_us, quiet_us)])
    measure.print_aligned(caption, ["Workload", "Without INFO", "With INFO", measure.RATIO_COLUMN], rows)


def _median(values: Sequence[float]) -> str:
    value = median(values)
    return f"{value:.1f}" if value < ONE_DECIMAL_BELOW else f"{value:,.0f}"


def _ratio(numerators: Sequence[float], denominators: Sequence[float]) -> str:
    return measure.spread(measure.ratios(numerators, denominators), ".2f")
