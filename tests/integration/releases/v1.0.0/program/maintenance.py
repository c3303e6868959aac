"""A cleared effect, a known duplicate and a compaction that has not finished."""

import multiprocessing
from dataclasses import dataclass

import journal
from common import *

processes = multiprocessing.get_context("fork")
compacting = threading.Event()


@dataclass
class Noted:
    text: str

    def __post_init__(self):
        if compacting.is_set():  # A compaction decodes each event before it drops the payload.
            kill()


def open_journal():
    return journal.open(LOCATION, events=Noted, grace=0, **OPTIONS)


def leave_duplicate():
    """Let an attempt succeed after its deadline, and after a second attempt. Only PostgreSQL records that."""
    started, overtaken = processes.Event(), processes.Event()

    def run_slowly():
        started.set()
        overtaken.wait()
        return send("slow attempt")

    def attempt(run):
        with open_journal() as j:
            j.effect("twice", run=run, reconcile=find, run_timeout=60)

    slow = processes.Process(target=attempt, args=[run_slowly])
    slow.start()
    started.wait()
    clock.advance(HOUR)
    with open_journal() as j:
        for answer in (journal.Uncertain(), NotPerformed("no trace")):
            j.admin.resolve("twice", answer, actor="ann", expected_position=j.get_effect("twice").position, reason="checked")
    attempt(lambda: send("second attempt"))
    overtaken.set()
    slow.join()


def start():
    leave_duplicate()
    j = open_journal()
    j.effect("cleared", run=lambda: send("first letter"))
    j.clear_effect("cleared", reason="send it again")
    position = j.append("notes", Noted("old"), op_id="1").position
    compacting.set()
    j.store.compact("notes", position)


def payloads(j):
    return [entry.fields.get("data") for entry in j.store.log() if entry.kind == "operation"]


def finish():
    with open_journal() as j:
        seen = {"payloads": payloads(j)}
        j.store.compact("notes", j.head())
        seen["payloads_after_compaction"] = payloads(j)
        seen["acknowledged"] = j.admin.acknowledge("twice", **OPERATOR)
        j.effect("twice", run=lambda: send("third attempt"))
        j.effect("cleared", run=lambda: send("second letter"))
    return seen
