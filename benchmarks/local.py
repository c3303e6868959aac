"""The default suite: appends, effects and `recover` on local files. It needs only the library's own dependencies."""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from benchmarks import measure, mirror, sustained
from benchmarks.events import workloads
from benchmarks.events.systems import open_store
from benchmarks.events.workloads import BATCH_EVENTS, SMALL_EVENTS, THREADS, Round

Rates = dict[str, list[float]]
"""The events per second of each system in each round."""

JOURNAL = "journal"
LOGGING = "journal with INFO"
PEER = "eventsourcing"
EQUAL_PEER = "eventsourcing with intents"
CHECKOUT = Path(__file__).resolve().parents[1]
MANY_SLOTS = 32
SHORT_SECONDS = 1.5
LONG_SECONDS = 2.5
"""For the workloads whose rounds are long. The whole suite must end within 90 seconds on two slow cores."""
MIRROR_ROUND_SECONDS = 0.2
BACKLOG_FLUSH_SECONDS = 0.1
"""The longest time that one flush for each event of a backlog may take."""
BACKLOG_EVENTS_MIN = 2
ONE_DECIMAL_BELOW = 100


class Workload(NamedTuple):
    """A row of the tables. `part` is its name for `--only`, and `prepare` takes a system and an empty directory."""

    part: str
    label: str
    prepare: Callable[[str, Path], AbstractContextManager[Round]]
    systems: Sequence[str] = (JOURNAL, LOGGING, PEER, EQUAL_PEER)
    seconds: float = LONG_SECONDS


def run(options: measure.Options) -> None:
    """Measure the workloads that match `--only`, and print the tables."""
    version = measure.installed_version(PEER)
    flush_seconds = measure.flush_seconds(options.disk)
    backlog = BACKLOG_EVENTS_MIN if options.quick else _backlog_events(flush_seconds)
    selected = [workload for workload in _workloads(backlog) if options.selects(workload.part)]

    results = {}
    for number, workload in enumerate(selected, 1):
        measure.progress(f"{number} of {len(selected)}: {workload.label}")
        results[workload.label] = _measure(options, workload, has_peer=version is not None)

    print(f"\nThe stores are in {options.disk.parent}, where one flush took {flush_seconds * 1000:.2f} ms.")
    print(f"The rows for effects and `recover` start with a backlog of {backlog} events.")
    print(f"Each row repeats its rounds for {SHORT_SECONDS} or {LONG_SECONDS} seconds, so rely on the ratios.")
    _print_rates(results, version)
    _print_equal_work(results)
    _print_logging(results)

    if options.selects("mirror"):
        measure.progress("Appends with a mirror")
        mirror.print_appends(options, MIRROR_ROUND_SECONDS)
    if version and options.selects("ordered"):
        measure.progress("An ordered backlog")
        sustained.print_comparison(options)
    if options.selects("sustained"):
        measure.progress("Sustained loads")
        sustained.print_sustained(options)


def _backlog_events(flush_seconds: float) -> int:
    """Return a size that keeps a round short on a slow disk, because a round cannot be interrupted."""
    if flush_seconds * BATCH_EVENTS <= BACKLOG_FLUSH_SECONDS:
        return BATCH_EVENTS
    return max(BACKLOG_EVENTS_MIN, int(BACKLOG_FLUSH_SECONDS / flush_seconds))


def _workloads(backlog: int) -> list[Workload]:
    append = partial(_in_store, workloads.append)
    consume = partial(_in_store, workloads.catch_up, effects=True, count=backlog)
    reactions = partial(_in_store, workloads.reactions, count=backlog)
    live = partial(_in_store, workloads.live)
    recover = partial(_in_store, workloads.recover, count=backlog)
    short = partial(Workload, seconds=SHORT_SECONDS)
    appenders = (JOURNAL, LOGGING, PEER)
    return [
        short("append", "Append", append, appenders),
        short("threads", f"Append from {THREADS} threads", partial(append, threads=THREADS), appenders),
        short("batch", f"Append {BATCH_EVENTS} at once", partial(append, batch=BATCH_EVENTS), appenders),
        Workload("consume", "Effects in `consume`", consume),
        Workload("reactions", "Effects in reactions", reactions),
        Workload("reactions", f"Effects in reactions, {MANY_SLOTS} slots", partial(reactions, slots=MANY_SLOTS)),
        Workload("reactions", "Effects in reactions, `async def`", partial(reactions, is_async=True)),
        Workload("live", "One live event, in a consumer", partial(live, in_background=True)),
        Workload("live", "One live event, in the caller", partial(live, in_background=False)),
        short("recover", "`recover`, new events", partial(recover, settled=False), (JOURNAL, LOGGING)),
        short("recover", "`recover`, settled events", partial(recover, settled=True), (JOURNAL,)),
        Workload("start", "Process start to first `recover`", _in_new_process, (JOURNAL, LOGGING, EQUAL_PEER)),
    ]


