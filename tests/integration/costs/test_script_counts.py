"""The work of a script that calls `recover` with `keep_going`, as its list gets longer and its journal older."""

import cProfile
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent
from journal._backends.lmdb.store import LmdbStore
from tests.support.tenants import BY

Night = Callable[[Path, int, Sequence[str]], Counter[str]]
"""Runs the script for a night and what the bank will say to each new row, and returns its work."""


@pytest.fixture
def run_night(monkeypatch: pytest.MonkeyPatch, lmdb_reads: Counter[str], no_timed_work: None) -> Night:
    commit = LmdbStore.commit

    def commit_and_count(*arguments: Any, **options: Any) -> Any:
        lmdb_reads["commits"] += 1
        return commit(*arguments, **options)

    monkeypatch.setattr(LmdbStore, "commit", commit_and_count)

    def run_night(location: Path, night: int, answers: Sequence[str]) -> Counter[str]:
        def payouts(event: Committed) -> list[Intent]:
            def pay() -> str:
                if event.data == [night, "deferred"] or "always deferred" in event.data:
                    raise journal.NotPerformed("try again tomorrow")
                if "rejected" in event.data:
                    raise KeyError("no such account")
                return "paid"

            return [Intent(("pay", event.stream), pay, permanent=KeyError), Intent(("mail", event.stream), str)]

        with journal.open(location, create=True) as j:  # Under cron, no night inherits a cache.
            lmdb_reads.clear()
            with cProfile.Profile() as profile:
                j.append_across((f"{night}/{row}", "due", [night, answer]) for row, answer in enumerate(answers))
                left = j.recover("payouts", intents=payouts, keep_going=True).left
            work = lmdb_reads + Counter(calls=sum(entry.callcount for entry in profile.getstats()))

            assert sum(item.stream.startswith(f"{night}/") for item in left) == len(answers) - answers.count("paid")
            for item in left:
                if item.state == "failed-permanently":
                    assert j.admin.dismiss_event("payouts", item.position, **BY)
        return work

    return run_night


def test_ten_times_the_rows_cost_at_most_twelve_times_as_much(tmp_path: Path, run_night: Night) -> None:
    fifty_rows = ["deferred", *["paid"] * 49]
    run_night(tmp_path / "imports", 1, fifty_rows)

    short = run_night(tmp_path / "short", 1, fifty_rows * 2)
    long = run_night(tmp_path / "long", 1, fifty_rows * 20)

    for unit in ("calls", "reads", "rows", "commits"):
        assert 0 < long[unit] <= 12 * short[unit], unit
    assert long["commits"] < 3.1 * 1_000  # A payment's outcome shares a commit with the mail's intent.


@pytest.mark.parametrize("first_row", ["paid", "always deferred"])
def test_late_night_reads_and_commits_no_more_than_the_second(tmp_path: Path, run_night: Night, first_row: str) -> None:
    answers = ["deferred", *["paid"] * 9]
    run_night(tmp_path, 1, [first_row, *answers])

    second, *_, last = (run_night(tmp_path, night, answers) for night in range(2, 21))

    for unit in ("reads", "rows", "commits"):
        assert 0 < last[unit] <= second[unit], unit


def test_dismissed_rejections_are_only_read_in_pages(tmp_path: Path, run_night: Night) -> None:
    answers = ["deferred", "rejected", *["paid"] * 8]
    run_night(tmp_path, 1, [*answers, *["rejected"] * 100])
    run_night(tmp_path, 2, answers)
    early = run_night(tmp_path, 3, answers)
    run_night(tmp_path, 4, [*answers, *["rejected"] * 98])
    run_night(tmp_path, 5, answers)

    late = run_night(tmp_path, 6, answers)

    assert late["commits"] <= early["commits"]
    assert late["reads"] <= early["reads"]
    # No index leaves out the dismissed ones. The list of what is left scans the failed effects, and the index of
    # actions reads each dismissal and its stream's epoch.
    assert late["rows"] - early["rows"] <= 3 * 101
