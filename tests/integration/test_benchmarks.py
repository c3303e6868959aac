"""Commands of benchmarks/README.md, most of them with only the packages that a new user has."""

import os
import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from importlib import metadata
from pathlib import Path
from typing import Any

import pytest

from benchmarks.overview.instant import EQUAL_PEER, SHARING_PEER
from benchmarks.support.peer import followers_with_backlog
from benchmarks.support.systems import open_store

ROOT = Path(__file__).parents[2]
DEPENDENCIES = ["cronsim", "lmdb", "msgspec", "structlog"]
EFFECTS = ["Effects in `consumer`", "One live event, in a consumer", "One live event, in the caller"]
STREAMS = "Effects in 2 streams, `recover`"
OTHER_STREAMS = [f"Effects in 2 streams, {api}" for api in ("`keep_going`", "`consumer`", "asyncio")]
BATCHES = ["Append 100 at once", "Append 100 at once, with structlog"]
START = "Process start to first `recover`"
PHASES = ["First", "Steady", "Restart", "Drain"]
TENANT_TARGETS = "The journal's targets for the healthy tenants."

pytestmark = pytest.mark.not_on("darwin", "win32", reason="the benchmarks are for Linux")


def run_with_only(packages: list[str], directory: Path, *suites: str) -> subprocess.CompletedProcess[str]:
    """Run the benchmarks with links to some installed packages in place of site-packages."""
    for package in packages:
        distribution = metadata.distribution(package)
        names = {file.parts[0] for file in distribution.files or []}
        for name in names - {"..", "__pycache__"}:
            (directory / name).symlink_to(str(distribution.locate_file(name)))
    command = [sys.executable, "-S", "-m", "benchmarks", *suites, "--quick", "--disk", str(directory)]
    environment = os.environ | {"PYTHONPATH": str(directory)}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def compared_rows(output: str, caption: str, containing: str = "") -> set[str]:
    """Return the labels of the rows that have a ratio, in the table after a caption."""
    table = output.partition(caption)[2].split("\n\n")[1]
    return {row.split("|")[1].strip() for row in table.splitlines() if " / **" in row and containing in row}


def test_default_suite_needs_no_other_packages(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path)

    assert result.returncode == 0, result.stderr
    assert "1 of 13: Append" in result.stderr
    assert "Measured with version " in result.stdout
    assert "run `pip install 'eventsourcing<10'`" in result.stdout
    assert result.stdout.count("\n| ---") == 8
    assert "Equal work" not in result.stdout
    assert compared_rows(result.stdout, "The cost of a mirror") == {"One caller", "32 threads"}
    assert re.search(r"Median latency, ms +\| \d", result.stdout)
    logged = compared_rows(result.stdout, "The cost of logging")
    assert logged >= {"Append", "`recover`, new events", START, STREAMS, *OTHER_STREAMS, *BATCHES, *EFFECTS}
    assert re.search(r"`recover`, new events +\| 1 +\| \d", result.stdout)


def test_default_suite_compares_with_eventsourcing_if_it_is_installed(tmp_path: Path) -> None:
    result = run_with_only([*DEPENDENCIES, "eventsourcing", "typing_extensions"], tmp_path)

    assert result.returncode == 0, result.stderr
    assert compared_rows(result.stdout, "without INFO logging") >= {"Append", STREAMS, *EFFECTS}
    assert compared_rows(result.stdout, "Equal work", "Two") == {START, STREAMS, *OTHER_STREAMS, *EFFECTS}
    assert compared_rows(result.stdout, "Equal work", "One, shared") == {"Effects in `consumer`", STREAMS}
    for commits in ("Two", "One, shared"):
        assert compared_rows(result.stdout, "An ordered backlog", commits) == {"`concurrency=1`", "`concurrency=2`"}
    _, *paragraphs = result.stdout.split("\n\n")
    tables = {
        caption.partition(":")[0]: table for caption, table in zip(paragraphs[::2], paragraphs[1::2], strict=False)
    }
    assert re.findall(r"^\| ([^|]+?) +\| \d", tables["A few failing tenants"], re.MULTILINE) == [
        "journal",
        "journal, a consumer for each tenant",
        "eventsourcing",
        "eventsourcing, without retries",
        "A thread pool, without retries",
    ]
    assert re.findall(r"(?:Under|At most) (\d+): ", tables[TENANT_TARGETS]) == ["30", "150", "14"]
    assert re.findall(r"\| (.+?) +\| 0.2% +\| \d", tables["A few slow effects"]) == ["journal", "eventsourcing"]


