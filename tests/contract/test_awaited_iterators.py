"""The calls of `AsyncJournal` that return iterators say so if you await them."""

import asyncio

import pytest

import journal


@pytest.mark.parametrize("method, options", [("read", {}), ("follow", {"after": 0}), ("effects", {})])
def test_awaiting_an_iterator_names_async_for(method, options):
    async def main():
        async with journal.open_async(":memory:") as j:
            with pytest.raises(TypeError, match="async for item in"):
                await getattr(j, method)(**options)

    asyncio.run(main())
