"""Jobs with published values, cleanups, slots of limits, converted arguments and a large result."""

import collections
import enum
from collections.abc import Sequence

from common import *
from journal import App, Cancelled
from journal.testing import fast_forward

app = App(LOCATION, **OPTIONS)
two_calls = app.limit("two-calls", concurrency=2)


class Color(enum.StrEnum):
    RED = "red"


@app.effect
def mail(what: str) -> str:
    return send(what)


@app.effect(limit=two_calls)
def upload(what: str) -> str:
    app.publish("attempts", "started")
    return perform(what)


upload.reconcile(lambda: find())


@app.handler
def export(what: str) -> None:
    app.publish("status", "started")
    upload(what)
    app.publish("status", {"uploaded": what})
    app.sleep("settle", HOUR)
    app.publish("status", "done")


@app.effect
def unbook(what: str) -> str:
    return send(f"unbook {what}")


@app.handler
def apologize(what: str) -> str:
    return mail(f"apology for {what}")


# The first run lacks an entry, which parks the job "unlisted".
@app.handler(cleanup=["unbook"] if IS_FIRST_RUN else ["unbook", apologize])
def trip(what: str) -> None:
    mail(f"book {what}")
    try:
        app.wait_for("payment")
    except Cancelled:
        app.publish("status", "undoing")
        unbook(what)
        if what == "sleeping":
            app.sleep("pause", HOUR)
        apologize.submit(what, id=what)
        app.publish("status", "undone")
        raise


@app.effect
def render(when: str, path: Path, color: str, pages: Sequence[int], counts: dict[str, int]) -> str:
    send(f"render {when}")
    return "x" * 100_000


@app.step
def measure(when: str, path, color, size) -> str:
    return note(f"measure {when}")


@app.handler
def no_input() -> list[int]:
    sizes = []
    for when in ("before", "after"):
        sizes.append(len(render(when, Path("a/b.pdf"), Color.RED, range(3), collections.defaultdict(int, a=1))))
        measure(when, Path("a/b.pdf"), Color.RED, (1, 2))
        app.sleep("pause", HOUR)
    return sizes


def start():
    export.submit("completed", id="completed")
    fast_forward(app, clock)
    export.submit("sleeping", id="sleeping")
    no_input.submit(id="1")
    trips = trip.submit_all((name, name) for name in ("sleeping", "unlisted"))
    app.recover()
    for job in trips:
        job.cancel("rain")
    app.recover()
    with app.worker(0):
        export.submit_all((name, name) for name in ("killed-before", "killed-after"))
        until(lambda: len(hanging) == 2)
        job = export.submit("in line", id="in line")
        until(lambda: job.info().reason == "limit")
        kill()


def finish():
    trip.job("unlisted").retry()
    fast_forward(app, clock)
    seen = {}
    for info in app.jobs(handler=export):
        seen[f"export/{info.id}"] = {name: list(export.job(info.id).follow(name)) for name in ("status", "attempts")}
    for info in app.jobs(handler=trip):
        seen[f"trip/{info.id}"] = trip.job(info.id).latest("status")
    app.close()
    return seen
