"""A retired handler, a cleared effect, a known duplicate, an isolated job and a compaction that has not finished."""

import multiprocessing
from dataclasses import dataclass

import journal
from common import *
from journal.admin import Admin
from journal.testing import fast_forward

processes = multiprocessing.get_context("fork")
compacting = threading.Event()


@dataclass
class Noted:
    text: str

    def __post_init__(self):
        if compacting.is_set():  # A compaction decodes each event before it drops the payload.
            kill()


def new_app():
    app = journal.App(LOCATION, events=Noted, grace=0, **OPTIONS)

    @app.effect
    def publish(name: str) -> str:
        return send(f"publish {name}")

    @app.handler
    def convert(name: str) -> str:
        if IS_FIRST_RUN:
            kill()
        return publish(name)

    return app, convert


def open_journal():
    return journal.open(LOCATION, events=Noted, grace=0, **OPTIONS)


def die_in_job():
    app, convert = new_app()
    convert.submit("video", id="video")
    while True:
        app.recover()
        clock.advance(60)
        time.sleep(0.05)


def retire_handler():
    app = journal.App(LOCATION, events=Noted, **OPTIONS)

    @app.handler
    def fax(name: str) -> str:
        return note(f"fax {name}")

    fax.submit("ann", id="ann", delay=HOUR)
    app.recover()
    app.close()
    with open_journal() as j:
        assert Admin(j).retire("fax", **OPERATOR) == 1


def leave_duplicate():
    """Let an attempt succeed after its deadline, and after a second attempt. Only PostgreSQL records that."""
    started, overtaken = processes.Event(), processes.Event()

    def run_slowly():
        started.set()
        overtaken.wait()
        return send("slow attempt")

    def attempt(run):
        with open_journal() as j:
            j.effect("twice", run=run, reconcile=as_lookup(find), run_timeout=60)

    slow = processes.Process(target=attempt, args=[run_slowly])
    slow.start()
    started.wait()
    clock.advance(HOUR)
    with open_journal() as j:
        for answer in (journal.Uncertain(), NotPerformed("no trace")):
            j.resolve("twice", answer, expected_position=j.record("twice").position, reason="checked")
    attempt(lambda: send("second attempt"))
    overtaken.set()
    slow.join()


def start():
    retire_handler()
    for _ in range(4):
        child = processes.Process(target=die_in_job)
        child.start()
        child.join()
        assert child.exitcode == -signal.SIGKILL
        clock.advance(HOUR)

    leave_duplicate()
    j = open_journal()
    j.effect("cleared", run=lambda: send("first letter"))
    j.clear_effect("cleared", reason="send it again")
    position = j.append("notes", Noted("old"), op_id="1").position
    compacting.set()
    j.compact("notes", position)


def payloads(j):
    return [entry.fields.get("data") for entry in j.log() if entry.kind == "operation"]


def finish():
    with open_journal() as j:
        seen = {"payloads": payloads(j)}
        j.compact("notes", j.head())
        seen["payloads_after_compaction"] = payloads(j)
        seen["acknowledged"] = Admin(j).acknowledge("twice", **OPERATOR)
        j.effect("twice", run=lambda: send("third attempt"))
        j.effect("cleared", run=lambda: send("second letter"))
    app, _ = new_app()
    fast_forward(app, clock, until=HOUR)
    app.close()
    return seen
