"""The targets for the journal's rates with small events, as ratios to those of `eventsourcing`."""

from collections.abc import Mapping, Sequence
from statistics import median

from benchmarks import measure

Rates = Mapping[str, Sequence[float]]
"""The rate of each system in each round."""

DEFAULT = "eventsourcing"
FUNCTIONS = "eventsourcing with functions"
SECTIONS = ("Local files", "PostgreSQL", "PostgreSQL with a delay of 2 ms")
RATIOS = {
    "append": (0.7, 0.7, 0.85),
    "threads": (2.5, 1.8, 1.7),
    "decide": (1.4, 1.0, 0.9),
    "stream": (3.0, 1.0, 0.95),
    "rebuild-uncopied": (1.3, 0.9, 0.9),
    "project": (3.0, 1.1, 1.0),
}
"""The lowest ratio to the faster setting, in each of `SECTIONS`."""
COUNTED_PARTS = (*RATIOS, "batch", "rebuild-copied", "consume")
"""The rows of the chart."""
WINS = 17


def verdict(section: str, part: str, rates: Rates) -> str:
    """Format a row's target and whether it is met, if it has one."""
    if section not in SECTIONS or part not in RATIOS or DEFAULT not in rates:
        return ""
    ratio = median(measure.ratios(rates["journal"], _faster(rates)))
    return measure.at_least(ratio, RATIOS[part][SECTIONS.index(section)])


def print_wins(sections: Mapping[str, Mapping[str, Rates]]) -> None:
    """Count the rows in which the journal is faster, if all were measured. Pass the rates by section and part."""
    rows = [sections.get(section, {}).get(part, {}) for section in SECTIONS for part in COUNTED_PARTS]
    if not all(DEFAULT in rates for rates in rows):
        return
    default = sum(_beats(rates, rates[DEFAULT]) for rates in rows)
    functions = sum(_beats(rates, rates.get(FUNCTIONS, rates[DEFAULT])) for rates in rows)
    faster = sum(_beats(rates, _faster(rates)) for rates in rows)
    print("\n## Rows won")
    measure.print_table(
        f"The rows in which the journal has the higher median rate, of the chart's {len(rows)} without the command. "
        "Local files have one setting, which counts for each.",
        ["Setting of eventsourcing", "Rows won", "Target"],
        [
            ["Default", str(default), ""],
            ["With functions", str(functions), ""],
            ["The faster one in each row", str(faster), measure.at_least(faster, WINS)],
        ],
    )


def _faster(rates: Rates) -> Sequence[float]:
    default = rates[DEFAULT]
    functions = rates.get(FUNCTIONS, default)
    return functions if median(functions) > median(default) else default


def _beats(rates: Rates, peer: Sequence[float]) -> bool:
    return round(median(rates["journal"])) > round(median(peer))  # Rounded as in the tables and the chart.