@pytest.mark.slow(nightly=True)
@pytest.mark.usefixtures("postgres_server")
def test_requests_part_compares_a_whole_request_with_both_peers() -> None:
    command = [sys.executable, "-m", "benchmarks", "latency.requests", "--quick", "--only", "single|lone"]
    everywhere = {"journal", "eventsourcing", "eventsourcing with intents"}

    output = subprocess.check_output(command, cwd=ROOT, text=True)

    assert compared_rows(output, "One at a time", "LMDB") == {"journal"}
    for store in ("PostgreSQL |", "+2 ms |", "realistic |"):
        assert compared_rows(output, "One at a time", store) == everywhere | {"dbos"}
    for store in ("PostgreSQL, two processes", "realistic, two processes"):
        assert compared_rows(output, "One at a time", store) == everywhere | {"dbos with a queue"}
    assert compared_rows(output, "A lone request", "At least 2: ") == {"journal"}
    for expectation in ("At least 3: ", "At least 1: "):
        assert compared_rows(output, "With a realistic disk", expectation) == {"One at a time"}
    _, realistic_commit_ms = re.findall(r"One commit took ([\d.]+) ms", output)
    assert float(realistic_commit_ms) >= 3  # A slow machine can only add to the two delays.


@pytest.mark.slow(nightly=True)
@pytest.mark.usefixtures("postgres_server")
def test_requests_part_compares_cpu_time_with_a_baseline() -> None:
    command = [sys.executable, "-m", "benchmarks", "latency.requests", "--quick", "--only", "cpu", "--baseline", "."]

    output = subprocess.check_output(command, cwd=ROOT, text=True)

    compared_stores = re.findall(r"\| One at a time \| (.+?) \|.* / \*\*", output)
    assert compared_stores == ["PostgreSQL", "PostgreSQL, two processes"]


