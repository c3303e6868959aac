"""A list whose rows have several versions. Each ID says where its row was when the process was killed.

The key of each push has the row's version, so the requests show whether `finish` derives the same ones. It first runs
no rows, then offers an older file, and then gives every row and finally edits it.
"""

from functools import partial

import journal
from common import *
from journal import Intent

MONDAY = clock() / 1e9 - (0 if IS_FIRST_RUN else DAY + 1)


class Rejected(Exception):
    pass


def push(row):
    what = f"push {row.id} {row.data} {row.version}"
    if row.data == "bad":
        send(what, "rejected")
        raise Rejected("invalid contact")
    return perform(f"{what} {row.data}" if row.data in ("refused", "killed-after") else what)


def welcome(row):
    if row.id == "uncertain":
        send("welcome uncertain")
        raise TimeoutError("no response")
    return send(f"welcome {row.id}")


def intents(row):
    key = ("push", row.id, row.version)
    yield Intent(key, partial(push, row), reconcile=find, permanent=Rejected, provider="crm")
    if row.data is not None:
        yield Intent(("welcome", row.id), partial(welcome, row))


HISTORIES = {
    "compacted": ["first", "second"],
    "done": [{"name": "Zoë", "tags": ["a", 1.5, None]}],
    "edited": ["first", "second", "third"],
    "changed-back": ["first", "second", "first"],
    "removed": ["first", None],
    "returned": ["first", None, "first"],
    "corrected": ["bad", "second"],
    "rejected": ["first", "bad"],
    "waiting": ["first", "second", "refused"],
    "parked": ["first", "refused"],
    "uncertain": ["first"],
    "absent": ["first"],
    "last-1": ["first"],
    "last-2": ["first"],
}
LATEST = {id: history[-1] for id, history in HISTORIES.items() if id != "absent"}
LATEST |= dict.fromkeys(["last-1", "last-2"], "killed-after")  # One is interrupted, and the other never starts.


def run(j, rows, **options):
    report = j.run_rows("crm", rows, intents=intents, max_sleep=0, **options)
    return {row.id: row.state for row in report.left}


def last_position(j, id):
    return next(j.read(id, backwards=True, limit=1)).position


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for night in range(3):
        clock.advance(HOUR)
        rows = {id: history[night] for id, history in HISTORIES.items() if night < len(history)}
        run(j, rows, as_of=MONDAY + night * HOUR)
    j.admin.park_event("crm", last_position(j, "parked"), **OPERATOR)
    j.store.compact("compacted", next(j.read("compacted")).position)
    run_until_it_hangs(lambda: run(j, LATEST, remove_missing=1))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        result = {"without rows": run(j, {})}
        try:
            run(j, {"edited": "first"}, as_of=MONDAY)
        except ValueError:
            result["older file"] = "refused"
        result["same rows"] = run(j, LATEST, remove_missing=1)
        j.admin.resolve(("welcome", "uncertain"), journal.Accepted("sent"), **OPERATOR)
        result["edited rows"] = run(j, dict.fromkeys(HISTORIES, "last"))
        return result
