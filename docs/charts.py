"""Draw docs/peers.svg from the saved output of `python -m benchmarks throughput.events`."""

import pathlib
import re
import textwrap
from collections.abc import Iterator
from html import escape
from typing import NamedTuple

RESULTS = pathlib.Path(__file__).parent.parent / "benchmarks" / "results"
CHART = pathlib.Path(__file__).parent / "peers.svg"

COMMAND = "Command, not cached"
"""This row is not counted, so that the wins of versions can be compared."""
EVENT_WORKLOADS = {
    "Append, one writer": "Append",
    "Append, 32 threads": "Append from 32 threads",
    "Append 100 at once": "Append 100 at once",
    "Load, decide, append": "Load, decide, append",
    COMMAND: "Command on a stream that is not cached",
    "Read a stream of 50": "Read a stream of 50",
    "Rebuild a growing state": "The same without `copy=False`",
    "The same with copy=False": "Rebuild a state that grows to 400 items",
    "consumer, one effect each": "`consumer`, one effect per event",
    "projection, in memory": "`projection`",
}
"""The label of each row in the chart, and in the benchmark's output."""

WIDTH = 800
MARGIN = 20
HEADER_HEIGHT = 66
ROW_GAP = 8
COLUMNS_LEFT = 205
COLUMN_WIDTH = 195
BAR_WIDTH_MAX = 120
BAR_HEIGHT = 12
BAR_STYLES = ("own", "peer", "tuned")
LINE_HEIGHT = 16
CAPTION_CHARS_MAX = 118

