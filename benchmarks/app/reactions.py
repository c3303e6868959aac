"""A backlog of reactions with instant effects on local files, against `eventsourcing` with and without equal work."""

from functools import partial

from benchmarks import instant, measure
from benchmarks.events import workloads
from benchmarks.instant import Workload

MANY_SLOTS = 32


def run(options: measure.Options) -> None:
    """Measure the parts that match `--only`, and print the tables."""
    instant.print_tables(options, _workloads, measure.installed_version(instant.PEER))


def _workloads(backlog: int) -> list[Workload]:
    reactions = partial(instant.in_store, workloads.reactions, count=backlog)
    row = partial(Workload, seconds=instant.BACKLOG_ROW_SECONDS)
    return [
        row("plain", "Effects in reactions", reactions),
        row("slots", f"Effects in reactions, {MANY_SLOTS} slots", partial(reactions, slots=MANY_SLOTS)),
        row("async", "Effects in reactions, `async def`", partial(reactions, is_async=True)),
    ]
