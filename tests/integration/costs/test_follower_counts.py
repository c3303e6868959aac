"""What waiting followers cost PostgreSQL. A slow machine can only lower these rates."""

import asyncio
import time
from collections.abc import Callable
from unittest import mock

import journal
from tests.support.postgres_modules import import_postgres
from tests.support.threads import wait_until


def test_thousand_followers_share_one_poll(postgres_url: str) -> None:
    streams = [None] * 100 + [f"chat-{number}" for number in range(900)]
    reads = import_postgres("shared_reads").SharedReads

    async def reads_per_second(j: journal.AsyncJournal, action: Callable[[], object]) -> float:
        started = time.monotonic()
        with mock.patch.object(reads, "read", autospec=True, side_effect=reads.read) as read:
            await asyncio.to_thread(action)
            await asyncio.sleep(1)
        own = [call for call in read.call_args_list if call.args[0] in vars(j._store).values()]
        return len(own) / (time.monotonic() - started)

    async def main() -> None:
        async with journal.open_async(postgres_url) as j:
            followers = [asyncio.ensure_future(anext(j.follow(stream, after=0), None)) for stream in streams]
            await asyncio.to_thread(wait_until, lambda: len(j._handle.watcher._watches) == len(streams))

            assert await reads_per_second(j, lambda: None) <= 13  # Ten, and those at the edges of the second.
            assert await reads_per_second(j, lambda: other.step("not an event", int)) <= 60

            event = await asyncio.to_thread(other.append, "chat-0", "hello", op_id="1")
            assert await asyncio.gather(*followers[:101]) == [event] * 101
        assert await asyncio.gather(*followers[101:]) == [None] * 899

    with journal.open(postgres_url, create=True) as other:
        asyncio.run(main())
