"""The wait for any record, on which `journal log --follow` is built."""

from collections.abc import Callable
from typing import Any

import pytest

from journal import Journal
from journal.errors import InvalidCursorError, JournalClosedError
from journal.values import Cursor
from tests.support.journals import accept
from tests.support.peer import Peer
from tests.support.threads import BackgroundCall


def test_wait_returns_immediately_if_head_is_ahead(j: Journal) -> None:
    j.append_all("s", [("1", 1), ("2", 2)])

    head = j._wait(1)

    assert head == 2
    assert isinstance(head, Cursor)


@pytest.mark.parametrize("write", [lambda j: j.append("s", 2, op_id="2"), lambda j: accept(j, "k")])
def test_wait_returns_after_next_commit(j: Journal, write: Callable[[Journal], Any]) -> None:
    j.append("s", 1, op_id="1")
    waiting = BackgroundCall(lambda: j._wait(1))
    waiting.wait_until_blocked()
    assert not waiting.is_done

    write(j)

    assert waiting.result() > 1


@pytest.mark.slow
def test_wait_sees_what_another_process_commits(j: Journal, start_peer: Callable[..., Peer]) -> None:
    waiting = BackgroundCall(lambda: j._wait(0))
    waiting.wait_until_blocked()

    start_peer("append", stream="s", op_ids=["1"]).expect("opened")

    assert waiting.result() == 1


def test_readonly_handle_can_wait(open_journal: Callable[..., Journal]) -> None:
    with open_journal() as writer:
        writer.append("s", 1, op_id="1")
    j = open_journal(readonly=True)

    assert j._wait(0) == 1


@pytest.mark.parametrize("after", [-1, 1])
def test_wait_rejects_out_of_range_cursor(j: Journal, after: int) -> None:
    with pytest.raises(InvalidCursorError):
        j._wait(after)


def test_close_during_wait_raises_closed_error(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    waiting = BackgroundCall(lambda: j._wait(0))
    waiting.wait_until_blocked()

    j.close()

    assert isinstance(waiting.error(), JournalClosedError)
