"""Compare whole requests with DBOS, `eventsourcing` and an earlier version, and print the tables."""

from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import psutil

from benchmarks.latency.requests import apart, load
from benchmarks.latency.requests.load import Case, Result
from benchmarks.support import measure, servers, versions
from benchmarks.support.measure import CHECKOUT
from tests.support.postgres import Cluster

CASES = {
    "single": Case("One at a time", 40, waits=True),
    # A rate of 20 would keep in step with the polls.
    "fixed": Case("19 per second", 25, interval_seconds=1 / 19),
    "flat": Case("Full load", 160),
    "slow": Case("Full load, effect of 20 ms", 100, effect_seconds=0.02),
}
APART = CASES["fixed"]._replace(requests=40)
"""The load of the case `apart`, whose consumer and read model are in another process than its commands."""
PEERS = ("dbos", "eventsourcing")
_ENDS = ("Until the effect starts", "Until the row")
"""The label of each field of `apart.Latencies`."""
_BASELINE_COLUMNS = ("Case", "Store", "Baseline", "Now", measure.RATIO_COLUMN)


class System(NamedTuple):
    """`journal`, `baseline` or a peer, on one store."""

    name: str
    store: str


class Runner(NamedTuple):
    """The process of a system, the checkout from which it imports the journal, and the place of its databases."""

    process: ProcessPoolExecutor
    checkout: Path
    place: Cluster | Path


Results = dict[System, list[Result]]
"""The rounds of one case."""


def run(options: measure.Options) -> None:
    """Measure the cases whose names match `--only`."""
    cases = [case for name, case in CASES.items() if options.selects(name)]
    if not cases and not options.selects("apart"):
        return
    if options.baseline and not (options.baseline / "journal" / "contrib" / "_read_models").exists():
        print("\nSkipped the baseline, because this part needs `sql.ReadModel`, which is new in 1.0.0rc7.")
        options = replace(options, baseline=None)
    with _started(options) as runners:
        if cases:
            _together(options, runners, cases)
        if options.selects("apart"):
            _apart(options, runners)


@contextmanager
def _started(options: measure.Options) -> Iterator[dict[System, Runner]]:
    checkouts = {"journal": CHECKOUT}
    if options.baseline:
        checkouts["baseline"] = options.baseline.resolve()

    with ExitStack() as stack:
        places: dict[str, Cluster | Path] = {"LMDB": options.disk}
        systems = [System(name, "LMDB") for name in checkouts]
        facts = [measure.flush_time(options.disk)]
        if servers.has_postgres() and measure.installed_version("psycopg-pool"):
            cluster = stack.enter_context(servers.primary(options.disk))
            places["PostgreSQL"] = cluster
            facts.append(servers.round_trip_time(cluster.url))
            systems += [System(name, "PostgreSQL") for name in checkouts]
            for peer in PEERS:
                if version := measure.installed_version(peer):
                    systems.append(System(peer, "PostgreSQL"))
                    facts.append(f"The version of {peer} is {version}.")
        print("\nEach request runs a command, performs its effect and adds a row to a read model.", *facts)

        runners = {}
        for system in systems:
            checkout = checkouts.get(system.name, CHECKOUT)
            process = versions.new_process(checkout)
            runners[system] = Runner(stack.enter_context(process), checkout, places[system.store])
        yield runners


def _together(options: measure.Options, runners: dict[System, Runner], cases: list[Case]) -> None:
    """Measure the cases in which one process runs the commands and the background work."""
    if options.quick:
        cases = [case._replace(requests=load.THREADS) for case in cases]
    calls = {system: partial(_run_round, system, runner, cases) for system, runner in runners.items()}
    rounds = measure.in_rounds(calls, options.rounds)

    results: dict[Case, Results] = {}
    for case in cases:
        results[case] = {system: [each[case] for each in rounds[system]] for system in rounds}
        _print_case(case, results[case])
    _print_peers(results)
    if options.baseline:
        _print_baseline(results)


def _run_round(system: System, runner: Runner, cases: list[Case]) -> dict[Case, Result]:
    measure.progress(f"request: {system.name} on {system.store}")
    library = system.name if system.name in PEERS else "journal"
    server_cpu = partial(_server_cpu_seconds, runner.place)
    with servers.new_location(runner.place) as location:
        return runner.process.submit(load.run_round, library, location, cases, server_cpu).result()


