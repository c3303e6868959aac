"""`follow`: reading operations, and waiting for further ones."""

import asyncio
import subprocess
import sys
from collections.abc import Callable
from itertools import islice
from pathlib import Path

import pytest

import journal
from journal import Journal
from journal.errors import CompactedCursorError, InvalidCursorError, InvalidOperationError, JournalClosedError
from tests.support.threads import BackgroundCall, wait_until


def test_follow_yields_stored_and_then_new_operations(j: Journal) -> None:
    first, *stored = j.append_all("chat", [(str(number), number) for number in range(300)])
    following = j.follow("chat", after=first.position)
    assert list(islice(following, 299)) == stored

    waiting = BackgroundCall(lambda: next(following))
    j.append("other", "ignored", op_id="1")
    j.step("not-an-operation", lambda: 1)
    waiting.wait_until_blocked()
    assert not waiting.is_done
    new = j.append("chat", "hello", op_id="new")

    assert waiting.result() == new


def test_append_wakes_the_followers_of_its_journal_without_a_poll(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    sleeping: set[object] = set()
    monkeypatch.setattr("journal._engine.runtime.watcher.Watcher._poll", staticmethod(sleeping.update))
    of_chat = BackgroundCall(lambda: next(j.follow("chat", after=0)))
    of_all = BackgroundCall(lambda: next(j.follow(after=0)))
    waiting = BackgroundCall(lambda: j._wait(0))
    wait_until(lambda: len(sleeping) == 3)

    new = j.append("chat", "hello", op_id="1")

    assert (of_chat.result(), of_all.result(), waiting.result()) == (new, new, new.position)


def test_follow_without_a_stream_yields_all_streams_in_log_order(j: Journal) -> None:
    following = j.follow(after=0)
    appended = [j.append(stream, 1, op_id=op_id) for stream, op_id in ("a1", "b1", "a2")]

    assert list(islice(following, 3)) == appended


def test_follow_continues_in_the_next_epoch(j: Journal) -> None:
    j.append("chat", "old", op_id="1")
    following = j.follow("chat", after=0)
    assert next(following).data == "old"
    j.store.reset("chat")
    new = j.append("chat", "new", op_id="1")

    assert next(following) == new


def test_close_ends_a_waiting_follower(j: Journal) -> None:
    j.append("chat", "hello", op_id="1")
    following = j.follow("chat", after=0)
    next(following)
    waiting = BackgroundCall(lambda: list(following))
    waiting.wait_until_blocked()

    j.close()

    assert waiting.result() == []
    with pytest.raises(JournalClosedError):
        j.follow("chat", after=0)


@pytest.mark.lmdb
@pytest.mark.not_on("win32", reason="an open file cannot be deleted")
def test_follower_raises_if_a_failure_closes_the_journal(j: Journal, path: Path) -> None:
    following = j.follow(after=0)
    (path / "data.mdb").unlink()
    with pytest.raises(JournalClosedError):
        j.append("chat", "hello", op_id="1")

    with pytest.raises(JournalClosedError):
        next(following)


def test_cursor_outside_the_log_is_rejected(j: Journal) -> None:
    with pytest.raises(InvalidCursorError):
        next(j.follow(after=1))


@pytest.mark.parametrize("stream", ["chat", None])
def test_follower_that_compaction_overtakes_raises(j: Journal, stream: str | None) -> None:
    j.append("chat", 1, op_id="1")
    following = j.follow(stream, after=0)
    next(following)
    j.store.compact("chat", j.append("chat", 2, op_id="2").position)

    with pytest.raises(CompactedCursorError):
        next(following)
    with pytest.raises(CompactedCursorError):
        next(j.follow(stream, after=1))


def test_invalid_operation_is_raised_after_the_valid_ones(open_journal: Callable[..., Journal]) -> None:
    with open_journal() as untyped:
        untyped.append_all("chat", [("1", 1), ("2", "two")])
    following = open_journal(events=int).follow("chat", after=0)

    assert next(following).data == 1
    with pytest.raises(InvalidOperationError):
        next(following)


def test_cancelled_follower_can_resume_from_its_last_position(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.append("chat", 1, op_id="1")
            following = j.follow("chat", after=0)
            last = await anext(following)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(following), 0.01)
            new = await j.append("chat", 2, op_id="2")

            assert await anext(j.follow("chat", after=last.position)) == new

    asyncio.run(main())


@pytest.mark.slow
def test_follower_sees_the_operations_of_another_process(j: Journal, path: Path) -> None:
    following = j.follow("chat", after=0)
    waiting = BackgroundCall(lambda: next(following))
    code = "import sys, journal\nwith journal.open(sys.argv[1]) as j: j.append('chat', 'hello', op_id='1')"

    subprocess.run([sys.executable, "-c", code, str(path)], check=True)

    assert waiting.result().data == "hello"
