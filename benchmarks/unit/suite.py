"""Compare the unit with DBOS, `eventsourcing` and an earlier version, and print the tables."""

from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from statistics import median, quantiles
from typing import NamedTuple

from benchmarks import measure, servers
from benchmarks.jobs.fleet import CHECKOUT, Places, new_location, server_cpu_seconds
from benchmarks.unit import load
from benchmarks.unit.load import Case, Result
from tests.support.postgres import Cluster, programs

CASES = {
    "single": Case("One at a time", 40, waits=True),
    # A rate of 20 would keep in step with the polls.
    "fixed": Case("19 per second", 25, interval_seconds=1 / 19),
    "flat": Case("Flat out", 160),
    "slow": Case("Flat out, effect of 20 ms", 100, effect_seconds=0.02),
}
TARGETS = {("dbos", CASES["single"].name): 1, ("dbos", CASES["flat"].name): 2}
"""The lowest acceptable ratios of the journal's rate to a peer's."""
PEERS = ("dbos", "eventsourcing")


class System(NamedTuple):
    """`journal`, `baseline` or a peer, on one store."""

    name: str
    store: str


Results = dict[System, list[Result]]
"""The rounds of one case."""


def run(options: measure.Options) -> None:
    """Measure the cases whose names match `--only`."""
    cases = [case for part, case in CASES.items() if options.selects(part)]
    if not cases:
        return
    if options.quick:
        cases = [case._replace(units=load.THREADS) for case in cases]

    rounds = _measure(options, cases)
    results: dict[Case, Results] = {}
    for case in cases:
        results[case] = {system: [each[case] for each in rounds[system]] for system in rounds}
        _print_case(case, results[case])
    _print_peers(results)
    if options.baseline:
        _print_baseline(results)


def _measure(options: measure.Options, cases: list[Case]) -> dict[System, list[dict[Case, Result]]]:
    checkouts = {"journal": CHECKOUT}
    if options.baseline:
        checkouts["baseline"] = options.baseline.resolve()

    with ExitStack() as stack:
        places: Places = {"LMDB": options.disk}
        systems = [System(name, "LMDB") for name in checkouts]
        facts = [measure.flush_time(options.disk)]
        if measure.installed_version("psycopg-pool") and programs():
            cluster = stack.enter_context(servers.primary(options.disk))
            places["PostgreSQL"] = cluster
            facts.append(servers.round_trip_time(cluster.url))
            systems += [System(name, "PostgreSQL") for name in checkouts]
            for peer in PEERS:
                if version := measure.installed_version(peer):
                    systems.append(System(peer, "PostgreSQL"))
                    facts.append(f"The version of {peer} is {version}.")
        print("\nA unit is one command, its effect and its row.", *facts)

        calls = {}
        for system in systems:
            checkout = checkouts.get(system.name, CHECKOUT)
            process = ProcessPoolExecutor(1, get_context("spawn"), load.prepare_process, (checkout,))
            stack.enter_context(process)
            calls[system] = partial(_run_round, process, system, places[system.store], cases)
        return measure.in_rounds(calls, options.rounds)


def _run_round(
    process: ProcessPoolExecutor, system: System, place: Cluster | Path, cases: list[Case]
) -> dict[Case, Result]:
    measure.progress(f"unit: {system.name} on {system.store}")
    library = system.name if system.name in PEERS else "journal"
    with new_location(place) as location:
        return process.submit(load.run_round, library, location, cases, partial(server_cpu_seconds, place)).result()


def _rates(rounds: list[Result]) -> list[float]:
    return [each.rate for each in rounds]


def _print_case(case: Case, results: Results) -> None:
    rows = []
    for system, rounds in results.items():
        delays = [delay for each in rounds for delay in each.delays]
        times = [
            median(delays),
            quantiles(delays, n=100, method="inclusive")[98],
            median(each.client_cpu for each in rounds),
            median(each.server_cpu for each in rounds),
        ]
        rows.append([*system, measure.spread(_rates(rounds)), *(f"{seconds * 1000:.1f}" for seconds in times)])
    measure.print_table(
        f"{case.name}, with {case.units} units in each round. Times are in milliseconds for one unit.",
        ["System", "Store", "Units per second", "Median delay", "99th percentile", "Client CPU", "Server CPU"],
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
                target = TARGETS.get((system.name, case.name))
                rows.append([case.name, system.name, *measure.compare(_rates(ours), _rates(rounds), target)])
    if rows:
        header = ["Case", "Peer", "Journal", "Peer's rate", *measure.RATIO_COLUMNS]
        measure.print_table("Units per second on PostgreSQL against the other libraries.", header, rows)


def _milliseconds(case: Case, rounds: list[Result]) -> list[float]:
    if case.interval_seconds:
        return [1000 * median(each.delays) for each in rounds]
    return [1000 / rate for rate in _rates(rounds)]


def _print_baseline(results: dict[Case, Results]) -> None:
    rows = []
    for case, systems in results.items():
        for system, rounds in systems.items():
            if system.name == "baseline":
                before = _milliseconds(case, rounds)
                now = _milliseconds(case, systems[System("journal", system.store)])
                ratio = measure.spread(measure.ratios(now, before), ".2f")
                verdict = measure.at_most(round(median(now), 1), round(max(before), 1))
                rows.append([case.name, system.store, measure.spread(before), measure.spread(now), ratio, verdict])
    measure.print_table(
        "Milliseconds of elapsed time per unit, or of median delay if the rate is fixed. Lower is better. "
        "The median round must be no slower than the baseline's slowest.",
        ["Case", "Store", "Baseline", "Now", *measure.RATIO_COLUMNS],
        rows,
    )
