"""Saved cursors."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from journal import Intent, Journal
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.log.cursors import cursor_key
from journal.errors import (
    CompactedCursorError,
    CorruptRecordError,
    InvalidCompactionError,
    InvalidCursorError,
    JournalUsageError,
)
from tests.support.cursors import saved_cursors
from tests.support.journals import accept
from tests.support.peer import Peer
from tests.support.races import Races
from tests.support.rows import commit


def test_cursor_returns_last_saved_position(j: Journal) -> None:
    j.append_all("s", [(str(index), index) for index in range(5)])
    j.save_cursor("a", 2)
    j.save_cursor("b", 5)
    j.save_cursor("a", 3)

    assert (j.cursor("a"), j.cursor("b"), j.cursor("c")) == (3, 5, 0)


def test_cursors_are_listed_by_name(j: Journal) -> None:
    assert j.admin.consumers() == []
    j.append("s", 1, op_id="1")
    j.save_cursor("b", 1)
    j.save_cursor("a", 0, stream="s")

    assert [(each.name, each.cursor) for each in j.admin.consumers()] == [("a", 0), ("b", 1)]


def test_deleted_cursor_does_not_block_compaction(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    j.append_all("s", [(str(index), index) for index in range(3)])
    j.save_cursor("retired", 1)
    j.save_cursor("other", 3)
    with pytest.raises(InvalidCompactionError) as caught:
        j.store.compact("s", 3)

    assert caught.value.cursor == "retired"
    j.admin.move_cursor(caught.value.cursor, None, actor="ann", reason="retired")
    assert (j.cursor("retired"), j.head()) == (0, 3)
    j.close()
    j = open_journal()

    assert [saved.name for saved in j.admin.consumers()] == ["other"]
    assert j.store.compact("s", 3) == 3
    assert list(j.store.verify()) == []


def test_corrupt_cursor_is_deleted_only_with_force(j: Journal) -> None:
    commit(j, rows=[(cursor_key("mail"), b"garbage")])
    delete = partial(j.admin.move_cursor, "mail", None, actor="ann", reason="corrupt")

    with pytest.raises(CorruptRecordError, match="use force"):
        delete()
    with pytest.raises(CorruptRecordError):
        delete(force=True, dry_run=True)
    with pytest.raises(CorruptRecordError):
        delete(force=True, expected_position=0)
    delete(force=True)

    assert j.admin.consumers() == []
    assert list(j.store.verify()) == []


def test_corrupt_cursor_that_is_repaired_meanwhile_is_not_deleted(j: Journal, races: Races) -> None:
    event = j.append("orders", 1, op_id="1")
    commit(j, rows=[(cursor_key("mail"), b"garbage")])
    races.before(cursor_actions, "commit", lambda: j.save_cursor("mail", event.position))

    with pytest.raises(ValueError, match="no longer corrupt"):
        j.admin.move_cursor("mail", None, actor="ann", reason="corrupt", force=True)

    assert j.cursor("mail") == event.position


def test_readonly_handle_cannot_delete_a_cursor(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    j.save_cursor("c", 0)
    j.close()
    j = open_journal(readonly=True)

    with pytest.raises(JournalUsageError):
        j.admin.move_cursor("c", None, actor="ann", reason="retired")
    assert [saved.name for saved in j.admin.consumers()] == ["c"]


def test_save_cursor_does_not_advance_head(j: Journal) -> None:
    j.append("s", 1, op_id="1")
    j.save_cursor("c", 1)

    assert j.head() == 1
    assert j.append("s", 2, op_id="2").position == 2


@pytest.mark.parametrize("cursor", [-1, 3, 1_000])
def test_cursor_outside_the_log_is_rejected(j: Journal, cursor: int) -> None:
    accept(j, "k")
    j.save_cursor("c", 1)

    with pytest.raises(InvalidCursorError) as caught:
        j.save_cursor("c", cursor)

    assert (caught.value.cursor, caught.value.head) == (cursor, 2)
    assert j.cursor("c") == 1


def test_cursor_below_the_floor_is_not_saved(j: Journal) -> None:
    for number in range(3):
        j.append("s", number, op_id=str(number))
    j.save_cursor("mailer", 3)
    j.store.compact("s", j.cursor("mailer"))

    with pytest.raises(CompactedCursorError):
        j.save_cursor("mailer", 1)

    assert j.cursor("mailer") == 3
    j.save_cursor("mailer", 3)


@pytest.mark.parametrize("cursor", [0, 1, 2])
def test_any_position_through_head_can_be_saved(j: Journal, cursor: int) -> None:
    accept(j, "k")

    j.save_cursor("c", cursor)

    assert j.cursor("c") == cursor


def no_intents(_: object) -> list[Intent]:
    return []


def positions_and_streams(j: Journal) -> list[tuple[int, str | None]]:
    return [(cursor, stream) for _, cursor, stream in saved_cursors(j)]


@pytest.mark.parametrize("later_stream", [None, "refunds"])
def test_cursor_of_one_stream_is_refused_for_others(j: Journal, later_stream: str | None) -> None:
    j.append("refunds", 1, op_id="refund")
    j.append("orders", 1, op_id="order")
    j.save_cursor("mails", j.recover(0, intents=no_intents, stream="orders"))

    with pytest.raises(ValueError, match="belongs to stream 'orders'"):
        j.save_cursor("mails", j.recover(int(j.cursor("mails")), intents=no_intents, stream=later_stream))

    assert positions_and_streams(j) == [(2, "orders")]


@pytest.mark.parametrize("later_stream", [None, "refunds"])
def test_saved_cursor_of_one_stream_only_continues_that_stream(j: Journal, later_stream: str | None) -> None:
    sent: list[str] = []

    def mails(event: Any) -> list[Intent]:
        return [Intent(event.effect_key("mail"), partial(sent.append, event.op_id))]

    j.append("refunds", 1, op_id="refund")
    j.append("orders", 1, op_id="first order")
    j.recover("mails", intents=mails, stream="orders")
    j.append("orders", 1, op_id="second order")
    cursor = j.cursor("mails")

    with pytest.raises(ValueError, match="Pass stream='orders', and keep a separate cursor"):
        j.recover(cursor, intents=mails, stream=later_stream)
    with pytest.raises(ValueError, match="only covers"):
        list(j.read(later_stream, after=cursor))
    with pytest.raises(ValueError, match="only covers"):
        j.save_cursor("copy", cursor, stream="refunds")

    j.recover(cursor, intents=mails, stream="orders")
    j.recover(0, intents=mails, stream="refunds")
    assert sent == ["first order", "second order", "refund"]
    assert [event.op_id for event in j.read(after=int(cursor))] == ["second order"]


def test_copy_of_a_saved_cursor_keeps_its_stream(j: Journal) -> None:
    j.save_cursor("mails", j.append("orders", 1, op_id="order").position, stream="orders")

    j.save_cursor("copy", j.cursor("mails"))

    assert (j.cursor("copy").stream, j.cursor("unknown").stream, j.head().stream) == ("orders", None, None)


def test_passed_stream_overrides_that_of_the_recovery(j: Journal) -> None:
    j.append("orders", 1, op_id="order")

    j.save_cursor("mails", j.recover(0, intents=no_intents), stream="orders")

    assert positions_and_streams(j) == [(1, "orders")]


@pytest.mark.parametrize("position", [0, 2])
def test_plain_number_keeps_the_saved_stream(j: Journal, position: int) -> None:
    j.append_all("orders", [("1", 1), ("2", 2)])
    j.save_cursor("mails", 1, stream="orders")
    j.store.compact("clicks", j.append("clicks", 1, op_id="1").position)

    j.save_cursor("mails", position)

    assert positions_and_streams(j) == [(position, "orders")]


def test_stream_can_change_only_at_the_start(j: Journal) -> None:
    j.append("orders", 1, op_id="order")
    j.save_cursor("mails", 1, stream="orders")

    with pytest.raises(ValueError, match="earlier events of stream 'refunds'"):
        j.save_cursor("mails", 1, stream="refunds")
    j.save_cursor("mails", 0, stream="refunds")

    assert positions_and_streams(j) == [(0, "refunds")]


def test_cursors_survive_reopening(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    j.append("s", 1, op_id="1")
    j.save_cursor("c", 1)
    j.close()

    assert open_journal().cursor("c") == 1


@pytest.mark.slow
def test_cursors_are_shared_between_processes(j: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("write")
    peer.expect("opened")
    peer.send("name")
    peer.expect("written")
    seen = j.cursor("name")
    peer.kill()

    assert seen == j.cursor("name") == 1


def test_recovery_result_can_be_saved_as_cursor(j: Journal) -> None:
    j.append("s", 1, op_id="1")
    settled: Any = j.recover(0, intents=lambda c: [Intent(("k", c.op_id), lambda: 1)])

    j.save_cursor("c", settled)

    assert j.cursor("c") == settled == 1
    assert j.recover(j.cursor("c"), intents=lambda _: pytest.fail("nothing is left")) == 1
