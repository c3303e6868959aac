"""A restored journal whose overdue sleeps, delays, tick and timeouts are postponed until the confirmation."""

import asyncio

import journal
from common import *
from journal.testing import fast_forward

PERIOD = 20 * HOUR
app = journal.App(LOCATION, grace=0, **OPTIONS)


@app.step
def is_confirmed() -> bool:
    return any(request["what"] == "confirmation" for request in requests())


@app.step
def clean_up(name: str) -> str:
    return note(f"clean up {name}")


@app.effect
def charge(name: str) -> str:
    return send(f"charge {name}")


charge.reconcile(lambda: find())


def renew(name):
    # An effect waits for the confirmation in any case. Only a step shows that a job has continued before it.
    return charge(name) if is_confirmed() else "too early"


@app.handler(cleanup=[clean_up])
def sleeping(name: str) -> str:
    try:
        app.sleep("period", PERIOD)
    except journal.Cancelled:
        clean_up(name)
        raise
    return renew(name)


@app.handler
async def branching(name: str) -> str:
    await asyncio.gather(app.sleep_async("short", HOUR), app.sleep_async("long", PERIOD))
    return await asyncio.to_thread(renew, name)


@app.handler
def delayed(name: str) -> str:
    return renew(name)


@app.handler(ordered_by=lambda name: "ann", debounce=60)
def debounced(name: str) -> str:
    return renew(name)


@app.handler
def waiting(name: str) -> str:
    return app.wait_for("answer", timeout=PERIOD, default=None) or renew(name)


@app.schedule("0 12 * * *")
def sweep(tick) -> str:
    return renew("tick")


def unfinished_jobs():
    jobs = (job for job in app.jobs() if job.status not in ("completed", "cancelled"))
    return {f"{job.handler}/{job.id}": job.reason for job in jobs}


def start():
    with app.override(LOCATION + "_original"):
        sleeping.submit("sleep", id="sleep")
        sleeping.submit("begun", id="begun")
        sleeping.submit("unstarted", id="unstarted", delay=PERIOD)
        branching.submit("branch", id="branch")
        delayed.submit("delay", id="delay", delay=PERIOD)
        debounced.submit("draft", id="draft")
        waiting.submit("timeout", id="timeout")
        waiting.submit("answered", id="answered")
        app.recover()
        app.journal.backup("copy")
    clock.advance(PERIOD)
    journal.restore("copy", LOCATION, clock=clock)
    app.recover()
    assert list(unfinished_jobs().values()) == 8 * ["restored"], unfinished_jobs()
    kill()


def finish():
    # A job whose start is postponed still counts as new, so it can be replaced, and needs no cleanup.
    debounced.submit("final", id="final")
    sleeping.job("unstarted").cancel()
    sleeping.job("begun").cancel()
    waiting.job("answered").deliver("answer", "yes")
    fast_forward(app, clock, until=HOUR)
    seen = {"unfinished": unfinished_jobs()}

    note("confirmation")
    app.journal.confirm_restored(look_up_for=0)
    fast_forward(app, clock, until=HOUR)
    app.close()
    return seen
