"""The figures in the README and the documentation match the saved results of the benchmarks."""

import re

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


def table(path: str, caption: str) -> list[list[str]]:
    """Return the rows of the first table after a caption, without its header."""
    found = re.search(r"(^\|.*\n)+", read(path).partition(caption)[2], re.MULTILINE)
    assert found, f"{path} has no table after {caption!r}"
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in found[0].splitlines()[2:]]


def saved(part: str, caption: str) -> list[list[str]]:
    """Return a table of results, with each range reduced to its median, which is bold."""
    rows = table(f"benchmarks/results/{part}.md", caption)
    return [[cell.split("**")[1] if "**" in cell else cell for cell in row] for row in rows]


def select(rows: list[list[str]], *columns: int) -> list[list[str]]:
    return [[row[column] for column in columns] for row in rows]


def quoted_tables() -> list[list[list[str]]]:
    """Return the first table of each section, whatever its heading says."""
    sections = read(PAGE).split("\n#")
    return [table(PAGE, section.partition("\n|")[0]) for section in sections if "\n|" in section]


def measured_version(*parts: str) -> str:
    results = [read(f"benchmarks/results/{part}.md") for part in parts]
    [version] = {text.split("Measured with version ")[1].split()[0] for text in results}
    return version


def test_figures_are_attributed_to_the_version_that_was_measured() -> None:
    version = measured_version(
        "overview",
        "latency/requests",
        "latency/tail",
        "regressions/calls",
        "regressions/recover",
        "regressions/standby",
        "scale/timers",
        "throughput/events",
        "throughput/lock",
        "throughput/mirror",
    )
    introduction, *sections = read(PAGE).split("\n#")
    time_to_store = saved("scale/million", "## Local files")[0][-1]
    [million_events] = [section for section in sections if time_to_store in section]

    assert version in introduction
    assert measured_version("scale/million") in million_events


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
        ("regressions/standby", "Single appends", (0, 1, 2, 3, 4)),
        ("throughput/mirror", "of a mirror", (0, 1, 2, 3)),
    ],
)
def test_every_row_of_a_result_is_quoted(part: str, caption: str, columns: tuple[int, ...]) -> None:
    assert select(saved(part, caption), *columns) in quoted_tables()


@pytest.mark.parametrize(
    "part, local_caption, column",
    [("regressions/recover", "## LMDB", 3), ("regressions/calls", "## LMDB", 3), ("scale/million", "## Local", 2)],
)
def test_every_row_is_quoted_for_both_stores(part: str, local_caption: str, column: int) -> None:
    pairs = zip(saved(part, local_caption), saved(part, "## PostgreSQL"), strict=True)

    assert [[lmdb[0], lmdb[column], postgres[column]] for lmdb, postgres in pairs] in quoted_tables()


def test_latency_beside_failing_tenants_matches() -> None:
    *rows, _thread_pool = saved("overview", "A few failing tenants")
    _, median, p99, *_ = rows[0]

    assert select(rows, 0, 1, 2, 4) in quoted_tables()
    assert quotes("README.md", median, p99)


def test_latency_in_the_longer_run_with_failing_tenants_matches() -> None:
    _, median, p99, *_ = saved("latency/tenants", "A few failing tenants")[0]

    assert quotes(PAGE, measured_version("latency/tenants"), median, p99)


def test_latency_beside_slow_effects_matches() -> None:
    rows = [row for row in saved("latency/tail", "A few slow effects") if row[1] == "0.2%"]

    assert select(rows, 0, 2, 4) in quoted_tables()


def test_charges_after_a_kill_match() -> None:
    # test_readme_service.py checks the column for `idempotent=False`.
    results = [[cell.removesuffix(" (2 requests)") for cell in row[1:]] for row in saved("kill", "The charges")]
    neither, _, key, expired_key, lookup, killed_before = results
    rows = [[cell.replace("*", "") for cell in row] for row in table("README.md", "## How it compares")]
    quoted = [[ours, theirs, theirs] for _, ours, _, theirs in rows]

    assert quoted == [lookup, key, expired_key, neither, killed_before]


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
