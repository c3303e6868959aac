"""A journal that has stored many kinds of records since its last backup, which is in `kept/` together with the log.

The log shows a fired timer, a handled failure, a step, a command, a replica, a reset and a compaction. `finish` repeats
every request, so it can continue either the journal or a confirmed restore of the backup. By then, the provider would
accept the charge that it has declined.
"""

from datetime import timedelta

from common import HOUR, LOCATION, OPTIONS, clock, find, send

import journal


class Declined(Exception):
    pass


def recover(j):
    def intents(event):
        def intent(action, **options):
            what = f"{action} {event.stream}"
            return journal.Intent(
                event.effect_key(action), lambda: send(what), reconcile=find, permanent=Declined, **options
            )

        if event.data == "ordered":
            j.step(event.effect_key("quote"), lambda: 100)
            return [
                intent("book"),
                intent("charge", on_permanent_failure=lambda _: [intent("cancel")]),
                intent("tickets"),
            ]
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
    j.admin.fire_timers()
    recover(j)


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        make_requests(j)
        j.append("new", "remind", op_id="1")
        recover(j)
