"""An iterator ends without an error only if there is no more to read, and doesn't pretend to know if it is empty."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from journal import Journal
from journal.errors import JournalError


def test_follow_continues_after_a_timeout(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            feed = j.follow(after=0)
            for op_id in "ab":
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(feed), 0.01)
                event = await j.append("s", 1, op_id=op_id)
                assert await anext(feed) == event
        assert await anext(feed, None) is None

    asyncio.run(main())


def test_iterator_does_not_end_quietly_after_an_error(path: Path) -> None:
    with journal.open(path, create=True) as j:
        j.append("s", "text", op_id="1")
    with journal.open(path, events=int) as j:
        for items in [j.read(), j.follow(after=0)] * 2:
            with pytest.raises(JournalError):
                next(items)


@pytest.mark.slow
@pytest.mark.parametrize(
    "query",
    [
        lambda j, _: j.read("payment-7"),
        lambda j, _: j.effects(phase="uncertain"),
        lambda j, _: j.store.log(),
        lambda j, _: j.store.verify(),
        lambda _, path: journal.verify(path),
    ],
    ids=["read", "effects", "log", "store.verify", "verify"],
)
def test_query_has_no_truth_value(path: Path, query: Callable[[Journal, Path], Iterator[object]]) -> None:
    with journal.open(path, create=True) as j:
        items = query(j, path)

        with pytest.raises(TypeError, match=r"list\(items\)"):
            bool(items)

        assert list(items) == []


def test_async_query_has_no_truth_value(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            for items in (j.read("payment-7"), j.effects()):
                with pytest.raises(TypeError, match=r"await anext\(items, None\)"):
                    bool(items)
                assert await anext(items, None) is None

    asyncio.run(main())


def test_subscription_can_be_told_from_none(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            assert bool(j.follow(after=0))

    asyncio.run(main())
    with journal.open(path) as j:
        assert bool(j.follow(after=0))
