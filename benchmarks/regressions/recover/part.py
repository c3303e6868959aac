"""The rates of backlogs and the costs of a live event against `--baseline`, on both stores."""

import secrets
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import mean, median
from typing import Any, NamedTuple

from benchmarks.regressions.calls import part as baseline
from benchmarks.regressions.recover import sampler
from benchmarks.support import measure, servers
from benchmarks.support.traffic import EFFECT_SECONDS, WORKERS
from tests.support.postgres import with_schema

SAMPLES_PER_ROUND = 2
QUICK_EVENTS = 2
CPU_RATIO_MAX = 1.25
RATE_RATIOS_MIN = {
    "LMDB": {"ordered": 0.9, "consume": 0.9, "instant": 0.5, "settled": 0.5},
    "PostgreSQL": {"ordered": 0.9, "consume": 0.9},
}


class Workload(NamedTuple):
    """The arguments of the sampler. `part` is the name for `--only`, and `events` is the size of a sample."""

    part: str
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
    "An instant effect": Workload("live", 20, WORKERS),
    "An effect of 20 ms": Workload("live", 20, WORKERS, EFFECT_SECONDS),
    "One event at a time": Workload("commits", 20, WORKERS, EFFECT_SECONDS),
}


def run(options: measure.Options) -> None:
    """Compare the selected workloads on each store."""
    if not options.baseline:
        print("\nSkipped `recover`; to include it, pass a checkout of another version as `--baseline`.")
        return
    if _selected(options, "LMDB"):
        print(f"\n## LMDB\n\n{measure.flush_time(options.disk)}")
        _compare(options, options.baseline, "LMDB", lambda name: str(options.disk / name))
    if _selected(options, "PostgreSQL") and servers.has_postgres():
        with servers.primary(options.disk) as cluster, servers.distant(cluster, min(options.round_trips_ms)) as url:
            print(f"\n## PostgreSQL\n\n{measure.flush_time(options.disk)} {servers.round_trip_time(url)}")
            _compare(options, options.baseline, "PostgreSQL", lambda name: with_schema(url, name))


def _selected(options: measure.Options, store: str) -> dict[str, Workload]:
    return {label: each for label, each in WORKLOADS.items() if options.selects(f"{store} {each.part}")}


def _compare(options: measure.Options, checkout: Path, store: str, locate: Callable[[str], str]) -> None:
    rate_rows, cpu_rows, commit_rows = [], [], []
    with baseline.started(checkout.resolve(), sampler) as old, baseline.started(measure.CHECKOUT, sampler) as new:
        for label, workload in _selected(options, store).items():
            measure.progress(f"{store}: {label}")
            before_us, after_us = _microseconds(options, workload, [old, new], locate)
            if workload.part == "live":
                cpu_rows.append([label, *_cpu_cells(before_us, after_us)])
            elif workload.part == "commits":
                commit_rows.append([label, *_commit_cells(before_us, after_us)])
            else:
                ratio_min = RATE_RATIOS_MIN[store].get(workload.part)
                rate_rows.append([label, *_rate_cells(before_us, after_us, ratio_min)])
    columns = ["Now", "Baseline", measure.RATIO_COLUMN, "Target"]
    measure.print_aligned(
        "Events per second in `recover` or a consumer, for streams with a charge and a refund. Logging is off."
        " Higher is better.",
        ["Backlog", *columns],
        rate_rows,
    )
    measure.print_aligned(
        f"Microseconds of CPU time to append and consume an event, at {sampler.LIVE_PER_SECOND} events per second"
        f" with `concurrency={WORKERS}`. Lower is better.",
        ["Live event", *columns],
        cpu_rows,
    )
    measure.print_aligned(
        f"Commits to append and consume an event with `concurrency={WORKERS}`. Lower is better.",
        ["Live event", *columns],
        commit_rows,
    )


def _microseconds(
    options: measure.Options, workload: Workload, processes: list[Any], locate: Callable[[str], str]
) -> list[list[float]]:
    """Return for each process the time of one event in each round."""
    if options.quick:
        workload = workload._replace(events=QUICK_EVENTS)
    with ExitStack() as stack:
        cases = {}
        for process in processes:
            location = locate(f"run_{secrets.token_hex(4)}")
            cases[process] = stack.enter_context(baseline.sampling(process, workload, location))
        warm_up_samples, samples = (0, 1) if options.quick else (1, SAMPLES_PER_ROUND)
        measure.in_rounds(cases, warm_up_samples)
        rounds = [measure.in_rounds(cases, samples) for _ in range(options.rounds)]
    return [[mean(times[process]) for times in rounds] for process in processes]


def _rate_cells(before_us: list[float], after_us: list[float], ratio_min: float | None) -> list[str]:
    before = [1e6 / each for each in before_us]
    after = [1e6 / each for each in after_us]
    ratio = median(measure.ratios(after, before))
    target = measure.verdict(f"At least {ratio_min}", is_met=ratio >= ratio_min) if ratio_min else ""
    return [*measure.compare(after, before), target]


def _cpu_cells(before_us: list[float], after_us: list[float]) -> list[str]:
    ratio = median(measure.ratios(after_us, before_us))
    target = measure.verdict(f"At most {CPU_RATIO_MAX}", is_met=ratio <= CPU_RATIO_MAX)
    return [*measure.compare(after_us, before_us), target]


def _commit_cells(before_millionths: list[float], after_millionths: list[float]) -> list[str]:
    ratios = measure.ratios(after_millionths, before_millionths)
    medians = [f"{median(series) / 1e6:.2f}" for series in (after_millionths, before_millionths)]
    target = measure.verdict("At most 1", is_met=median(ratios) <= 1)
    return [*medians, measure.spread(ratios, ".2f"), target]
