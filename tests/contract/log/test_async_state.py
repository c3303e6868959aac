"""Reducers and hooks on an event loop."""

import asyncio
import threading
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import AsyncJournal, Reducer
from journal.errors import InvalidOperationError
from tests.support.tasks import run_async
from tests.support.threads import wait_for


class BlockingReducer:
    """A reducer whose `apply` blocks until `opened` is set."""

    def __init__(self) -> None:
        self.entered = threading.Event()
        self.opened = threading.Event()

    def apply(self, state: list[int], operation: int) -> list[int]:
        self.entered.set()
        wait_for(self.opened)
        return [*state, operation]

    def reducer(self) -> Reducer:
        return Reducer(list, self.apply, list[int])

    async def wait_until_entered(self) -> None:
        await asyncio.to_thread(wait_for, self.entered)


@pytest.fixture
def filled(path: Path) -> Path:
    with journal.open(path, create=True) as j:
        j.append_all("s", [("1", 1), ("2", 2)])
    return path


def test_replay_does_not_block_loop(filled: Path) -> None:
    slow = BlockingReducer()

    async def main() -> Any:
        async with journal.open_async(filled, state=slow.reducer()) as a:
            loading = asyncio.create_task(a.load("s"))
            await slow.wait_until_entered()
            assert await a.head() == 2
            slow.opened.set()
            return (await loading).state

    assert run_async(main()) == [1, 2]


def test_append_cancelled_during_replay_writes_nothing(filled: Path) -> None:
    slow = BlockingReducer()

    async def main() -> Any:
        async with journal.open_async(filled, state=slow.reducer()) as a:
            appending = asyncio.create_task(a.append("s", 3, op_id="3"))
            await slow.wait_until_entered()
            appending.cancel()
            with pytest.raises(asyncio.CancelledError):
                await appending
            slow.opened.set()
            assert await a.head() == 2
            await a.append("s", 4, op_id="4")
            return (await a.load("s")).state

    assert run_async(main()) == [1, 2, 4]


def test_hook_cannot_call_sync_or_async_api(path: Path) -> None:

    async def main() -> None:
        loop = asyncio.get_running_loop()
        opened: list[AsyncJournal] = []

        def validate(operation: Any, _: Any) -> None:
            if operation == "sync":
                opened[0].sync.head()
            elif operation == "loop":
                asyncio.run_coroutine_threadsafe(opened[0].head(), loop).result()

        async with journal.open_async(path, create=True, validate=validate) as a:
            opened.append(a)
            for operation in ("sync", "loop"):
                with pytest.raises(InvalidOperationError) as caught:
                    await a.append("s", operation, op_id="1")
                assert isinstance(caught.value.__cause__, RuntimeError)
            assert await a.head() == 0
            await a.append("s", "none", op_id="1")
            opened.clear()

    run_async(main())


@pytest.mark.parametrize("raised", [SystemExit, KeyboardInterrupt, asyncio.CancelledError])
def test_hook_exception_affects_only_its_own_task(path: Path, raised: type[BaseException]) -> None:

    def validate(operation: int, _: Any) -> None:
        if operation == 7:
            raise raised

    async def append(a: AsyncJournal, number: int) -> int | None:
        try:
            return (await a.append("s", number, op_id=str(number))).position
        except raised:
            return None

    async def main() -> list[Any]:
        async with journal.open_async(path, create=True, validate=validate) as a:
            positions = await asyncio.gather(*(append(a, number) for number in range(20)))
            return [number for number, position in enumerate(positions) if position is None]

    assert run_async(main()) == [7]


@pytest.mark.slow
def test_concurrent_appends_apply_each_operation_once(path: Path) -> None:
    applied: list[int] = []

    def apply(state: int, operation: int) -> int:
        applied.append(operation)
        return state + operation

    async def main() -> Any:
        async with journal.open_async(path, create=True, state=Reducer(lambda: 0, apply, int, snapshot_every=7)) as a:
            await asyncio.gather(*(a.append("s", number, op_id=str(number)) for number in range(500)))
            return await a.load("s")

    loaded = run_async(main())

    assert (loaded.state, loaded.sequence) == (sum(range(500)), 500)
    assert sorted(applied) == list(range(500))
