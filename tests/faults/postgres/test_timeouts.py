"""A caller's timeout ends a call while the database is unreachable."""

import asyncio

import journal
from tests.support.network import Proxy
from tests.support.stubs import RecordingLogger


def test_timeouts_end_calls_during_an_outage(proxy: Proxy) -> None:
    logger = RecordingLogger()

    async def call_during_an_outage(j: journal.AsyncJournal) -> None:
        with proxy.refusing():
            results = await asyncio.gather(
                asyncio.wait_for(j.append("s", 1, op_id="abandoned"), 0.5),
                j.wait_for_cursor("view", 0, timeout=0),
                asyncio.to_thread(j.sync.wait_for_cursor, "view", 0, timeout=0),
                return_exceptions=True,
            )
        assert {type(result) for result in results} == {TimeoutError}

        await j.append("s", 2, op_id="later")
        stored = [event.op_id async for event in j.read("s")]
        assert stored == (["abandoned", "later"] if "abandoned" in repr(logger.lines) else ["later"])

    async def main() -> None:
        async with journal.open_async(proxy.url, create=True, wait_timeout=3600, logger=logger) as j:
            await j.append("other", 1, op_id="1")
            await call_during_an_outage(j)

    asyncio.run(main())