# The picture has its own background, so it stays readable on a page whose theme differs from the system's.
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: 600 }
.heading { font-size: 12px; font-weight: 600 }
.rate { font-size: 11px }
.note { font-size: 12px; fill: #59636e }
.card { fill: #fff; stroke: #d1d9e0 }
.own { fill: #0969da }
.peer { fill: #afb8c1 }
.tuned { fill: #59636e }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .note { fill: #9198a1 }
  .card { fill: #0d1117; stroke: #3d444d }
  .own { fill: #4493f8 }
  .peer { fill: #656c76 }
  .tuned { fill: #b7bdc8 }
}
"""


class Rates(NamedTuple):
    """The events per second in one workload. The peer has a rate for each setting, its default first."""

    own: float
    peers: list[float]


class Column(NamedTuple):
    """The rates in one setting, by the label of their row."""

    heading: str
    rows: dict[str, Rates]


def render(results: pathlib.Path) -> str:
    """Return the chart for a directory of results."""
    events = (results / "throughput" / "events.md").read_text(encoding="utf-8")
    stores = list(event_columns(events))
    peers = [find(r"(eventsourcing \S+) uses", events), "The same with functions"]
    elements = [*header(peers), *grid(stores, HEADER_HEIGHT)]
    y = HEADER_HEIGHT + row_height(stores) * len(EVENT_WORKLOADS)

    machine = events.partition(";")[0]
    version = find(r"Measured with version (\S+)", events)
    caption = (
        f"Version {version}, with logging off. These rates are not sustained: "
        "most rounds last under a second. "
        "Longer is better, and each group of bars has its own scale. Times are round trips to the server. "
        "Events have about 60 bytes, and a rebuild uses no snapshot. "
        "A slower disk favours SQLite, which flushes once for each commit; LMDB flushes twice. "
        "With POSTGRES_ENABLE_DB_FUNCTIONS, eventsourcing takes no table lock, and a reader can skip events. "
        f"{wins(stores)} "
        f"Only effect-journal records a call before it runs. Medians, with {machine}, which also run PostgreSQL."
    )
    for words in textwrap.wrap(caption, CAPTION_CHARS_MAX):
        y += LINE_HEIGHT
        elements.append(text(MARGIN, y, words, "note"))
    return document(elements, y + LINE_HEIGHT)


def event_columns(output: str) -> Iterator[Column]:
    """Yield the rates of small events for each store. They are in the first table of its section."""
    for section in output.split("\n## ")[1:]:
        if not section.startswith(("Local files", "PostgreSQL")):
            continue
        systems = cells("Workload", section)
        rows = {}
        for label, workload in EVENT_WORKLOADS.items():
            row = dict(zip(systems, cells(workload, section), strict=True))
            peers = [number(row[system]) for system in systems if system.startswith("eventsourcing")]
            rows[label] = Rates(number(row["journal"]), peers)
        is_local = section.startswith("Local files")
        yield Column("Local (LMDB, SQLite)" if is_local else f"PostgreSQL, {round_trip(section)}", rows)


def wins(columns: list[Column]) -> str:
    """Return a sentence that counts the rows in which the journal is faster than each setting."""
    rows = [rates for column in columns for label, rates in column.rows.items() if label != COMMAND]
    default = sum(rates.own > rates.peers[0] for rates in rows)
    functions = sum(rates.own > rates.peers[-1] for rates in rows)
    both = sum(rates.own > max(rates.peers) for rates in rows)
    return (
        f"Of the {len(rows)} comparisons other than the command, "
        f"effect-journal wins {default} against the default, "
        f"{functions} against the functions and {both} against both."
    )


def round_trip(section: str) -> str:
    """Return the time of a round trip, with its unit."""
    time = find(r"One round trip took (\S+ ms)", section)
    return "< 0.1 ms" if time == "0.0 ms" else time


def cells(start: str, section: str) -> list[str]:
    """Return the other cells of the first table row that begins with `start`."""
    return find(rf"\n\| {re.escape(start)} \| (.*) \|", section).split(" | ")


def find(pattern: str, output: str) -> str:
    """Return the group of the first match."""
    match = re.search(pattern, output)
    if match is None:
        raise ValueError(f"no saved result matches {pattern}; measure again as benchmarks/README.md describes")
    return match[1]


def number(cell: str) -> float:
    """Parse a number that may have thousands separators."""
    return float(cell.replace(",", ""))


def header(peers: list[str]) -> Iterator[str]:
    """Yield the title and the legend."""
    yield text(MARGIN, 30, "Events per second", "title")
    x = COLUMNS_LEFT
    for label, style in zip(("effect-journal", *peers), BAR_STYLES, strict=False):
        yield bar(x, 19, BAR_HEIGHT, style)
        yield text(x + 18, 30, label)
        x += COLUMN_WIDTH


def row_height(columns: list[Column]) -> int:
    """Return the height that the largest group of bars needs."""
    bars = 1 + max(len(rates.peers) for column in columns for rates in column.rows.values())
    return bars * (BAR_HEIGHT + 1) + ROW_GAP


def grid(columns: list[Column], y: int) -> Iterator[str]:
    """Yield the labels, the headings and the bars."""
    for row, label in enumerate(columns[0].rows):
        yield text(MARGIN, y + row * row_height(columns) + 17, label)
    x = COLUMNS_LEFT
    for column in columns:
        yield text(x, y - 9, column.heading, "heading")
        for row, rates in enumerate(column.rows.values()):
            yield from group(rates, x, y + row * row_height(columns))
        x += COLUMN_WIDTH


def group(rates: Rates, x: int, y: int) -> Iterator[str]:
    """Yield a bar for each rate. The longest has the full width."""
    for rate, style in zip((rates.own, *rates.peers), BAR_STYLES, strict=False):
        width = round(BAR_WIDTH_MAX * rate / max(rates.own, *rates.peers))
        yield bar(x, y, width, style)
        rounded = float(f"{rate:.2g}")
        yield text(x + width + 5, y + 10, f"{rounded:,.0f}", "rate")
        y += BAR_HEIGHT + 1


def bar(x: int, y: int, width: int, style: str) -> str:
    """Return a horizontal bar."""
    return f'<rect class="{style}" x="{x}" y="{y}" width="{width}" height="{BAR_HEIGHT}"/>'


def text(x: int, y: int, content: str, style: str = "label") -> str:
    """Return a line of text whose baseline starts at a point."""
    return f'<text class="{style}" x="{x}" y="{y}">{escape(content)}</text>'


def document(elements: list[str], height: int) -> str:
    """Return an SVG file that shows the elements on a card."""
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">',
        "<!-- Generated by docs/charts.py -->",
        f"<style>{STYLE}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="8"/>',
        *elements,
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    CHART.write_text(render(RESULTS), encoding="utf-8")
