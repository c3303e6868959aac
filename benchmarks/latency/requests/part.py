"""Compare whole requests with DBOS, `eventsourcing` and an earlier version, and print the tables.

Every round starts with a new database and a warm-up, while the other systems are closed. The run fails unless each
request ends up with exactly one effect and one row. With LMDB, the row goes to SQLite. The fixed rate is 19 per second
so that it won't fall into step with polling.

Latency runs from the command until the effect has returned and the row is committed. In a burst, it includes queueing.
There are few requests, so p99 is rough. CPU time includes polling and the 0.1 s after the last request. With two
processes, the times include passing each request through a pipe, and the client's CPU time covers both processes.

Both other libraries have a connection for each caller. Plain DBOS records an effect's outcome before the command
returns, whereas the others can do so during the next command, which favours them in the cases `single` and `lone`.
"""

from collections.abc import Iterator
from functools import partial
from statistics import median

from benchmarks.latency.requests import apart, cpu, load, systems
from benchmarks.latency.requests.load import Case, Result
from benchmarks.latency.requests.systems import (
    DBOS_QUEUE,
    EQUAL_PEER,
    IN_ONE_PROCESS,
    PEERS,
    REALISTIC,
    REALISTIC_TWO_PROCESSES,
    TWO_PROCESSES,
    Runner,
    System,
)
from benchmarks.support import measure

CASES = {
    "single": Case("One at a time", 40, waits=True),
    # A rate of 20 would keep in step with the polls.
    "fixed": Case("19 per second", 25, interval_seconds=1 / 19),
    "flat": Case("Full load", 160),
    "slow": Case("Full load, effect of 20 ms", 100, effect_seconds=0.02),
}
APART = CASES["fixed"]._replace(requests=40)
"""The load of the case `apart`, whose consumer and read model are in another process than its commands."""
VARIED_CASES = ("single", "flat")
"""The cases that also run with longer round trips, with slower flushes, and with the commands in a second process."""
LONE_ROUNDS = 21
"""The rounds of the case `lone`. One round's ratio can be off by a factor of two, so a few can't show a change."""
CPU_CASES = (CASES["single"]._replace(requests=100), CASES["flat"])
"""The loads of the case `cpu`."""
CPU_ROUNDS_FACTOR = 3
"""The case `cpu` looks for a difference of a few percent, so it runs this many times as many rounds."""
CPU_STORES = ("PostgreSQL", TWO_PROCESSES)
DBOS_RATE_RATIO_MIN = 2
REALISTIC_RATE_RATIOS_MIN = {"dbos": 3, DBOS_QUEUE: 3, EQUAL_PEER: 1}
_ENDS = ("Until the effect starts", "Until the row")
"""The label of each field of `apart.Latencies`."""
_BASELINE_COLUMNS = ("Case", "Store", "Baseline", "Now", measure.RATIO_COLUMN)

Results = dict[System, list[Result]]
"""The rounds of one case."""


def run(options: measure.Options) -> None:
    """Measure the cases whose names match `--only`."""
    cases = {name: case for name, case in CASES.items() if options.selects(name)}
    compares_cpu = options.baseline and options.selects("cpu")
    if not (cases or compares_cpu or options.selects("lone") or options.selects("apart")):
        return
    with systems.started(options) as runners:
        if cases:
            _together(options, runners, cases)
        if options.selects("lone"):
            _compare_lone(options, runners)
        if options.selects("apart"):
            _apart(options, runners)
        if compares_cpu:
            _compare_cpu(options, runners)


def _is_variant(system: System) -> bool:
    return system.store not in {"LMDB", "PostgreSQL"}


def _together(options: measure.Options, runners: dict[System, Runner], cases: dict[str, Case]) -> None:
    """Measure the cases in which a request lasts until it has both its effect and its row."""
    if options.quick:
        cases = {name: case._replace(requests=load.THREADS) for name, case in cases.items()}
    varied_cases = [case for name, case in cases.items() if name in VARIED_CASES]
    calls = {}
    for system, runner in runners.items():
        own_cases = varied_cases if _is_variant(system) else list(cases.values())
        if own_cases:
            calls[system] = partial(_run_round, system, runner, own_cases)
    rounds = measure.in_rounds(calls, options.rounds)

    results: dict[Case, Results] = {}
    for case in cases.values():
        measured = [system for system in rounds if case in rounds[system][0]]
        results[case] = {system: [each[case] for each in rounds[system]] for system in measured}
        _print_case(case, results[case])
    _print_peers(results)
    _print_realistic(results)
    if options.baseline:
        _print_baseline(results)


def _run_round(system: System, runner: Runner, cases: list[Case]) -> dict[Case, Result]:
    measure.progress(f"request: {system.name} on {system.store}")
    library = PEERS.get(system.name, "journal")
    server_cpu = partial(cpu.server_seconds, runner.place)
    remote_checkout = runner.checkout if system.store in IN_ONE_PROCESS else None
    with runner.new_location() as location:
        return runner.process.submit(load.run_round, library, location, cases, server_cpu, remote_checkout).result()


def _compare_lone(options: measure.Options, runners: dict[System, Runner]) -> None:
    """Compare a lone request on PostgreSQL with that of DBOS, while no other library takes a turn."""
    dbos = System("dbos", "PostgreSQL")
    if dbos not in runners:
        return
    case = CASES["single"]._replace(requests=load.THREADS) if options.quick else CASES["single"]
    round_count = 1 if options.quick else LONE_ROUNDS
    versions = [each for each in runners if each.store == dbos.store and each.name not in PEERS]
    calls = {system: partial(_run_round, system, runners[system], [case]) for system in (*versions, dbos)}
    rounds = measure.in_rounds(calls, round_count)
    results = {system: [each[case] for each in rounds[system]] for system in rounds}
    measure.print_table(
        f"A lone request on PostgreSQL: the journal's figures divided by those of DBOS, in {round_count} interleaved "
        f"rounds of {case.requests} requests.",
        ["System", "Requests per second", "Target", "Median latency", "Target"],
        [[system.name, *_lone_cells(results[system], results[dbos])] for system in versions],
    )


