"""The figures in the README and the comparison match the saved results of the benchmarks."""

import itertools
import re

from benchmarks.support.measure import two_digits
from tests.integration.docs.pages import ROOT

COMPARISON = "docs/start/comparison.md"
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
    return table(f"benchmarks/results/{part}.md", caption)


def figure(cell: str) -> str:
    """Round a cell's number, or its median, which is bold."""
    number = cell.split("**")[1] if "**" in cell else cell
    return two_digits(float(number.replace(",", "")))


def measured_version(*parts: str) -> str:
    results = [read(f"benchmarks/results/{part}.md") for part in parts]
    [version] = {text.split("Measured with version ")[1].split()[0] for text in results}
    return version


def test_figures_are_attributed_to_the_version_that_was_measured() -> None:
    version = measured_version("overview", "latency/tenants", "latency/tail", "regressions/recover")

    assert quotes(COMPARISON, version)
    assert quotes(COMPARISON, measured_version("throughput/mirror"))
    assert quotes(COMPARISON, measured_version("throughput/lock"))


def test_delays_beside_failing_tenants_match() -> None:
    *rows, _thread_pool = saved("latency/tenants", "A few failing tenants")
    results = [[system, median, tail, threads] for system, median, tail, _, threads, *_ in rows]
    _, median, tail, _ = results[0]

    assert table(COMPARISON, "### A few failing tenants") == results
    assert quotes("README.md", median, tail)


def test_delays_with_slow_effects_match() -> None:
    ours, theirs = [row for row in saved("latency/tail", "A few slow effects") if row[1] == "0.2%"]

    assert quotes(COMPARISON, ours[2], theirs[2])
    assert quotes(COMPARISON, ours[4], theirs[4])


def test_every_ratio_to_the_previous_release_is_quoted() -> None:
    quoted = table(COMPARISON, "### Backlogs since")

    for column, store in enumerate(["## LMDB", "## PostgreSQL"], start=1):
        medians = {row[0]: row[3].split("**")[1] for row in saved("regressions/recover", store)}
        assert {row[0]: row[column] for row in quoted} == medians


def test_charges_after_a_kill_match() -> None:
    # test_readme_service.py checks the column for `idempotent=False`.
    results = [[cell.removesuffix(" (2 requests)") for cell in row[1:]] for row in saved("kill", "The charges")]
    neither, _, key, expired_key, lookup, killed_before = results
    rows = [[cell.replace("*", "") for cell in row] for row in table("README.md", "## How it compares")]
    quoted = [[ours, theirs, theirs] for _, ours, _, theirs in rows]

    assert quoted == [lookup, key, expired_key, neither, killed_before]


def test_sustained_rate_matches() -> None:
    rate = saved("overview", "Sustained")[0][-1]

    assert quotes(COMPARISON, rate)


def test_every_ratio_of_the_ordered_backlog_is_quoted() -> None:
    quoted = table(COMPARISON, "### Effects that take time")
    results = saved("overview", "An ordered backlog")

    assert [(*row[:3], figure(row[-1])) for row in quoted] == [(*row[:3], figure(row[-1])) for row in results]


def test_every_ratio_with_equal_work_is_quoted() -> None:
    results = [[*row[:2], *map(figure, row[-2:])] for row in saved("overview", "Equal work")]

    assert table(COMPARISON, "### With equal work") == results


def test_price_of_a_mirror_matches() -> None:
    alone, shared = (row[-1].split("**")[1] for row in saved("overview", "of a mirror"))

    assert quotes(COMPARISON, alone, shared)


def test_price_of_a_mirror_in_the_longer_run_matches() -> None:
    alone, shared = (float(figure(row[-1])) for row in saved("throughput/mirror", "of a mirror"))

    assert quotes(COMPARISON, alone, shared)


def test_ceilings_are_among_the_saved_ones() -> None:
    ceilings = {figure(row[4]) for row in saved("throughput/lock", "Events")}

    assert any(quotes(COMPARISON, *pair) for pair in itertools.combinations(ceilings, 2))
