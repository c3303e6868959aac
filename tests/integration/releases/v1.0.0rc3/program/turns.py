"""Tasks that have used one call several times, and a job whose effect has caught the refusal of a nested call."""

import asyncio
import itertools

import journal
from common import *
from journal.testing import fast_forward

app = journal.App(LOCATION, **OPTIONS)
numbers = itertools.count(1)


@app.effect(once_per=lambda what: what)
async def register(what: str) -> str:
    return send(what)


@app.step
async def draw() -> str:
    return note(f"ticket {next(numbers)}")


@app.effect
async def mail(what: str) -> str:
    return send(what)


@app.handler
async def child() -> None:
    pass


@app.handler
async def party() -> list[str]:
    job = await child.submit_async(id="child")
    await job.result_async()

    async def guest(name):
        await register("register the party")
        await child.submit_async(id="child")
        await job.result_async()
        return await mail(f"{await draw()} for {name}")

    tickets = await asyncio.gather(*map(guest, ["ann", "bob", "eve"]))
    await app.sleep_async("pause", HOUR)
    await register("register the party")
    await mail(", ".join(tickets))
    return tickets


@app.effect
async def outer() -> str:
    try:
        await mail("inner")
    except Exception:
        pass
    return send("outer")


@app.handler
async def nested() -> None:
    await outer()
    await mail("inner")


def start():
    party.submit(id="1")
    fast_forward(app, clock, until=60)
    nested.submit(id="1")
    app.recover()
    kill()


def finish():
    turns = sum(entry.kind == "durability/call" and "turn" in entry.fields for entry in app.journal.log())
    nested.job("1").retry()
    fast_forward(app, clock)
    app.close()
    return {"turns": turns}
