"""The number of workloads with small events in which the journal is faster than `eventsourcing`."""

from collections.abc import Mapping, Sequence
from statistics import median

from benchmarks.support import measure

Rates = Mapping[str, Sequence[float]]
"""The rate of each system in each round."""

DEFAULT = "eventsourcing"
FUNCTIONS = "eventsourcing with functions"
SECTIONS = ("Local files", "PostgreSQL", "PostgreSQL with a delay of 2 ms")
COUNTED_CASES = (
    "append",
    "threads",
    "batch",
    "decide",
    "stream",
    "rebuild-uncopied",
    "rebuild-copied",
    "consume",
    "project",
)
"""The rows of the chart."""


def print_wins(sections: Mapping[str, Mapping[str, Rates]]) -> None:
    """Count the rows in which the journal is faster, if all were measured. Pass the rates by section and case."""
    rows = [sections.get(section, {}).get(case, {}) for section in SECTIONS for case in COUNTED_CASES]
    if not all(DEFAULT in rates for rates in rows):
        return
    default = sum(_beats(rates, rates[DEFAULT]) for rates in rows)
    functions = sum(_beats(rates, rates.get(FUNCTIONS, rates[DEFAULT])) for rates in rows)
    faster = sum(_beats(rates, _faster(rates)) for rates in rows)
    print("\n## Rows won")
    measure.print_table(
        f"How often the journal has the higher median throughput in the chart's {len(rows)} comparisons other than "
        "the command. On SQLite, eventsourcing has only one setting, which counts in all three rows.",
        ["Setting of eventsourcing", "Rows won"],
        [
            ["Default", str(default)],
            ["With functions", str(functions)],
            ["The faster one in each row", str(faster)],
        ],
    )


def _faster(rates: Rates) -> Sequence[float]:
    default = rates[DEFAULT]
    functions = rates.get(FUNCTIONS, default)
    return functions if median(functions) > median(default) else default


def _beats(rates: Rates, peer: Sequence[float]) -> bool:
    return round(median(rates["journal"])) > round(median(peer))  # Rounded as in the tables and the chart.
