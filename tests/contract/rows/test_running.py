"""Running a list: what `intents` gets, how often each key runs, and the options of the call."""

import asyncio
import shutil
import threading
import time

import pytest

import journal
from journal import Intent, Row
from tests.contract.rows.scripts import DEFERRED, file_of, payout
from tests.support.intent_races import before_each_commit
from tests.support.small_pages import NAMES
from tests.support.threads import TIMEOUT_SECONDS


@pytest.mark.parametrize("shape", [list, iter], ids=["list", "iterator"])
def test_each_row_runs_once_and_in_order_however_often_it_is_given(payouts, shape):
    for _ in range(2):
        report = payouts.run(file_of("ba"), intents=lambda row: shape(payouts.intents(row)))

        assert (report.left, report.exit_status) == ((), 0)
        assert payouts.requests == [("pay", "b"), ("mail", "b"), ("pay", "a"), ("mail", "a")]


def test_intents_gets_the_id_the_data_and_a_version(payouts):
    payouts.run({"a": payout(5)})

    row = payouts.seen[0]
    assert (type(row), row.id, row.data, type(row.version)) == (Row, "a", payout(5), str)


def test_generator_can_use_the_result_of_its_earlier_effect(payouts):
    results = []

    def intents(row):
        yield payouts.pay(row)
        yield Intent(("book", row.id), lambda: results.append(journal.Journal(handle).result(("pay", row.id))))

    handle = payouts.j._handle  # `j` may be an adapter of the async API.

    assert payouts.left(file_of("a"), intents=intents) == {}
    assert results == ["pay"]


def test_coroutine_functions_run_on_the_callers_loop(path):
    calls = []

    async def send():
        calls.append(("send", asyncio.get_running_loop()))
        raise TimeoutError

    async def find():
        calls.append(("find", asyncio.get_running_loop()))
        return "found"

    async def intents(row):
        await asyncio.sleep(0)
        return [Intent(("pay", row.id), send, reconcile=find)]

    async def main():
        async with await journal.open_async(path, create=True, grace=0) as j:
            assert await j.preview_rows("payouts", {"a": 1}) == {"a": "new"}
            assert (await j.run_rows("payouts", {"a": 1}, intents=intents)).left == ()
        return asyncio.get_running_loop()

    loop = asyncio.run(main())

    assert calls == [("send", loop), ("find", loop)]


@pytest.mark.parametrize("data", [{}, [], "", 0, False], ids=repr)
def test_empty_data_is_a_row_and_not_a_removal(sync, data):
    assert sync.left({"a": data}) == sync.left({"a": data}) == {}
    assert sync.pushed == [("a", data)]


def test_columns_in_another_order_are_no_change(sync):
    sync.run({"a": {"x": 1, "y": 2}})
    rows = {"a": {"y": 2, "x": 1}}

    assert sync.preview(rows) == {}
    assert (sync.left(rows), len(sync.pushed), sync.j.sequence("a")) == ({}, 1, 1)


def test_empty_list_finishes_and_leaves_the_journal_usable(payouts):
    assert payouts.run({}).exit_status == 0
    assert payouts.left(file_of("a")) == payouts.left({}) == {}
    assert payouts.paid == [("a", 100)]


def test_callers_rows_are_left_unchanged(sync):
    sync.run({"a": 1, "b": 1})
    rows = {"a": 2}

    sync.run(rows, remove_missing=1)

    assert rows == {"a": 2}


def test_rows_on_three_pages_are_stored_compared_removed_and_reported(sync, small_pages):
    assert sync.left(dict.fromkeys(NAMES, "bad")) == dict.fromkeys(NAMES, "rejected")
    assert sync.left(dict.fromkeys(NAMES, 1)) == sync.left(dict.fromkeys(NAMES, 1)) == {}
    assert sync.left({"a": 1}, remove_missing=7) == {}
    assert sync.pushed == [(each, 1) for each in NAMES] + [(each, None) for each in NAMES[1:]]


@pytest.mark.parametrize(
    "limit, value, counts", [("ROWS", 2, {0, 2, 4, 5}), ("BYTES", 25, {0, 2, 4, 5}), ("BYTES", 1, {0, 1, 2, 3, 4, 5})]
)
def test_large_file_is_stored_in_several_commits(sync, monkeypatch, limit, value, counts):
    monkeypatch.setattr(f"journal._rows.changes._COMMIT_{limit}_MAX", value)
    reader, stored = journal.Journal(sync.j._handle), set()

    with before_each_commit(sync.j, lambda: stored.add(len(list(reader.read())))):
        assert sync.left(dict.fromkeys("abcde", "ten bytes!")) == {}

    assert stored == counts


def test_row_is_not_sent_if_its_own_condition_gives_up(payouts):
    def intents(row):
        return [payouts.pay(row, give_up_if=lambda: row.id == "a")]

    payouts.run(file_of("ab"), intents=intents)

    assert payouts.paid == [("b", 100)]


def test_list_runs_in_memory_where_no_secret_is_stored():
    with journal.open(":memory:") as j:
        assert j.run_rows("list", {"a": 1}, intents=lambda row: [Intent(row.id, lambda: row.data)]).left == ()
        assert j.result("a") == 1


def versions_in(path, *values):
    """Give a row each of the values in turn, and return its versions."""
    seen = []
    with journal.open(path, create=True) as j:
        for value in values:
            j.run_rows("list", {"a": value}, intents=lambda row: seen.append(row.version) or [])
    return seen


