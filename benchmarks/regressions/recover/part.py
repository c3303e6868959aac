"""The rates of backlogs and the costs of a live event against `--baseline`, on both stores."""

from contextlib import ExitStack
from statistics import median
from typing import Any, NamedTuple

from benchmarks.regressions.recover import sampler
from benchmarks.support import measure, versions
from benchmarks.support.backends import Backend, on_each_backend
from benchmarks.support.traffic import EFFECT_SECONDS, WORKERS

SAMPLES_PER_ROUND = 2
QUICK_EVENTS = 2
CPU_RATIO_MAX = 1.25
RATE_RATIOS_MIN = {
    "LMDB": {"ordered": 0.9, "consume": 0.9, "drain": 0.9, "streams": 1, "instant": 0.5, "settled": 0.5},
    "PostgreSQL": {"ordered": 0.9, "consume": 0.9, "drain": 0.9, "streams": 1},
}


class Workload(NamedTuple):
    """The arguments of the sampler. `case` is the name for `--only`, and `events` is the size of a sample."""

    case: str
    events: int
    workers: int
    effect_seconds: float = 0


WORKLOADS = {
    "Effects of 20 ms, one worker": Workload("ordered", 10, 1, EFFECT_SECONDS),
    f"Effects of 20 ms, {WORKERS} workers": Workload("ordered", 960, WORKERS, EFFECT_SECONDS),
    "Instant effects, one worker": Workload("instant", 100, 1),
    f"Instant effects, {WORKERS} workers": Workload("instant", 200, WORKERS),
    "Settled events, one worker": Workload("settled", 500, 1),
    f"Settled events, {WORKERS} workers": Workload("settled", 500, WORKERS),
    f"A consumer, effects of 20 ms, {WORKERS} workers": Workload("consume", 960, WORKERS, EFFECT_SECONDS),
    f"A consumer, instant effects in {sampler.STREAMS} streams, INFO logging": Workload("streams", 500, WORKERS),
    f"A consumer after an outage, instant effects, {WORKERS} workers": Workload("drain", 2_000, WORKERS),
    "An instant effect": Workload("live", 20, WORKERS),
    "An effect of 20 ms": Workload("live", 20, WORKERS, EFFECT_SECONDS),
    "One event at a time": Workload("commits", 20, WORKERS, EFFECT_SECONDS),
}


def run(options: measure.Options) -> None:
    """Compare this checkout with `--baseline` on each backend."""
    on_each_backend(options, [workload.case for workload in WORKLOADS.values()], _print_tables)


def _print_tables(options: measure.Options, backend: Backend) -> None:
    assert options.baseline is not None
    rate_rows, cpu_rows, commit_rows = [], [], []
    with (
        versions.running_sampler(options.baseline, sampler) as old,
        versions.running_sampler(measure.CHECKOUT, sampler) as new,
    ):
        for label, workload in WORKLOADS.items():
            if not backend.selects(workload.case):
                continue
            measure.progress(f"{backend.name}: {label}")
            costs = _costs(options, backend, workload, [old, new])
            if workload.case == "live":
                cpu_rows.append([label, *_cpu_cells(costs[old], costs[new])])
            elif workload.case == "commits":
                commit_rows.append([label, *_commit_cells(costs[old], costs[new])])
            else:
                ratio_min = RATE_RATIOS_MIN[backend.name].get(workload.case)
                rate_rows.append([label, *_rate_cells(costs[old], costs[new], ratio_min)])
    columns = ["Now", "Baseline", measure.RATIO_COLUMN, "Target"]
    measure.print_aligned(
        "Events per second in `recover` or a consumer. Higher is better."
        "\nUnless a row says otherwise, each stream has a charge and a refund, and logging is off."
        "\nEffects take 20 ms, unless they are instant or already settled. A consumer is timed until it has saved"
        " its cursor. The two versions take turns, and can use every core.",
        ["Backlog", *columns],
        rate_rows,
    )
    measure.print_aligned(
        f"Microseconds of CPU time to append and consume an event, at {sampler.LIVE_PER_SECOND} events per second"
        f" with `concurrency={WORKERS}`. Lower is better."
        "\nThe server's time isn't included.",
        ["Live event", *columns],
        cpu_rows,
    )
    measure.print_aligned(
        f"Commits to append and consume an event with `concurrency={WORKERS}`. Lower is better."
        "\nEvents are sent one at a time, which rules out group commit.",
        ["Live event", *columns],
        commit_rows,
    )


def _costs(
    options: measure.Options, backend: Backend, workload: Workload, processes: list[Any]
) -> dict[Any, list[float]]:
    """Return each process's seconds or commits per event, for every round."""
    if options.quick:
        workload = workload._replace(events=QUICK_EVENTS)
    with ExitStack() as stack:
        cases = {}
        for process in processes:
            location = backend.new_location()
            cases[process] = stack.enter_context(versions.sampling(process, workload, location))
        is_long = workload.case == "drain"  # One sample takes seconds, and its outage warms the process up.
        warm_up_samples, samples = (0, 1) if options.quick or is_long else (1, SAMPLES_PER_ROUND)
        measure.in_rounds(cases, warm_up_samples)
        return measure.in_samples(cases, rounds=options.rounds, samples=samples)


def _rate_cells(before_seconds: list[float], after_seconds: list[float], ratio_min: float | None) -> list[str]:
    before = [1 / each for each in before_seconds]
    after = [1 / each for each in after_seconds]
    ratio = median(measure.ratios(after, before))
    target = measure.verdict(f"At least {ratio_min}", is_met=ratio >= ratio_min) if ratio_min else ""
    return [*measure.compare(after, before), target]


def _cpu_cells(before_seconds: list[float], after_seconds: list[float]) -> list[str]:
    before_us = [1e6 * each for each in before_seconds]
    after_us = [1e6 * each for each in after_seconds]
    ratio = median(measure.ratios(after_us, before_us))
    target = measure.verdict(f"At most {CPU_RATIO_MAX}", is_met=ratio <= CPU_RATIO_MAX)
    return [*measure.compare(after_us, before_us), target]


def _commit_cells(before: list[float], after: list[float]) -> list[str]:
    ratios = measure.ratios(after, before)
    medians = [f"{median(series):.2f}" for series in (after, before)]
    target = measure.verdict("At most 1", is_met=median(ratios) <= 1)
    return [*medians, measure.spread(ratios, ".2f"), target]
