"""The figures in the README and the documentation match the saved results of the benchmarks."""

import re
from pathlib import Path

import pytest

from tests.integration.docs.pages import ROOT

PAGE = "docs/reference/benchmarks.md"
STORES = ("LMDB", "PostgreSQL")
NUMBER = re.compile(r"\b\d+(?:[.,]\d+)*(?:rc\d+)?")


def read(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def quotes(path: str, *numbers: str | float) -> bool:
    """Return whether one paragraph of a page has all these numbers, however it is worded."""
    wanted = set(map(str, numbers))
    paragraphs = [text for text in read(path).split("\n\n") if not text.startswith("|")]
    return any(wanted <= set(NUMBER.findall(text)) for text in paragraphs)


def first_table(text: str) -> list[list[str]]:
    """Return the rows of the first table in a text, without its header."""
    found = re.search(r"(^\|.*\n)+", text, re.MULTILINE)
    assert found, "the text has no table"
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in found[0].splitlines()[2:]]


def table(path: str, caption: str) -> list[list[str]]:
    """Return the rows of the first table after a caption."""
    text = read(path)
    assert caption in text, f"{path} has no caption {caption!r}"
    return first_table(text.partition(caption)[2])


def saved(part: str, caption: str) -> list[list[str]]:
    """Return a table of results, with each range reduced to its median, which is bold."""
    rows = table(f"benchmarks/results/{part}.md", caption)
    return [[cell.split("**")[1] if "**" in cell else cell for cell in row] for row in rows]


def select(rows: list[list[str]], *columns: int) -> list[list[str]]:
    return [[row[column] for column in columns] for row in rows]


def quoted_tables() -> list[list[list[str]]]:
    """Return the first table of each section, whatever its heading says."""
    sections = read(PAGE).split("\n#")
    return [first_table(f"{section}\n") for section in sections if "\n|" in section]


def measured_version(path: Path) -> str:
    return path.read_text(encoding="utf-8").split("Measured with version ")[1].split()[0]


def test_figures_are_attributed_to_the_version_that_was_measured() -> None:
    results = (ROOT / "benchmarks/results").rglob("*.md")
    introduction, _, sections = read(PAGE).partition("\n#")

    for path in results:
        name = path.relative_to(ROOT).as_posix()
        version = measured_version(path)
        # Unless the introduction names this version, a paragraph has to name it together with the file.
        attributions = [introduction, *(text for text in sections.split("\n\n") if name in text)]
        assert any(version in NUMBER.findall(text) for text in attributions), f"{name} was measured with {version}"


@pytest.mark.parametrize(
    "part, caption, columns",
    [
        ("latency/requests", "19 per second", (0, 1, 3, 4, 5, 6)),
        ("latency/requests", "One at a time", (0, 1, 2, 3, 4)),
        ("latency/requests", "Full load, with", (0, 1, 2, 3, 4)),
        ("latency/requests", "Full load, effect", (0, 1, 2, 3, 4)),
        ("overview", "An ordered backlog", (0, 1, 2, 5)),
        ("overview", "Equal work", (0, 1, 4, 5)),
        ("overview", "The cost of logging", (0, 3)),
        ("throughput/flush", "on a slow disk", (0, 1, 2, 3, 4, 5)),
    ],
)
def test_every_row_of_a_result_is_quoted(part: str, caption: str, columns: tuple[int, ...]) -> None:
    rows = [row for row in saved(part, caption) if row[0] != "baseline"]  # The baseline is an earlier version.

    assert select(rows, *columns) in quoted_tables()


def test_ratios_for_a_lone_request_match() -> None:
    throughputs = saved("latency/requests", "Throughput on PostgreSQL")
    ratios = {(store, peer): ratio for case, store, peer, *_, ratio in throughputs if case == "One at a time"}
    latencies = {row[0]: row[3] for row in saved("latency/requests", "A lone request")}
    peers = ("dbos", "eventsourcing", "eventsourcing with intents")
    stores = ("PostgreSQL", "PostgreSQL, two processes", "PostgreSQL, realistic")

    for store in stores:
        assert quotes(PAGE, *(ratios[store, peer] for peer in peers))
        assert quotes("docs/start/comparison.md", ratios[store, "dbos"])
    assert quotes(PAGE, ratios[stores[0], "dbos"], latencies[stores[0]])
    assert quotes(PAGE, ratios[stores[1], "dbos with a queue"], latencies[stores[1]])


def test_comparison_quotes_the_spread_of_the_ratio_for_a_lone_request() -> None:
    spread = table("benchmarks/results/latency/requests.md", "A lone request")[0][1]

    assert quotes("docs/start/comparison.md", *NUMBER.findall(spread))


def test_cost_of_a_mirror_matches() -> None:
    assert quotes(PAGE, *(row[3] for row in saved("throughput/mirror", "of a mirror")))


def test_latency_beside_failing_tenants_matches() -> None:
    *rows, _thread_pool = saved("latency/tenants", "A few failing tenants")
    _, median, p99, *_ = rows[0]

    assert select(rows, 0, 1, 2, 4) in quoted_tables()
    assert quotes("README.md", median, p99)


def test_latency_in_the_shorter_run_with_failing_tenants_matches() -> None:
    _, median, p99, *_ = saved("overview", "A few failing tenants")[0]

    assert quotes(PAGE, median, p99)


def test_latency_during_an_outage_matches() -> None:
    rows = saved("latency/outage", "An outage of payments")
    cases = zip(rows[0::3], rows[1::3], rows[2::3], strict=True)

    expected = [[named[0], *named[3:6], unnamed[3], dbos[3], dbos[5]] for named, unnamed, dbos in cases]
    assert expected in quoted_tables()


def test_latency_beside_slow_effects_matches() -> None:
    rows = [row for row in saved("latency/tail", "A few slow effects") if row[1] == "0.2%"]

    assert select(rows, 0, 2, 4) in quoted_tables()


def test_charges_after_a_kill_match() -> None:
    results = [[cell.removesuffix(" (2 requests)") for cell in row[1:]] for row in saved("kill", "The charges")]
    neither, key, expired_key, lookup, *killed_before = results
    rows = [[cell.replace("*", "") for cell in row] for row in table("README.md", "## How it compares")]
    quoted = [[ours, theirs, theirs] for _, ours, theirs in rows]

    assert quoted == [lookup, key, expired_key, neither, *killed_before]


def test_sustained_rate_matches() -> None:
    rate = saved("overview", "Sustained")[0][-1]

    assert quotes(PAGE, rate)


def test_ceilings_match() -> None:
    rows = saved("throughput/lock", "Events") + saved("throughput/lock", "A backlog")

    assert select(rows, 0, 4, 5) in quoted_tables()


def test_bursts_of_timers_match() -> None:
    rows = [[store, *row[:4]] for store in STORES for row in saved("scale/timers", f"{store}: timers per second")]

    assert rows in quoted_tables()


def test_latency_of_timers_matches() -> None:
    for store in STORES:
        median, p99, _memory = (row[1] for row in saved("scale/timers", f"{store}: 100 timers"))
        assert quotes(PAGE, median, p99)


def test_pauses_behind_a_backlog_match() -> None:
    first_read, _, restart, _ = table("benchmarks/results/scale/blocked.md", "Latency in ms")
    seconds = [float(row[-1].replace(",", "")) / 1000 for row in (first_read, restart)]

    assert quotes(PAGE, *(f"{pause:g}" for pause in seconds))
