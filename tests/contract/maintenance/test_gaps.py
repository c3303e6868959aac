"""Cursors after a restore. `tests/faults/postgres/test_failover.py` makes the same checks after a failover."""

import itertools
import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Intent, Journal, Retry
from journal.errors import CorruptRecordError, InvalidCursorError
from tests.support.cli import run
from tests.support.consumers import run_consumer
from tests.support.cursors import append, check_lost, check_valid
from tests.support.postgres import sql
from tests.support.stubs import Boom, RecordingLogger, raising
from tests.support.threads import BackgroundCall, wait_until

Open = Callable[..., Journal]


@pytest.fixture
def original(open_journal: Open, tmp_path: Path) -> Journal:
    """Return a journal with an event at position 1, which is in its backup, and one at position 2, which is not."""
    j = open_journal(tmp_path / "original")
    j.save_cursor("saved", append(j, "kept"))
    j.store.backup(tmp_path / "backup")
    j.save_cursor("saved", append(j, "lost"))
    return j


@pytest.fixture
def restore(original: Journal, open_journal: Open, path: Path, tmp_path: Path) -> Open:
    def restore_and_open(target: Path = path, backup: str = "backup", **options: Any) -> Journal:
        journal.restore(tmp_path / backup, target)
        return open_journal(target, **options)

    return restore_and_open


@pytest.mark.slow
def test_lost_cursor_skips_nothing_and_valid_cursor_is_accepted(original: Journal, restore: Open) -> None:
    settled = original.recover(0, intents=lambda _: [])
    j = restore()
    start = j.head()
    first = append(j, "new 1")
    append(j, "new 2")

    for _ in ("unconfirmed", "confirmed"):
        for cursor in (settled, int(settled), original.cursor("saved"), start - 1):
            check_lost(j, cursor, backup_head=1, unread=["new 1", "new 2"])
        check_valid(j, 0, unread=["kept", "new 1", "new 2"])
        check_valid(j, j.cursor("saved"), unread=["new 1", "new 2"])
        check_valid(j, start, unread=["new 1", "new 2"])
        check_valid(j, first, unread=["new 2"])
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")


def test_second_restore_of_a_backup_loses_the_cursors_of_the_first(restore: Open, tmp_path: Path) -> None:
    first = restore(tmp_path / "first")
    cursors = [2, first.head(), append(first, "lost again")]
    second = restore()
    append(second, "new")

    for cursor in cursors:
        check_lost(second, cursor, backup_head=1, unread=["new"])


def test_consumer_handles_the_new_events_after_each_restore(restore: Open, path: Path, tmp_path: Path) -> None:
    sent: list[str] = []

    def intents(event: journal.Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), lambda: sent.append(event.op_id))]

    for target, op_id in [(tmp_path / "first", "first"), (path, "second")]:
        with restore(target) as j:
            j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
            consumer = BackgroundCall(partial(run_consumer, j, "saved", intents=intents))
            j.wait_for_cursor("saved", append(j, op_id))
        consumer.result()

    assert sent == ["first", "second"]


@pytest.mark.slow
def test_gap_survives_pruning_reindexing_and_another_restore(restore: Open, tmp_path: Path) -> None:
    first = restore(tmp_path / "first")
    first.step("before the gap", lambda: 1)
    pruned = first.head()
    first.store.reindex()
    first.store.backup(tmp_path / "later")
    lost = append(first, "lost again")
    second = restore(backup="later")
    second.step("after the gap", lambda: 1)
    append(second, "new")
    second.store.prune_effects(older_than=timedelta(0))
    second.store.vacuum()

    check_lost(second, 2, backup_head=1, unread=["new"])
    check_lost(second, lost, backup_head=pruned, unread=["new"])
    check_valid(second, pruned, unread=["new"])
    assert [entry.kind for entry in second.store.log()] == ["operation", "gap", "pruned", "gap", "pruned", "operation"]
    assert second.store.stats().records == 6
    assert list(second.store.verify()) == []


def test_only_an_unconfirmed_restore_is_logged_at_opening(restore: Open, open_journal: Open) -> None:
    j = restore(logger=(log := RecordingLogger()))
    j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    j.close()

    open_journal(logger=log)

    assert len(log.named("journal_restored")) == 1


def test_only_the_first_writer_appends_a_gap(restore: Open, open_journal: Open) -> None:
    with restore(readonly=True) as reader:
        assert reader.head() == 1
        with pytest.raises(InvalidCursorError) as caught:
            list(reader.read(after=2))
        assert caught.value.backup_head == 1

    before = time.time_ns() // 1_000
    open_journal().close()

    (gap,) = open_journal().store.log(after=1)
    assert (gap.kind, gap.fields) == ("gap", {"first": 2, "backup_head": 1})
    assert before <= gap.position <= time.time_ns() // 1_000


@pytest.mark.parametrize("year", [1970, 2200, 2260])
def test_positions_grow_and_stay_exact_in_javascript_after_a_wrong_clock(
    restore: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, year: int
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: (year - 1970) * 365 * 86_400 * 10**9)
        first = restore(tmp_path / "first")
    first.store.backup(tmp_path / "later")
    lost = append(first, "lost again")

    assert 10**15 < lost < restore(backup="later").head() < 2**53


def test_corrupt_gap_is_not_reported_for_each_of_its_positions(restore: Open, open_journal: Open, path: Any) -> None:
    with restore() as j:
        end = j.head()
        append(j, "new")
    if isinstance(path, Path):
        file = path / "data.mdb"
        file.write_bytes(file.read_bytes().replace(b"\x95\x16\x02\xcf", b"\x95\x16\x03\xcf"))  # its first position
    else:
        sql(path, "DELETE FROM log WHERE kind = 'gap'")
    j = open_journal()

    assert [entry.kind for entry in itertools.islice(j.store.log(), 9)] == ["operation", "corrupt", "operation"]
    assert [finding.position for finding in j.store.verify()] == [end]
    with pytest.raises(CorruptRecordError):
        list(j.read("s", after=2))


@pytest.mark.slow
@pytest.mark.postgres
def test_gap_failure_and_transfer_survive_moving_and_reindexing(postgres_url: str, tmp_path: Path) -> None:
    source = tmp_path / "source"
    with journal.open(tmp_path / "original", create=True) as j:
        j.save_cursor("saved", append(j, "kept"))
        j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", source)
    transfer = [("ann", "debit", -5), ("bob", "credit", 5)]
    with journal.open(source, create=True) as j:
        committed = j.append_across(transfer)
        options: dict[str, Any] = {"intents": raising(Boom("no template")), "retry": Retry(stuck_after=1, initial=3600)}
        call = BackgroundCall(lambda: run_consumer(j, "saved", **options))
        wait_until(lambda: j.admin.status().cursors[0].is_stuck)
        log = list(j.store.log())
    call.result()

    assert run("store", "move", source, postgres_url).exit_code == 0
    assert run("store", "move", postgres_url, tmp_path / "moved").exit_code == 0
    with journal.open(tmp_path / "moved", create=True) as j:
        assert list(j.store.verify()) == []  # The reindex would repair an index that the moves had lost.
        j.store.reindex()

        assert (list(j.store.log()), list(j.store.verify())) == (log, [])
        assert j.streams() == ["ann", "bob", "s"]
        assert [each.position for each in j.append_across(transfer)] == [each.position for each in committed]
        (saved,) = j.admin.status().cursors
        assert (saved.cursor, saved.is_stuck, saved.is_running) == (1, True, False)
        assert "no template" in str(saved.error)
        check_lost(j, 2, backup_head=1, unread=["debit", "credit"])