@pytest.mark.slow(nightly=True)
@pytest.mark.usefixtures("postgres_server")
def test_outage_part_compares_named_providers_with_unnamed_ones_and_with_dbos() -> None:
    command = [sys.executable, "-m", "benchmarks", "latency.outage", "--quick", "--only", "503, second"]

    output = subprocess.check_output(command, cwd=ROOT, text=True)

    systems = re.findall(r"\| ([^|]+?) +\| \d of 5 ", output)
    assert systems == ["journal", "journal, without `provider`", "dbos"]
    assert "At most 8: met" in output


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
def test_slow_disk_delays_both_flushes_of_lmdb_and_the_one_of_sqlite(tmp_path: Path) -> None:
    arguments = ["throughput.flush", "--quick", "--only", "append", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    *_, ours, theirs = output.strip("|\n").split("|")
    assert (round(float(ours)), round(float(theirs))) == (2, 1)


@pytest.mark.parametrize("system", [EQUAL_PEER, SHARING_PEER])
def test_peer_with_equal_work_commits_intent_before_effect_and_outcome_after(tmp_path: Path, system: str) -> None:
    def count_records() -> int:
        with closing(sqlite3.connect(tmp_path / "effects.db")) as database:
            return len(database.execute("SELECT * FROM stored_events").fetchall())

    counts_during_effects: list[int] = []
    with closing(open_store(system, str(tmp_path))) as store:
        store.append("orders", ["first", "second"], 0)
        store.send_new(lambda _: counts_during_effects.append(count_records()))

    assert counts_during_effects == [1, 3]
    assert count_records() == 4


@pytest.fixture
def statements(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Collect the statements of all new SQLite connections."""
    executed: list[str] = []
    connect = sqlite3.connect

    def connect_with_trace(*arguments: Any, **options: Any) -> Any:
        connection = connect(*arguments, **options)
        connection.set_trace_callback(executed.append)
        return connection

    monkeypatch.setattr(sqlite3, "connect", connect_with_trace)
    return executed


@pytest.mark.parametrize("system, commits", [(EQUAL_PEER, 20), (SHARING_PEER, 11)])
def test_peer_with_equal_work_makes_the_stated_commits(
    tmp_path: Path, statements: list[str], system: str, commits: int
) -> None:
    with closing(open_store(system, str(tmp_path))) as store:
        store.append("orders", range(10), 0)
        statements.clear()
        store.send_new(lambda _: None)

    assert statements.count("COMMIT") == commits


@pytest.mark.parametrize("shares_commits, commits", [(False, 20), (True, 11)])
def test_peer_with_ordered_backlog_makes_the_stated_commits(
    tmp_path: Path, statements: list[str], shares_commits: bool, commits: int
) -> None:
    events = [{"order": order} for order in range(10)]
    with followers_with_backlog(tmp_path, events, lambda _: None, 1, shares_commits=shares_commits) as send_all:
        statements.clear()
        send_all()

    assert statements.count("COMMIT") == commits


@pytest.mark.slow(nightly=True)
def test_kill_suite_needs_only_the_dependencies_of_the_library(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path, "kill", "--only", "lookup")

    assert result.returncode == 0, result.stderr
    assert "run `pip install dbos`" in result.stdout
    assert "| No key, but a lookup | 1 |\n" in result.stdout


@pytest.mark.slow(nightly=True)
def test_tail_part_reports_each_system_and_both_targets(tmp_path: Path) -> None:
    result = run_with_only([*DEPENDENCIES, "eventsourcing", "typing_extensions"], tmp_path, "latency.tail")

    assert result.returncode == 0, result.stderr
    delays, _, targets = result.stdout.partition("The journal's targets")
    assert re.findall(r"\| (.+?) +\| None +\| \d", delays) == ["journal", "eventsourcing", "A thread pool"]
    assert re.findall(r"\| (.+?) +\| 0.2% +\| \d", delays) == ["journal", "eventsourcing"]
    assert re.findall(r"Under ([\d.]+): ", targets) == ["30", "0.1", "30", "0.1"]


@pytest.mark.slow(nightly=True)
def test_polls_part_reports_each_target_and_finds_no_records_or_warnings(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path, "latency.polls")

    assert result.returncode == 0, result.stderr
    assert re.findall(r"At most ([\d.]+): ", result.stdout) == ["1.1", "30", "50", "0", "0"]
    assert result.stdout.count("At most 0: met") == 2


@pytest.mark.slow(nightly=True)
def test_limit_part_reports_its_targets_for_each_kind_of_consumer(tmp_path: Path) -> None:
    arguments = ["throughput.limit", "--quick", "--only", "LMDB", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert re.findall(r"^\| (.+?) +\| [\d.]+ +\| At least 18: ", output, re.MULTILINE) == [
        "One worker",
        "Threads",
        "asyncio",
    ]


@pytest.mark.slow(nightly=True)
def test_tenants_part_reports_its_targets_for_each_api(tmp_path: Path) -> None:
    arguments = ["throughput.tenants", "--quick", "--only", "LMDB (Threads|asyncio)$", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert re.findall(r"^\| (.+?) +\| [\d.]+% +\| At least 90%: ", output, re.MULTILINE) == ["Threads", "asyncio"]


@pytest.mark.slow(nightly=True)
def test_recover_part_compares_each_workload_with_the_baseline(tmp_path: Path) -> None:
    arguments = ["regressions.recover", "--quick", "--only", "LMDB", "--baseline", str(ROOT), "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert len(compared_rows(output, "Events per second")) == 9
    assert compared_rows(output, "CPU time") == {"An instant effect", "An effect of 20 ms"}
    assert compared_rows(output, "Commits to") == {"One event at a time"}
    assert output.count(": met") + output.count(": **missed**") == 12


@pytest.mark.slow(nightly=True)
def test_blocked_part_reports_each_phase_and_target(tmp_path: Path) -> None:
    arguments = ["scale.blocked", "--quick", "--only", "LMDB long", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert len(compared_rows(output, "Milliseconds for a report")) == 4
    assert re.findall(r"^\| (First|Steady|Restart|Drain)", output, re.MULTILINE) == PHASES
    assert "Under 50: met" in output
    assert "None: met" in output


@pytest.mark.slow(nightly=True)
def test_timers_part_reports_each_comparison_and_target(tmp_path: Path) -> None:
    arguments = ["scale.timers", "--quick", "--only", "LMDB", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert len(compared_rows(output, "timers per second in a burst")) == 3
    assert len(compared_rows(output, "milliseconds for a call")) == 6
    assert output.count(": met") + output.count(": **missed**") == 10
    assert "Under 50: met" in output


@pytest.mark.slow(nightly=True)
def test_rows_part_compares_with_dbos_and_reports_each_target(tmp_path: Path) -> None:
    arguments = ["throughput.rows", "--quick", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert compared_rows(output, "Rows per second", "At least 4: ") == {"dbos"}
    assert compared_rows(output, "Rows per second", "At least 2: ") == {"dbos with WAL"}
    assert compared_rows(output, "Milliseconds", "At most 12: ") == {"20 and 200"}


@pytest.mark.slow(nightly=True)
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
@pytest.mark.usefixtures("postgres_server")
def test_sagas_part_compares_with_dbos_and_times_the_search_for_unfinished_sagas() -> None:
    arguments = ["throughput.sagas", "--quick"]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    assert re.findall(r"^\| (.+?) +\| (.+?) +\| \d.* At least ([\d.]+): ", output, re.MULTILINE) == [
        ("Distant PostgreSQL", "`run` alone", "1.5"),
        ("Distant PostgreSQL", "`run` beside a worker and a timer", "1.2"),
        ("Distant PostgreSQL", "A burst", "1.2"),
        ("Local PostgreSQL", "`run` beside a worker and a timer", "0.65"),
        ("LMDB", "`run` beside a worker and a timer", "1.2"),
        ("LMDB", "A burst", "2"),
    ]
    distant_commit_ms, _ = re.findall(r"One commit took ([\d.]+) ms", output)
    assert float(distant_commit_ms) >= 3  # A slow machine can only add to the two delays.
    assert compared_rows(output, "Milliseconds for `unfinished`") == {"0", "5", "50"}


@pytest.mark.slow(nightly=True)
def test_wide_part_reports_each_interface_and_model(tmp_path: Path) -> None:
    arguments = ["scale.wide", "--quick", "--only", "LMDB", "--disk", str(tmp_path)]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    rows = [[cell.strip() for cell in row.split("|")] for row in output.splitlines() if "At most 12: " in row]
    assert {row[3] for row in rows} == {"`Journal`", "`AsyncJournal`", "Command line", "Web interface", "Metrics"}
    assert {row[4] for row in rows} == {"dict", "dataclass", "struct", "pydantic"}
    assert compared_rows(output, "`events`", "a known exception") == {"A growing state"}
    assert {row[1] for row in rows} >= {"`Saga`", "`run_rows`", "`preview_rows`", "`rate_limits`"}
    assert {row[1] for row in rows} >= {"`each`", "`only_if`", "`on_change`", "Polled waits", "Open sagas"}
    assert compared_rows(output, "`saga-list-and-forget`") == {"Open sagas", "`forget_events`"}
    assert "At least 0.55: " in output


@pytest.mark.slow(nightly=True)
@pytest.mark.usefixtures("postgres_server")
def test_wide_part_starts_sagas_in_a_transaction_only_on_postgres() -> None:
    arguments = ["scale.wide", "--quick", "--only", "saga-connection"]

    output = subprocess.check_output([sys.executable, "-m", "benchmarks", *arguments], cwd=ROOT, text=True)

    on_lmdb, _, on_postgres = output.partition("## PostgreSQL")
    assert "`start(connection=)`" not in on_lmdb
    for interface in ("`Journal`", "`AsyncJournal`"):
        assert compared_rows(on_postgres, "`saga-connection`", interface) == {"`start(connection=)`"}


def test_unknown_name_is_rejected_with_the_list_of_parts(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path, "tenants")

    assert result.returncode == 2
    assert "latency.tenants" in result.stderr


def test_missing_package_is_reported_before_any_suite_runs(tmp_path: Path) -> None:
    result = run_with_only(DEPENDENCIES, tmp_path, "overview", "latency")

    assert result.returncode == 1
    assert result.stdout == ""
    assert re.fullmatch(
        r"`latency.requests` needs \w+, which is not installed. Run `pip install .+`\.\n", result.stderr
    )
