"""Measure a burst of due timers, and a journal with many pending timers."""

from benchmarks.scale.timers import burst, pending
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend

CASES = ("burst", "costs", "live")
FEW_TIMERS = 1_000
MANY_TIMERS = {"LMDB": 1_000_000, "PostgreSQL": 100_000}


def run(options: measure.Options) -> None:
    """Measure the selected cases on each backend."""
    on_each_backend(options, CASES, _print_tables)


def _print_tables(options: measure.Options, backend: Backend) -> None:
    if backend.selects("burst"):
        burst.print_table(options, backend.name, backend.new_location)
    if not backend.selects("costs") and not backend.selects("live"):
        return
    many = pending.fill(backend.new_location(), 100 if options.quick else MANY_TIMERS[backend.name])
    if backend.selects("costs"):
        few = pending.fill(backend.new_location(), 10 if options.quick else FEW_TIMERS)
        pending.print_costs(options, backend.name, few, many)
    if backend.selects("live"):
        pending.print_live(options, backend.name, many)
