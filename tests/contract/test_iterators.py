"""An iterator ends without an error only if there is no more to read."""

import asyncio
from pathlib import Path

import pytest

import journal
from journal.errors import JournalError


def test_follow_continues_after_a_timeout(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path) as j:
            feed = j.follow(after=0)
            for op_id in "ab":
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(feed), 0.01)
                event = await j.append("s", 1, op_id=op_id)
                assert await anext(feed) == event
        assert await anext(feed, None) is None

    asyncio.run(main())


def test_iterator_does_not_end_quietly_after_an_error(path: Path) -> None:
    with journal.open(path) as j:
        j.append("s", "text", op_id="1")
    with journal.open(path, events=int) as j:
        for items in [j.read(), j.follow(after=0)] * 2:
            with pytest.raises(JournalError):
                next(items)
