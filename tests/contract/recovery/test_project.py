"""`projection`: keeping a read model."""

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Journal, Retry
from journal.errors import InvalidCursorError
from tests.support.consumers import run_projection
from tests.support.stubs import Boom, Clock, RecordingLogger, Stub
from tests.support.threads import BackgroundCall, BlockingStub, wait_until


class View(list[Committed]):
    """A read model that consists of the events themselves."""

    def checkpoint(self) -> int:
        return max((event.position for event in self.copy()), default=0)

    def start(self, j: Journal, **options: Any) -> BackgroundCall[None]:
        options = {"apply": self.extend, "checkpoint": self.checkpoint, "retry": Retry(initial=0.001), **options}
        return BackgroundCall(lambda: run_projection(j, "view", **options))


def test_read_model_gets_each_event_once_despite_failures_and_can_be_rebuilt(j: Journal) -> None:
    events = j.append_all("s", [(str(number), number) for number in range(300)])
    j.append("other", 1, op_id="1")
    view = View()
    checkpoint = Stub(Boom(), None, 10**6, 0, 0, Boom(), view.checkpoint)
    view.start(j, stream="s", apply=Stub(Boom(), view.extend), checkpoint=checkpoint)
    j.wait_for_cursor("view", j.head())
    assert view == events

    view.clear()
    j.save_cursor("view", 0)
    j.wait_for_cursor("view", j.head())

    assert view == events


@pytest.mark.parametrize(
    "commits, pages", [([100, 100, 100], [200, 100]), ([128, 128, 1], [256, 1]), ([1, 600, 1], [1, 600, 1])]
)
def test_pages_are_whole_commits(j: Journal, clock: Clock, commits: list[int], pages: list[int]) -> None:
    for size in commits:
        j.append_all(str(clock.advance()), [(str(number), number) for number in range(size)])
    view = View()

    view.start(j, apply=(apply := Stub(view.extend)))
    j.wait_for_cursor("view", j.head())

    assert [len(page) for (page,) in apply.calls] == pages


