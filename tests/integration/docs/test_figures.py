"""The figures in the README and on the benchmarks page match the saved results of the benchmarks."""

import re

import pytest

from tests.integration.docs.pages import ROOT

PAGE = "docs/reference/benchmarks.md"
STORES = ("LMDB", "PostgreSQL")
NUMBER = re.compile(r"\b\d+(?:[.,]\d+)*")


def read(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def quotes(path: str, *numbers: str | float) -> bool:
    """Return whether one paragraph of a page has all these numbers, however it is worded."""
    wanted = set(map(str, numbers))
    paragraphs = [text for text in read(path).split("\n\n") if not text.startswith("|")]
    return any(wanted <= set(NUMBER.findall(text)) for text in paragraphs)


def as_number(text: str) -> float:
    return float(text.replace(",", ""))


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
    """Return every table of the page."""
    return [first_table(f"{text}\n") for text in read(PAGE).split("\n\n") if text.startswith("|")]


def test_each_saved_result_names_a_commit() -> None:
    results = (ROOT / "benchmarks/results").rglob("*.md")

    for path in results:
        assert re.search(r"at commit \w+\.$", path.read_text(encoding="utf-8").splitlines()[1]), path


@pytest.mark.parametrize(
    "part, caption, columns",
    [
        ("latency/requests", "19 per second", (0, 1, 3, 4, 5, 6)),
        ("overview", "Equal work", (0, 1, 4, 5)),
    ],
)
def test_every_row_of_a_result_is_quoted(part: str, caption: str, columns: tuple[int, ...]) -> None:
    assert select(saved(part, caption), *columns) in quoted_tables()


def test_rates_of_sagas_match() -> None:
    rows = table("benchmarks/results/throughput/sagas.md", "Sagas per second")
    figures = select(saved("throughput/sagas", "Sagas per second"), 0, 1, 2, 3, 4)

    assert [[*cells, row[-1]] for cells, row in zip(figures, rows, strict=True)] in quoted_tables()


def test_ratios_of_whole_requests_match() -> None:
    ratios: dict[tuple[str, str], dict[str, str]] = {}
    for case, store, peer, *_, ratio in saved("latency/requests", "Throughput on PostgreSQL"):
        setting = store.removeprefix("PostgreSQL").removeprefix(", ") or "plain"
        ratios.setdefault((case, setting), {})[peer] = ratio
    peers = ("dbos", "eventsourcing", "eventsourcing with intents")
    rows = [row for row in ratios if row[1] in ("plain", "realistic")]

    assert [[*row, *(ratios[row][peer] for peer in peers)] for row in rows] in quoted_tables()


def test_rates_and_latencies_of_whole_requests_match() -> None:
    throughputs = saved("latency/requests", "Throughput on PostgreSQL")
    single, burst, _slow = (row[3] for row in throughputs if row[1:3] == ["PostgreSQL", "dbos"])
    medians = {row[0]: row[3] for row in saved("latency/requests", "Full load, with") if row[1] == "PostgreSQL"}

    assert quotes(PAGE, single, burst, medians["journal"], medians["dbos"])


def test_throughput_in_the_readme_matches() -> None:
    one_stream, _, _recover, _, _keep_going, consumer, *_ = saved("overview", "Equal work")

    assert quotes("README.md", one_stream[5], consumer[5])


def test_sagas_and_rows_in_the_readme_match() -> None:
    rows = saved("throughput/rows", "Rows per second")[0][3]
    sagas = [row[4] for row in saved("throughput/sagas", "Sagas per second") if "beside a worker" in row[1]]

    assert quotes("README.md", rows, *sagas)


def test_comparisons_with_a_baseline_match() -> None:
    [(_, rate, _, ratio, _)] = saved("regressions/drain", "## PostgreSQL")

    assert quotes(PAGE, rate, ratio)
    assert quotes(PAGE, saved("regressions/streams", "## LMDB")[0][3])


def test_lone_request_matches() -> None:
    assert quotes(PAGE, saved("latency/lone", "A lone request")[0][1])


def test_growth_of_sagas_and_lists_matches() -> None:
    rows = re.findall(r"\*\*([\d.]+)\*\* / [\d.]+ +\| At most 12: (\S+)", read("benchmarks/results/scale/wide.md"))
    missed = [ratio for ratio, verdict in rows if verdict != "met"]

    assert quotes(PAGE, len(missed), len(rows), max(missed, key=float))


def test_appends_on_a_slow_disk_match() -> None:
    assert quotes(PAGE, *(rate for row in saved("throughput/flush", "on a slow disk") for rate in row[1:3]))


def test_ratios_for_an_ordered_backlog_match() -> None:
    ratios = [row[5] for row in saved("overview", "An ordered backlog") if row[2] == "One, shared"]

    assert len(ratios) == 3
    assert quotes(PAGE, *ratios)


def test_cost_of_a_mirror_matches() -> None:
    assert quotes(PAGE, *(row[3] for row in saved("overview", "of a mirror")))


def test_latency_beside_failing_tenants_matches() -> None:
    *rows, _thread_pool = saved("latency/tenants", "A few failing tenants")
    _, median, p99, *_ = rows[0]

    assert select(rows, 0, 1, 2, 4) in quoted_tables()
    assert quotes("README.md", median, p99)


def test_latency_during_an_outage_matches() -> None:
    rows = saved("latency/outage", "An outage of payments")

    assert select([row for row in rows if row[0] == "hang, first step"], 1, 3, 4, 5, 6) in quoted_tables()
    worst = max((row for row in rows if row[1] == "journal"), key=lambda row: as_number(row[4]))
    assert quotes(PAGE, *worst[3:7])


def test_rate_limit_matches() -> None:
    rows = [row for store in STORES for row in saved("throughput/limit", f"## {store}")]
    rates, throttles, medians, maxima = (
        sorted(filter(None, column), key=as_number) for column in zip(*select(rows, 1, 3, 5, 6), strict=True)
    )

    assert quotes(PAGE, rates[0], rates[-1], medians[0], medians[-1], maxima[-1])
    assert throttles[-1] == "1"


def test_cost_of_logging_matches() -> None:
    factors = {row[0]: row[3] for row in saved("overview", "The cost of logging")}
    lowest, *_, highest = sorted(factors.values(), key=float)

    assert quotes(PAGE, lowest, highest, factors["Append"], factors["Append 100 at once, with structlog"])


def test_costs_behind_finished_work_match() -> None:
    [night] = saved("throughput/rows", "Milliseconds for")
    times, memory = saved("throughput/rows", "Time and peak")
    listings = saved("throughput/sagas", "Milliseconds for `unfinished`")

    assert quotes(PAGE, *night[1:3])
    assert quotes(PAGE, *times[1:3], *memory[1:3])
    assert quotes(PAGE, listings[-1][0], *(row[1] for row in listings))


def test_charges_after_a_kill_match() -> None:
    rows = [[cell.removesuffix(" (2 requests)") for cell in row] for row in saved("kill", "The charges")]
    _, ours, *theirs = rows[0]

    assert rows in quoted_tables()
    assert (ours, theirs) == ("1, uncertain", ["2", "2"])
    assert "the journal charged once. DBOS and `eventsourcing` charged twice" in read("README.md")


def test_sustained_rate_matches() -> None:
    rate = saved("overview", "Sustained")[0][-1]

    assert quotes(PAGE, rate)


def test_ceilings_match() -> None:
    rows = saved("throughput/lock", "Events") + saved("throughput/lock", "A backlog")
    quoted = [row for row in rows if row[0] in ("Small, 1 per call, threads: 64", "`consumer`")]

    assert quotes(PAGE, *quoted[0][4:6], *quoted[1][4:6])
    assert all(as_number(row[5]) < as_number(row[4]) / 2 for row in rows)


def test_bursts_of_timers_match() -> None:
    ratios = [row[3] for store in STORES for row in saved("scale/timers", f"{store}: timers per second")]

    assert quotes(PAGE, *ratios)


def test_rates_of_rows_match() -> None:
    rows = saved("throughput/rows", "Rows per second")

    assert quotes(PAGE, rows[0][1], *(row[3] for row in rows))
