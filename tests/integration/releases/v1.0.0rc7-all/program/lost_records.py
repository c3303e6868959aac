"""A journal that has stored many kinds of records since its last backup, which is in `kept/` together with the log.

The log shows a fired timer, a handled failure, a step, a command, a replica, a reset and a compaction. `finish` repeats
every request, so it can continue either the journal or a confirmed restore of the backup. By then, the provider would
accept the charge that it has declined.
"""

import logging
import shutil
from datetime import timedelta

import journal
from common import *

KEPT = Path("kept")


class Declined(Exception):
    pass


def request(what):
    if IS_FIRST_RUN and what.startswith("charge"):
        send(what, "declined")
        raise Declined(what)
    return send(what)


def recover(j):
    def intents(event):
        def intent(action, **options):
            what = f"{action} {event.stream}"
            return journal.Intent(event.effect_key(action), lambda: request(what), reconcile=find, permanent=Declined, **options)

        if event.data == "ordered":
            j.step(event.effect_key("quote"), lambda: 100)
            return [intent("book"), intent("charge", on_permanent_failure=lambda _: [intent("cancel")]), intent("tickets")]
        return [intent("mail")] if event.data == "remind" else []

    stop = j.recover("work", intents=intents, start="beginning").stopped
    assert stop is None, stop


def order(tx, trip):
    tx.append(trip, "ordered")


def make_requests(j):
    j.execute(order, "lost trip", key="lost trip")
    j.schedule("lost reminder", "remind", op_id="1", after=timedelta(hours=1))
    j.append("phone", "remind", op_id="1", actor="ann", replica="phone")
    clock.advance(2 * HOUR)
    j.fire_timers()
    recover(j)


def start():
    KEPT.mkdir()
    logging.basicConfig(filename=KEPT / "old.log", level="INFO")
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    j.execute(order, "saved trip", key="saved trip")
    j.append("reset", "noted", op_id="1")
    j.append("compacted", "noted", op_id="1")
    j.backup("backup")
    shutil.copy("backup/data.mdb", KEPT / "backup.mdb")

    make_requests(j)
    j.reset("reset")
    j.compact("compacted", j.find("compacted", "1").position)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        make_requests(j)
        j.append("new", "remind", op_id="1")
        recover(j)
