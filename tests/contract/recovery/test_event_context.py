"""With several workers, a context variable that `intents` sets stays with its own event."""

import asyncio
from contextvars import ContextVar

import pytest

import journal
from journal import Intent
from tests.support.stubs import RecordingLogger

tenant = ContextVar("tenant", default=None)
STREAMS = ["acme", "guest-1", "umbrella", "guest-2"]
EXPECTED = {"acme": "acme", "guest-1": None, "umbrella": "umbrella", "guest-2": None}
WALKS = pytest.mark.parametrize("keep_going", [False, True], ids=["recover", "as a consumer"])


def intents(event):
    if not event.stream.startswith("guest"):
        tenant.set(event.stream)
    return [Intent(event.stream, tenant.get)]


@WALKS
def test_variable_only_reaches_the_effects_and_lines_of_its_event(keep_going):
    lines = []
    with journal.open(":memory:", logger=RecordingLogger(lambda line: lines.append((line, tenant.get())))) as j:
        j.append_across([(stream, "placed", {}) for stream in STREAMS])

        j.recover("mail", intents=intents, concurrency=4, keep_going=keep_going)

        assert {stream: j.result(stream) for stream in STREAMS} == EXPECTED
    assert [value for _, value in lines] == [EXPECTED.get(line.values.get("key")) for line, _ in lines]
    assert tenant.get() is None


@WALKS
def test_variable_of_a_coroutine_only_reaches_the_effects_of_its_event(keep_going):
    async def slow_intents(event):
        await asyncio.sleep(0)
        return intents(event)

    async def main():
        async with journal.open_async(":memory:") as j:
            await j.append_across([(stream, "placed", {}) for stream in STREAMS])
            await j.recover("mail", intents=slow_intents, concurrency=4, keep_going=keep_going)
            return {stream: await j.result(stream) for stream in STREAMS}

    assert asyncio.run(main()) == EXPECTED
