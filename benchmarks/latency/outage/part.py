"""Run each case of the outage with each system, and print the tables.

The new sagas start once the waiting ones have got as far as they can. The payment is either the first step or the
second, and a provider that hangs times out after two seconds. In the cases with one call of two, another of the
provider's calls still works. If only one call in five hangs, the waiting sagas keep making progress, and the new ones
start while that backlog is being worked off. The run fails unless every effect succeeds exactly once.
"""

from statistics import median

from benchmarks.latency.outage.load import Case, Load, Result, run_case
from benchmarks.support import measure, servers, versions
from benchmarks.support.measure import CHECKOUT, percentile, two_digits
from benchmarks.support.traffic import EVENTS_PER_SECOND

MEDIAN_MS_MAX = 100
QUICK_LOAD = Load(
    sagas=20,
    seconds=0.1,
    workers=4,
    hang_seconds=0.05,
    quiet_seconds=0.3,
    backoff_seconds=0.05,
    backoff_seconds_max=0.1,
)
CASES = {
    "503, first step": Case("503", ("pay", "book")),
    "503, second step": Case("503", ("book", "pay")),
    "refused, first step": Case("refused", ("pay", "book")),
    "refused, second step": Case("refused", ("book", "pay")),
    "hang, first step": Case("hang", ("pay", "book")),
    "hang, second step": Case("hang", ("book", "pay")),
    "refused, one call of two": Case("refused", ("register", "pay")),
    "hang, one call of two": Case("hang", ("register", "pay")),
    "hang, one call in five": Case("hang", ("pay", "book"), fails_every=5),
    "503, 20 providers": Case("503", ("pay", "book"), payment_providers=20),
    "hang, 20 providers": Case("hang", ("pay", "book"), payment_providers=20),
}
JOURNAL = "journal"
SYSTEMS = {
    JOURNAL: ("journal", "named"),
    "journal, without `provider`": ("journal", "unnamed"),
    "dbos": ("dbos", "service"),
}
"""The library of each system, and the function in its module that runs the service."""


def run(options: measure.Options) -> None:
    """Measure each pair of a case and a system that matches `--only`, such as `hang, first step: dbos`, once."""
    if not servers.has_postgres():
        return
    load = QUICK_LOAD if options.quick else Load()
    systems = dict(SYSTEMS)
    if not measure.installed_version("dbos"):
        del systems["dbos"]

    results = {}
    with servers.primary(options.disk) as cluster:
        for case_name, case in CASES.items():
            for system, (library, service) in systems.items():
                if not options.selects(f"{case_name}: {system}"):
                    continue
                measure.progress(f"outage: {case_name}: {system}")
                with servers.new_location(cluster) as location, versions.new_process(CHECKOUT) as process:
                    running = process.submit(run_case, library, service, location, load, case)
                    results[case_name, system] = running.result()
    _print_results(options, load, results)
    _print_targets(load, results)


def _print_results(options: measure.Options, load: Load, results: dict[tuple[str, str], Result]) -> None:
    rows = []
    for names, result in results.items():
        latencies = [median(result.latencies_ms), percentile(result.latencies_ms, 99)]
        counts = [f"{result.in_doubt:,}", f"{result.threads:,}"]
        finished = f"{result.on_time} of {len(result.latencies_ms)}"
        rows.append([*names, finished, *map(two_digits, latencies), *counts, two_digits(result.drain_seconds)])
    measure.print_aligned(
        f"An outage of payments: {load.sagas:,} sagas wait for payments on PostgreSQL, while {EVENTS_PER_SECOND} new"
        f" ones per second only need the airline. The journal has {load.workers} workers."
        "\nLatency in ms for the new sagas, from a scheduled start to the start of the effect. Lower is better."
        f"\nThe outage ends {load.quiet_seconds} s after the last of them, which caps the latency."
        f" {measure.flush_time(options.disk)}",
        ["Case", "System", "Finished during the outage", "Median", "p99", "In doubt", "Threads", "Drain, s"],
        rows,
    )


def _print_targets(load: Load, results: dict[tuple[str, str], Result]) -> None:
    rows = []
    for (case, system), result in results.items():
        if system != JOURNAL:
            continue
        # Failing providers are stopped at 8 doubts per worker in all, when as many calls may still be running.
        doubts_max = min(2 * CASES[case].payment_providers, 16) * load.workers
        verdicts = [
            measure.verdict("All", is_met=result.on_time == len(result.latencies_ms)),
            measure.verdict(f"Under {MEDIAN_MS_MAX}", is_met=median(result.latencies_ms) < MEDIAN_MS_MAX),
            measure.verdict(f"At most {doubts_max}", is_met=result.in_doubt <= doubts_max),
        ]
        rows.append([case, *verdicts])
    header = ["Case", "Finished during the outage", "Median latency, ms", "In doubt"]
    measure.print_aligned("The journal's targets during the outage.", header, rows)
