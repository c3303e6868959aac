"""Tasks that were cancelled during their calls, and then drew tickets. A replay must give each the same ticket."""

import asyncio
import contextlib
import itertools

import journal
from common import *
from journal.testing import fast_forward

app = journal.App(LOCATION, **OPTIONS)
GUESTS = ("ann", "bob", "eve")
numbers = itertools.count(1)
started, drawn = set(), set()


async def until_async(condition):
    while not condition():
        await asyncio.sleep(0.001)


@app.step
async def draw() -> int:
    return next(numbers)


@app.step
async def ask(guest: str) -> None:
    started.add(guest)
    await asyncio.Event().wait()


@app.effect
async def invite(guest: str) -> str:
    """End after the others have drawn, although this task is cancelled first."""
    started.add(guest)
    await until_async(lambda: len(drawn) == 2)
    return send(f"invite {guest}")


@app.step
async def wait_for_calls() -> None:
    await until_async(lambda: len(started) == len(GUESTS))


@app.effect
async def mail(what: str) -> str:
    return send(what)


async def attend(guest, timeout):
    with contextlib.suppress(TimeoutError):
        async with timeout:
            await (invite(guest) if guest == "eve" else ask(guest))
    ticket = await draw()
    drawn.add(guest)
    return ticket


async def cancel_publication():
    """Cancel a call while it waits for its commit."""
    call = asyncio.create_task(app.publish_async("status", "started"))
    for _ in range(2):  # Let the task start, and then its call.
        await asyncio.sleep(0)
    call.cancel()
    await asyncio.wait([call])


@app.handler
async def party() -> list[int]:
    await cancel_publication()
    timeouts = {guest: asyncio.timeout(None) for guest in GUESTS}
    tasks = [asyncio.create_task(attend(guest, timeouts[guest])) for guest in GUESTS]
    await wait_for_calls()
    for guest in reversed(GUESTS):
        timeouts[guest].reschedule(0)  # It expires at once.
    tickets = await asyncio.gather(*tasks)
    await mail(f"announce {tickets}")
    await app.sleep_async("pause", HOUR)
    await mail(f"admit {tickets}")
    return tickets


def start():
    party.submit(id="1")
    app.recover()
    kill()


def finish():
    fast_forward(app, clock)
    app.close()