@pytest.mark.slow
def test_same_edits_get_the_same_versions_in_a_copy_but_not_in_another_journal(tmp_path):
    original, copy, other = (tmp_path / name for name in ("original", "copy", "other"))
    versions_in(original, 1)
    (shutil.copytree if original.is_dir() else shutil.copy)(original, copy)

    versions = versions_in(original, 2, 3)

    assert versions_in(copy, 2, 3) == versions
    assert set(versions_in(other, 1, 2, 3)).isdisjoint(versions)


def test_concurrency_runs_that_many_rows_at_once(path):
    barrier = threading.Barrier(3, timeout=TIMEOUT_SECONDS)

    with journal.open(path, create=True) as j:
        report = j.run_rows(
            "list", file_of("abcdef"), intents=lambda row: [Intent(row.id, barrier.wait)], concurrency=3
        )

        assert report.left == ()
        assert sorted(j.result(each) for each in "abcdef") == [0, 0, 1, 1, 2, 2]


@pytest.mark.parametrize("concurrency", [1, 4])
def test_failing_rows_block_no_others(payouts, concurrency):
    rows = file_of("abcd") | {"a": payout(account="closed")}
    payouts.before["pay", "b"] = DEFERRED

    assert payouts.left(rows, concurrency=concurrency) == {"a": "rejected", "b": "waiting"}
    assert sorted(dict(payouts.paid)) == sorted(dict(payouts.mailed)) == ["c", "d"]


@pytest.mark.parametrize("concurrency", [1, 4])
def test_rate_limit_spaces_the_rows_without_using_up_max_sleep(path, concurrency):
    def intents(row):
        return [Intent(row.id, time.monotonic, provider="bank")]

    with journal.open(path, create=True, rate_limits={"bank": 100}) as j:
        start = time.monotonic()
        report = j.run_rows("list", file_of("abcdef"), intents=intents, max_sleep=0, concurrency=concurrency)

        assert report.left == ()
        assert max(j.result(each) for each in "abcdef") - start >= 5 / 100


def test_rows_that_the_timeout_cuts_off_wait_for_the_next_run(payouts):
    payouts.reopen(rate_limits={"bank": 0.001})

    report = payouts.run(file_of("abc"), timeout=0.05)

    assert {("b", "waiting"), ("c", "waiting")} <= {(row.id, row.state) for row in report.left}
    assert report.exit_status == 75
    payouts.reopen()
    assert payouts.left(file_of("abc")) == {}
    assert sorted(payouts.paid) == [("a", 100), ("b", 100), ("c", 100)]


# Progress


def progress_of(script, rows, **options):
    calls = []
    script.run(rows, on_progress=lambda done, total: calls.append((done, total)), **options)
    return calls


@pytest.mark.parametrize("concurrency", [1, 4])
def test_progress_counts_each_row_once_whatever_its_outcome(payouts, concurrency):
    payouts.before["pay", "b"] = DEFERRED
    payouts.before["mail", "c"] = TimeoutError
    rows = file_of("abcd") | {"a": payout(account="closed")}

    assert progress_of(payouts, rows, concurrency=concurrency) == [(done, 4) for done in range(5)]


@pytest.mark.slow
def test_progress_counts_only_the_given_rows_that_are_changed_or_unfinished(sync):
    sync.before["push", "unfinished"] = sync.before["push", "missing"] = sync.before["push", "both"] = DEFERRED
    sync.run(dict.fromkeys(["same", "edited", "removed", "unfinished", "missing", "both"], 1))
    sync.before.clear()
    rows = {"same": 1, "edited": 2, "removed": None, "unfinished": 1, "both": 2, "new": 1}

    assert progress_of(sync, rows) == [(done, 5) for done in range(6)]
    assert progress_of(sync, rows) == [(0, 0)]


def test_progress_reaches_its_total_although_a_row_is_still_rejected(sync):
    sync.run({"a": "bad"})

    done, total = progress_of(sync, {"a": "bad", "b": 1})[-1]

    assert done == total


def test_progress_is_reported_while_the_rows_run(payouts):
    paid_by_then = []

    payouts.run(file_of("abc"), on_progress=lambda done, _: paid_by_then.append((done, len(payouts.paid))))

    assert paid_by_then == [(0, 0), (1, 1), (2, 2), (3, 3)]


def test_error_in_on_progress_is_raised_and_the_next_run_continues(payouts):
    def draw(done, _):
        if done == 1:
            raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        payouts.run(file_of("abc"), on_progress=draw)

    assert payouts.left(file_of("abc")) == {}
    assert payouts.requests == [(action, each) for each in "abc" for action in ("pay", "mail")]


def test_progress_does_not_count_the_turn_of_an_outdated_version(sync):
    sync.fail({"a": 1}, "before", ("push", "a"))
    pushed = []

    sync.run({"a": 2}, on_progress=lambda *_: pushed.append(list(sync.pushed)))

    assert pushed[-1] == [("a", 2)]


@pytest.mark.slow
def test_progress_does_not_count_a_row_that_waits_for_its_rate_limit(payouts):
    payouts.reopen(rate_limits={"bank": 0.001})
    ahead = []

    payouts.run(file_of("abc"), timeout=0.2, on_progress=lambda done, _: ahead.append(done - len(payouts.paid)))

    assert set(ahead) == {0}
