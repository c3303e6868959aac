"""Runs the selected parts on each store."""

import itertools
from collections.abc import Callable

from benchmarks.scale.timers import burst, pending
from benchmarks.support import measure, servers
from tests.support.postgres import sql, with_schema

PARTS = ("burst", "costs", "live")
FEW_TIMERS = 1_000
MANY_TIMERS = {"LMDB": 1_000_000, "PostgreSQL": 100_000}


def run(options: measure.Options) -> None:
    """Print the figures of each store."""
    names = (f"timers_{number}" for number in itertools.count())
    _print_store(options, "LMDB", lambda: str(options.disk / next(names)))
    if _selected_parts(options, "PostgreSQL") and servers.has_postgres():
        with servers.primary(options.disk) as cluster:
            _print_store(options, "PostgreSQL", lambda: _new_schema(cluster.url, next(names)))


def _selected_parts(options: measure.Options, store: str) -> set[str]:
    return {part for part in PARTS if options.selects(f"{store} {part}")}


def _new_schema(url: str, name: str) -> str:
    sql(url, f"CREATE SCHEMA {name}")
    return with_schema(url, name)


def _print_store(options: measure.Options, store: str, new_location: Callable[[], str]) -> None:
    parts = _selected_parts(options, store)
    if "burst" in parts:
        burst.print_table(options, store, new_location)
    if parts.isdisjoint({"costs", "live"}):
        return
    many = pending.fill(new_location(), 100 if options.quick else MANY_TIMERS[store])
    if "costs" in parts:
        few = pending.fill(new_location(), 10 if options.quick else FEW_TIMERS)
        pending.print_costs(options, store, few, many)
    if "live" in parts:
        pending.print_live(options, store, many)
