"""With `concurrency`, a generator's code before a `yield` runs in its event's worker, before the intent is recorded."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal
from tests.support.consumers import run_consumer
from tests.support.threads import BackgroundCall, BlockingStub, wait_until


def mail(event: Committed, name: str) -> Intent:
    return Intent(f"{event.stream}/{name}", lambda: "sent", idempotent=False)


def phases(j: Journal) -> dict[object, str]:
    return {effect.key: effect.phase for effect in j.effects()}


@pytest.mark.parametrize("method", ["recover", "consumer"])
def test_waiting_generator_blocks_no_other_stream_and_has_no_open_intent(j: Journal, method: str) -> None:
    limiters = {"receipt": BlockingStub(), "survey": BlockingStub()}

    def intents(event: Committed) -> Iterator[Intent]:
        for name, limiter in limiters.items():
            if event.stream == "ann":
                limiter()
            yield mail(event, name)

    j.append("ann", "placed", op_id="1")
    last = j.append("bob", "placed", op_id="1")
    run = j.recover if method == "recover" else partial(run_consumer, j)
    call = BackgroundCall(lambda: run("mail", intents=intents, start="beginning", concurrency=2))
    bobs_mails = {"bob/receipt": "accepted", "bob/survey": "accepted"}

    limiters["receipt"].wait_until_entered()
    wait_until(lambda: phases(j) == bobs_mails)
    limiters["receipt"].open()

    limiters["survey"].wait_until_entered()
    assert phases(j) == bobs_mails | {"ann/receipt": "accepted"}
    limiters["survey"].open()

    j.wait_for_cursor("mail", last.position)
    assert phases(j)["ann/survey"] == "accepted"
    if method == "consumer":
        j.close()
    call.result()


def test_waiting_async_generator_blocks_no_other_stream_and_has_no_open_intent(path: Path) -> None:
    is_anns_turn, is_bob_done = asyncio.Event(), asyncio.Event()

    async def intents(event: Committed) -> AsyncIterator[Intent]:
        if event.stream == "ann":
            await is_anns_turn.wait()
        yield mail(event, "receipt")
        is_bob_done.set()

    async def main() -> None:
        async with journal.open_async(path, create=True) as j, j.consumer("mail", intents=intents, concurrency=2):
            await j.append("ann", "placed", op_id="1")
            last = await j.append("bob", "placed", op_id="1")

            await is_bob_done.wait()
            assert [effect.key async for effect in j.effects()] == ["bob/receipt"]

            is_anns_turn.set()
            await j.wait_for_cursor("mail", last.position)

    asyncio.run(main())