@pytest.mark.parametrize("change", ["slow", "emptied", "fails"])
def test_events_that_were_read_ahead_are_dropped_after_a_change(
    j: Journal, clock: Clock, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    monkeypatch.setattr("journal._engine.log.pacing.FRESH_SECONDS", 3600)
    for _ in range(4):
        j.append_all(str(clock.advance()), [(str(number), number) for number in range(130)])
    view = View()
    unsaved = []

    def apply(page: list[Committed]) -> None:
        unsaved.append(view.checkpoint() - j.cursor("view"))
        view.extend(page)
        if len(unsaved) != 2:
            return
        if change == "slow":
            monkeypatch.setattr("journal._engine.log.pacing.FRESH_SECONDS", 0)
        elif change == "emptied":
            view.clear()
        else:
            del view[-len(page) :]
            raise Boom

    view.start(j, apply=apply)
    j.wait_for_cursor("view", j.head())

    assert view == list(j.read())
    assert unsaved[:3] == [0, 0, 0]


@pytest.mark.slow
@pytest.mark.lmdb
def test_pages_are_bounded_under_a_frozen_clock(j: Journal) -> None:
    for stream in range(11):
        j.append_all(str(stream), [(str(number), number) for number in range(1_000)])
    view = View()

    view.start(j, apply=(apply := Stub(view.extend)))
    j.wait_for_cursor("view", j.head())

    assert (len(view), apply.count) == (11_000, 2)


@pytest.mark.parametrize("bad", [0, "cannot be decoded"])
def test_read_model_stops_before_the_commit_that_fails(
    open_journal: Callable[..., Journal], clock: Clock, bad: object
) -> None:
    writer = open_journal()
    for number, value in enumerate([1, 1, bad, 1]):
        clock.advance()
        writer.append_all("s", [(f"debit-{number}", 1), (f"credit-{number}", value)])
    writer.close()
    j, view = open_journal(events=int, logger=(log := RecordingLogger())), View()

    view.start(
        j,
        apply=lambda page: view.extend([each for each in page if 1 / each.data]),
        retry=Retry(stuck_after=2, initial=0.001),
    )
    wait_until(lambda: log.named("consumer_stuck"))

    assert (j.cursor("view"), len(view)) == (view[-1].position, 4)


@pytest.mark.slow
@pytest.mark.lmdb
def test_emptied_read_model_that_cannot_be_rebuilt_is_not_current(j: Journal) -> None:
    first, last = j.append_all("s", [("1", 1), ("2", 2)])
    view = View()
    view.start(j)
    j.wait_for_cursor("view", last.position)
    j.store.compact("s", first.position)

    view.clear()
    wait_until(lambda: j.cursor("view") == 0)

    with pytest.raises(TimeoutError):
        j.wait_for_cursor("view", last.position, timeout=0)


def test_saved_cursor_moves_back_to_the_checkpoint_before_apply(j: Journal) -> None:
    j.save_cursor("view", j.append("s", 1, op_id="1").position)

    View().start(j, apply=(apply := BlockingStub(Boom())))
    apply.wait_until_entered()

    assert j.cursor("view") == 0
    apply.open()


def test_read_model_that_is_emptied_just_after_apply_is_rebuilt(j: Journal) -> None:
    j.append_all("s", [("1", 1), ("2", 2)])
    view = View(j.read(limit=1))

    view.start(j, apply=Stub(lambda _: view.clear(), view.extend))
    j.wait_for_cursor("view", j.head())

    assert view == list(j.read())


@pytest.mark.slow
def test_apply_that_stores_no_checkpoint_is_not_repeated(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(logger=(log := RecordingLogger()))
    j.append("s", 1, op_id="1")

    with pytest.raises(ValueError, match="same transaction"):
        run_projection(j, "view", apply=(apply := Stub(None)), checkpoint=lambda: 0)

    assert (apply.count, log.only("consumer_stuck").values["consumer"]) == (1, "view")


@pytest.mark.lmdb
def test_checkpoint_that_a_restore_lost_fails_until_a_rebuild(
    j: Journal, open_journal: Callable[..., Journal], tmp_path: Path
) -> None:
    j.store.backup(tmp_path / "backup")
    lost = j.append("s", 1, op_id="lost")
    view = View(j.read())
    restored = open_journal(tmp_path / "backup", logger=(log := RecordingLogger()))
    new = restored.append_all("s", [("1", 1), ("2", 2)])
    with pytest.raises(InvalidCursorError):
        restored.wait_for_cursor("view", lost.position, timeout=0)

    view.start(restored)
    wait_until(lambda: log.named("consumer_failed"))
    assert view == [lost]
    view.clear()
    restored.wait_for_cursor("view", new[-1].position)

    assert view == new


def test_functions_run_in_one_thread() -> None:
    """A `sqlite3` connection that one of them opens is only usable in that thread."""
    view = View()
    threads = set()

    def apply(events: list[Committed]) -> None:
        threads.add(threading.get_ident())
        view.extend(events)

    def checkpoint() -> int:
        threads.add(threading.get_ident())
        return view.checkpoint()

    with journal.open(":memory:") as j, j.projection("view", apply=apply, checkpoint=checkpoint):
        for op_id in "12":
            j.wait_for_cursor("view", j.append("s", 1, op_id=op_id).position)

    assert len(threads) == 1


@pytest.mark.parametrize("ending", ["cancel", "close"])
def test_cancelling_or_closing_waits_for_apply(path: Path, ending: str) -> None:
    view = View()
    entered, proceed = asyncio.Event(), asyncio.Event()

    async def apply(events: list[Committed]) -> None:
        entered.set()
        await proceed.wait()
        view.extend(events)

    async def serve(j: journal.AsyncJournal) -> None:
        async with j.projection("view", apply=apply, checkpoint=view.checkpoint) as projection:
            await projection

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            event = await j.append("s", 1, op_id="1")
            task = waiter = asyncio.create_task(serve(j))
            await entered.wait()
            if ending == "cancel":
                task.cancel()
            else:
                waiter = asyncio.create_task(j.close())
            await asyncio.wait([waiter], timeout=0.05)
            assert not waiter.done()

            proceed.set()
            await asyncio.wait([task, waiter])

            assert view == [event]
            assert task.cancelled() if ending == "cancel" else task.result() is None

    asyncio.run(main())