def _measure(options: measure.Options, workload: Workload, *, has_peer: bool) -> Rates:
    systems = [system for system in workload.systems if has_peer or system in (JOURNAL, LOGGING)]
    with ExitStack() as stack:
        cases = {}
        for system in systems:
            directory = stack.enter_context(tempfile.TemporaryDirectory(dir=options.disk))
            cases[system] = stack.enter_context(workload.prepare(system, Path(directory)))
        return measure.in_rounds(cases, 1) if options.quick else _rounds_for(workload.seconds, cases)


@contextmanager
def _in_store(workload: Callable[..., Round], system: str, directory: Path, **arguments: Any) -> Iterator[Round]:
    """Prepare a function of `workloads` in a new store."""
    with closing(open_store(JOURNAL if system == LOGGING else system, str(directory))) as store:
        run_round = workload(store, SMALL_EVENTS, **arguments)
        if system == LOGGING:
            run_round = partial(_with_info_lines, run_round, directory.with_suffix(".log"))
        yield run_round


def _with_info_lines(run_round: Round, path: Path) -> float:
    with measure.info_lines(path):
        return run_round()


@contextmanager
def _in_new_process(system: str, directory: Path) -> Iterator[Round]:
    """Prepare rounds that each time a program of `benchmarks.startup` until it prints its result."""
    program = "with_eventsourcing" if system == EQUAL_PEER else "with_journal"
    command = [sys.executable, "-m", f"benchmarks.startup.{program}", str(directory.resolve())]
    if system == LOGGING:
        command.append(str(directory.resolve().with_suffix(".log")))
    # pip compiles an installed package, but not a checkout. With this cache, the warm-up compiles both.
    environment = os.environ | {"PYTHONPYCACHEPREFIX": str(directory.resolve().with_name("bytecode"))}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)

    def run_round() -> float:
        started = time.perf_counter()
        with subprocess.Popen(command, cwd=CHECKOUT, env=environment, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            sent = process.stdout.readline()
            seconds = time.perf_counter() - started
        if process.returncode or sent != "started\n":
            raise RuntimeError(f"{program} printed {sent!r} and exited with status {process.returncode}")
        return 1 / seconds

    yield run_round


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
    caption = "Median events per second, without INFO lines. Higher is better."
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
        "\nIn a backlog, it commits an outcome with the next intent. `consume` makes two commits for each event."
        "\nMedian events per second. In the last ratio, only the journal writes INFO lines."
    )
    rows = []
    for label, rates in results.items():
        if EQUAL_PEER in rates:
            ours, theirs = rates[JOURNAL], rates[EQUAL_PEER]
            rows.append([label, _median(ours), _median(theirs), _ratio(ours, theirs), _ratio(rates[LOGGING], theirs)])
    measure.print_aligned(caption, ["Workload", JOURNAL, PEER, measure.RATIO_COLUMN, "Ratio with INFO"], rows)


def _print_logging(results: Mapping[str, Rates]) -> None:
    caption = (
        "The cost of logging: a restore needs the journal's INFO lines, which go to a file here."
        "\nMedian microseconds per event. A ratio of 1.2 means that the lines add 20% to the time."
    )
    rows = []
    for label, rates in results.items():
        if LOGGING in rates:
            quiet_us = [1e6 / rate for rate in rates[JOURNAL]]
            logged_us = [1e6 / rate for rate in rates[LOGGING]]
            rows.append([label, _median(quiet_us), _median(logged_us), _ratio(logged_us, quiet_us)])
    measure.print_aligned(caption, ["Workload", "Without INFO", "With INFO", measure.RATIO_COLUMN], rows)


def _median(values: Sequence[float]) -> str:
    value = median(values)
    return f"{value:.1f}" if value < ONE_DECIMAL_BELOW else f"{value:,.0f}"


def _ratio(numerators: Sequence[float], denominators: Sequence[float]) -> str:
    return measure.spread(measure.ratios(numerators, denominators), ".2f")
