"""The figures in the README and the comparison match the saved results of the benchmarks."""

import re

import pytest

from benchmarks.measure import two_digits
from tests.integration.docs.pages import ROOT

COMPARISON = "docs/start/comparison.md"


def read(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def prose(path: str) -> str:
    return " ".join(read(path).split())


def table(path: str, caption: str) -> list[list[str]]:
    """Return the rows of the first table after a caption, without its header."""
    found = re.search(r"(^\|.*\n)+", read(path).partition(caption)[2], re.MULTILINE)
    assert found, f"{path} has no table after {caption!r}"
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in found[0].splitlines()[2:]]


def saved(suite: str, caption: str) -> list[list[str]]:
    return table(f"benchmarks/results/{suite}.md", caption)


def figure(cell: str) -> str:
    """Round a cell's number, or its median, which is bold."""
    number = cell.split("**")[1] if "**" in cell else cell
    return two_digits(float(number.replace(",", "")))


@pytest.mark.parametrize("page", ["README.md", COMPARISON])
def test_sustained_rate_and_delays_match(page: str) -> None:
    rate, median, percentile = (row[-1] for row in saved("default", "Sustained"))

    assert f"completed {rate} effects per second" in prose(page)
    assert f"within {median} ms, and 99% within {percentile} ms" in prose(page)


def test_every_ratio_of_the_ordered_backlog_is_quoted() -> None:
    quoted = table(COMPARISON, "### Effects that take time")
    results = saved("default", "An ordered backlog")

    assert [(*row[:2], figure(row[-1])) for row in quoted] == [(*row[:2], figure(row[-1])) for row in results]


def test_every_ratio_with_equal_work_is_quoted() -> None:
    results = [[label, figure(quiet), figure(logged)] for label, _, _, quiet, logged in saved("default", "Equal work")]

    assert table(COMPARISON, "### With equal work") == results


def test_price_of_a_mirror_matches() -> None:
    alone, shared = (figure(row[-1]) for row in saved("default", "The price of a mirror"))

    assert f"took {alone} times as long for one caller, and {shared} times" in prose(COMPARISON)


def test_price_of_a_mirror_in_the_longer_run_matches() -> None:
    alone, shared = (float(figure(row[-1])) for row in saved("mirror", "The price of a mirror"))

    assert f"five seconds for each case gave {alone} and {shared}." in prose(COMPARISON)


def test_delays_of_whole_requests_match() -> None:
    delays = {row[0]: figure(row[3]) for row in saved("unit", "19 per second") if row[1] == "PostgreSQL"}

    assert "took {journal} ms, against {dbos} in DBOS and {eventsourcing} in".format_map(delays) in prose(COMPARISON)


def test_ceilings_are_among_the_saved_ones() -> None:
    ceilings = {figure(row[4]) for caption in ("Events", "A backlog", "Jobs") for row in saved("lock", caption)}

    assert {ceiling for _, ceiling in table(COMPARISON, "## Where is the ceiling?")} <= ceilings