def _server_cpu_seconds(place: Cluster | Path) -> float:
    """Return the CPU time of all processes of a server so far, including those that have ended."""
    if isinstance(place, Path):
        return 0
    server = psutil.Process(int((place.directory / "postmaster.pid").read_text().split()[0]))
    total = 0.0
    for process in server.children():
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:2])
    return float(total + sum(server.cpu_times()[:4]))


def _apart(options: measure.Options, runners: dict[System, Runner]) -> None:
    """Measure the journal's latencies with the consumer and the read model in a separate process."""
    case = APART._replace(requests=load.THREADS) if options.quick else APART
    calls = {
        system: partial(_run_apart_round, system, runner, case)
        for system, runner in runners.items()
        if system.name not in PEERS
    }
    rounds = measure.in_rounds(calls, options.rounds)

    rows = []
    medians: dict[tuple[str, System], list[float]] = {}
    for system, results in rounds.items():
        row = list(system)
        for end, series in zip(_ENDS, zip(*results, strict=True), strict=True):
            medians[end, system] = [1000 * median(latencies) for latencies in series]
            all_latencies = [latency for latencies in series for latency in latencies]
            row += [measure.spread(medians[end, system]), f"{1000 * measure.percentile(all_latencies, 99):.1f}"]
        rows.append(row)
    measure.print_table(
        f"The consumer and the read model in a separate process, at {case.name}, with {case.requests} requests "
        "in each round. Latencies are in ms, and the ranges show the median of each round.",
        ["System", "Store", _ENDS[0], "p99", _ENDS[1], "p99"],
        rows,
    )
    if options.baseline:
        rows = [
            [end, system.store, *_against_baseline(before, medians[end, System("journal", system.store)])]
            for (end, system), before in medians.items()
            if system.name == "baseline"
        ]
        measure.print_table("The same latencies against the baseline.", _BASELINE_COLUMNS, rows)


def _run_apart_round(system: System, runner: Runner, case: Case) -> apart.Latencies:
    measure.progress(f"request: {system.name} on {system.store}, in two processes")
    with servers.new_location(runner.place) as location:
        return runner.process.submit(apart.run_round, runner.checkout, location, case).result()


def _rates(rounds: list[Result]) -> list[float]:
    return [each.rate for each in rounds]


def _print_case(case: Case, results: Results) -> None:
    rows = []
    for system, rounds in results.items():
        latencies = [latency for each in rounds for latency in each.latencies]
        times = [
            median(latencies),
            measure.percentile(latencies, 99),
            median(each.client_cpu for each in rounds),
            median(each.server_cpu for each in rounds),
        ]
        rows.append([*system, measure.spread(_rates(rounds)), *(f"{seconds * 1000:.1f}" for seconds in times)])
    measure.print_table(
        f"{case.name}, with {case.requests} requests in each round. Times are in ms per request.",
        ["System", "Store", "Requests per second", "Median latency", "p99", "Client CPU", "Server CPU"],
        rows,
    )


def _print_peers(results: dict[Case, Results]) -> None:
    rows = []
    for case, systems in results.items():
        if case.interval_seconds:
            continue
        for system, rounds in systems.items():
            if system.name in PEERS:
                ours = systems[System("journal", system.store)]
                rows.append([case.name, system.name, *measure.compare(_rates(ours), _rates(rounds))])
    if rows:
        header = ["Case", "Compared with", "journal", "Other library", measure.RATIO_COLUMN]
        measure.print_table("Throughput on PostgreSQL in requests per second. Higher is better.", header, rows)


def _milliseconds(case: Case, rounds: list[Result]) -> list[float]:
    if case.interval_seconds:
        return [1000 * median(each.latencies) for each in rounds]
    return [1000 / rate for rate in _rates(rounds)]


def _against_baseline(before: list[float], now: list[float]) -> list[str]:
    ratio = measure.spread(measure.ratios(now, before), ".2f")
    return [measure.spread(before), measure.spread(now), ratio]


def _print_baseline(results: dict[Case, Results]) -> None:
    rows = []
    for case, systems in results.items():
        for system, rounds in systems.items():
            if system.name == "baseline":
                before = _milliseconds(case, rounds)
                now = _milliseconds(case, systems[System("journal", system.store)])
                rows.append([case.name, system.store, *_against_baseline(before, now)])
    measure.print_table(
        "Milliseconds of elapsed time per request, or of median latency if the rate is fixed. Lower is better.",
        _BASELINE_COLUMNS,
        rows,
    )
