"""Draw docs/peers.svg from the saved output of `python -m benchmarks jobs`."""

import itertools
import pathlib
import textwrap
from collections.abc import Iterator
from html import escape
from typing import NamedTuple

RESULTS = pathlib.Path(__file__).parent.parent / "benchmarks" / "results" / "jobs.md"
CHART = pathlib.Path(__file__).parent / "peers.svg"

HEADER = "| Peer | Job | Workers | Concurrency | Journal | Peer's rate |"
JOBS = {"async no-op": "Empty jobs", "steps": "Jobs of three steps", "realistic": "A step, two limited effects, a wait"}
PEERS = {"absurd-sdk": "Absurd", "dbos": "DBOS", "pgqueuer": "PgQueuer"}

WIDTH = 760
MARGIN = 20
TITLE_HEIGHT = 48
PANELS_PER_LINE = 2
PANEL_WIDTH = 370
PANEL_HEIGHT = 116
LABEL_WIDTH = 76
BAR_WIDTH_MAX = 210
BAR_HEIGHT = 15
LINE_HEIGHT = 16
CAPTION_CHARS_MAX = 108

# The picture has its own background, so it stays readable on a page whose theme differs from the system's.
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: 600 }
.heading { font-weight: 600 }
.note { font-size: 12px; fill: #59636e }
.card { fill: #fff; stroke: #d1d9e0 }
.own { fill: #0969da }
.peer { fill: #afb8c1 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .note { fill: #9198a1 }
  .card { fill: #0d1117; stroke: #3d444d }
  .own { fill: #4493f8 }
  .peer { fill: #656c76 }
}
"""


class Result(NamedTuple):
    """One row of the table. The rates are jobs per second."""

    peer: str
    job: str
    workers: int
    concurrency: int
    own_rate: int
    peer_rate: int


def render(output: str) -> str:
    """Return the chart for a benchmark's output, whose first line describes the machine."""
    paragraphs = output.strip().split("\n\n")
    index = next((index for index, text in enumerate(paragraphs) if text.startswith(HEADER)), None)
    results = [] if index is None else [parse(line) for line in paragraphs[index].splitlines()[2:]]
    if index is None or not results:
        raise ValueError(f"{RESULTS} has no comparison with peers; install the `compare` group and measure again")

    groups = itertools.groupby(results, key=lambda result: (result.peer, result.job, result.concurrency))
    elements = list(title())
    bottom = TITLE_HEIGHT
    for number, (_, group) in enumerate(groups):
        line, column = divmod(number, PANELS_PER_LINE)
        top = TITLE_HEIGHT + line * PANEL_HEIGHT
        elements += panel(list(group), MARGIN + column * PANEL_WIDTH, top)
        bottom = top + PANEL_HEIGHT

    machine = paragraphs[0].partition(";")[0]
    caption = f"Each panel has its own scale. {paragraphs[index - 1]} {machine}."
    for words in textwrap.wrap(caption, CAPTION_CHARS_MAX):
        bottom += LINE_HEIGHT
        elements.append(text(MARGIN, bottom, words, "note"))
    return document(elements, bottom + LINE_HEIGHT)


def parse(line: str) -> Result:
    """Return the result in a row of a Markdown table."""
    peer, job, *cells = (cell.strip() for cell in line.strip("|").split("|"))
    numbers = [int(cell.replace(",", "")) for cell in cells[:4]]
    name, version = peer.split()
    return Result(f"{PEERS.get(name, name)} {version}", JOBS[job], *numbers)


def title() -> Iterator[str]:
    """Yield the title and the legend."""
    yield text(MARGIN, 30, "Jobs per second (more is better)", "title")
    for x, label, style in ((505, "effect-journal", "own"), (635, "other library", "peer")):
        yield bar(x, 18, BAR_HEIGHT, style)
        yield text(x + 21, 30, label)


def panel(results: list[Result], left: int, top: int) -> Iterator[str]:
    """Yield a heading, and a pair of bars for each number of workers."""
    first = results[0]
    yield text(left, top + 14, first.peer, "heading")
    yield text(left, top + 30, f"{first.job}, concurrency {first.concurrency}", "note")
    highest = max(max(result.own_rate, result.peer_rate) for result in results)
    y = top + 38
    for result in results:
        yield text(left, y + 20, "1 worker" if result.workers == 1 else f"{result.workers} workers")
        for rate, style in ((result.own_rate, "own"), (result.peer_rate, "peer")):
            width = round(BAR_WIDTH_MAX * rate / highest)
            yield bar(left + LABEL_WIDTH, y, width, style)
            yield text(left + LABEL_WIDTH + width + 6, y + 12, f"{rate:,}")
            y += BAR_HEIGHT + 1
        y += 5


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
    CHART.write_text(render(RESULTS.read_text(encoding="utf-8")), encoding="utf-8")