def _lone_cells(ours: list[Result], theirs: list[Result]) -> list[str]:
    rates = measure.ratios(_rates(ours), _rates(theirs))
    latencies = measure.ratios(_median_latencies(ours), _median_latencies(theirs))
    return [
        measure.spread(rates, ".2f"),
        measure.verdict(f"At least {DBOS_RATE_RATIO_MIN}", is_met=median(rates) >= DBOS_RATE_RATIO_MIN),
        measure.spread(latencies, ".2f"),
        measure.verdict("Under 1", is_met=median(latencies) < 1),
    ]


def _compare_cpu(options: measure.Options, runners: dict[System, Runner]) -> None:
    """Compare the CPU time of a request on PostgreSQL with the baseline's, while no other system takes a turn."""
    cases = [case._replace(requests=load.THREADS) if options.quick else case for case in CPU_CASES]
    round_count = options.rounds * CPU_ROUNDS_FACTOR
    rows = []
    for store in CPU_STORES:
        pair = (System("baseline", store), System("journal", store))
        if pair[0] not in runners:  # PostgreSQL isn't installed.
            return
        calls = {system: partial(_run_round, system, runners[system], cases) for system in pair}
        rounds = measure.in_rounds(calls, round_count)
        for case in cases:
            before, now = ([_cpu_milliseconds(each[case]) for each in rounds[system]] for system in pair)
            rows.append([case.name, store, *measure.growth(before, now)])
    measure.print_table(
        f"CPU time per request in ms, client and server together, in {round_count} interleaved rounds. "
        "Lower is better.",
        _BASELINE_COLUMNS,
        rows,
    )


def _cpu_milliseconds(result: Result) -> float:
    return 1000 * (result.client_cpu + result.server_cpu)


def _apart(options: measure.Options, runners: dict[System, Runner]) -> None:
    """Measure the journal's latencies with the consumer and the read model in a separate process."""
    case = APART._replace(requests=load.THREADS) if options.quick else APART
    calls = {
        system: partial(_run_apart_round, system, runner, case)
        for system, runner in runners.items()
        if system.name not in PEERS and not _is_variant(system)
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
    with runner.new_location() as location:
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


def _pairs(results: Results, peer: str) -> Iterator[tuple[str, list[Result], list[Result]]]:
    """Yield each store on which a peer can be compared, with the journal's rounds and the peer's."""
    for (name, store), ours in results.items():
        # Without a queue, DBOS does all the work in its caller.
        other = System(peer, IN_ONE_PROCESS.get(store, store) if peer == "dbos" else store)
        if name == "journal" and other in results:
            yield store, ours, results[other]


def _print_peers(results: dict[Case, Results]) -> None:
    rows = []
    for case, by_system in results.items():
        if case.interval_seconds:
            continue
        for peer in PEERS:
            for store, ours, theirs in _pairs(by_system, peer):
                rows.append([case.name, store, peer, *measure.compare(_rates(ours), _rates(theirs))])
    if rows:
        header = ["Case", "Store", "Compared with", "journal", "Other library", measure.RATIO_COLUMN]
        caption = (
            "Throughput on PostgreSQL in requests per second. Higher is better. "
            "Without a queue, DBOS always runs in one process."
        )
        measure.print_table(caption, header, rows)


def _print_realistic(results: dict[Case, Results]) -> None:
    rows = []
    for case, by_system in results.items():
        for peer, ratio_min in REALISTIC_RATE_RATIOS_MIN.items():
            for store, ours, theirs in _pairs(by_system, peer):
                if store in {REALISTIC, REALISTIC_TWO_PROCESSES}:
                    ratios = measure.ratios(_rates(ours), _rates(theirs))
                    verdict = measure.verdict(f"At least {ratio_min}", is_met=median(ratios) >= ratio_min)
                    rows.append([case.name, store, peer, measure.spread(ratios, ".2f"), verdict])
    if rows:
        caption = "With a realistic disk and network: the journal's throughput divided by that of the other library."
        measure.print_table(caption, ["Case", "Store", "Compared with", measure.RATIO_COLUMN, "Expectation"], rows)


def _median_latencies(rounds: list[Result]) -> list[float]:
    return [median(each.latencies) for each in rounds]


def _milliseconds(case: Case, rounds: list[Result]) -> list[float]:
    if case.interval_seconds:
        return [1000 * seconds for seconds in _median_latencies(rounds)]
    return [1000 / rate for rate in _rates(rounds)]


def _against_baseline(before: list[float], now: list[float]) -> list[str]:
    ratio = measure.spread(measure.ratios(now, before), ".2f")
    return [measure.spread(before), measure.spread(now), ratio]


def _print_baseline(results: dict[Case, Results]) -> None:
    rows = []
    for case, by_system in results.items():
        for system, rounds in by_system.items():
            if system.name == "baseline":
                before = _milliseconds(case, rounds)
                now = _milliseconds(case, by_system[System("journal", system.store)])
                rows.append([case.name, system.store, *_against_baseline(before, now)])
    measure.print_table(
        "Milliseconds of elapsed time per request, or of median latency if the rate is fixed. Lower is better.",
        _BASELINE_COLUMNS,
        rows,
    )
