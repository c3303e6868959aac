"""A program of `test_old_formats.py`. It imports nothing from the tests, because old commits run it too.

Usage: python old_shop.py start|finish LOCATION LEDGER

Each stream has a cursor of the same name, and four orders. When `start` dies, the first order is behind the cursor, the
second has been paid, the third is being charged, and the fourth hasn't been started.
"""

import json
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import journal

STREAMS = (
    "charged",  # The bank has the third charge, and a lookup finds it.
    "unsent",  # The third charge never reached the bank, and a lookup proves that.
    "unknown",  # The bank has the third charge, but a lookup can't tell.
    "idempotent",  # The bank has the third charge, and recognizes its idempotency key.
)

action, location, ledger = sys.argv[1], sys.argv[2], Path(sys.argv[3])
all_charging = threading.Barrier(len(STREAMS), action=lambda: os.kill(os.getpid(), signal.SIGKILL), timeout=60)


def charge(order):
    dies = action == "start" and order.endswith("-3")
    if not (dies and order.startswith("unsent")):
        # Formats 1 and 2 left the choice of an idempotency key to the application.
        key = journal.current_attempt().idempotency_key if hasattr(journal, "current_attempt") else order
        with ledger.open("a") as file:
            file.write(f"{order} {key}\n")
    if dies:
        all_charging.wait()
    return f"receipt of {order}"


def find_charge(order, _signal=None):
    if order.startswith("unknown"):
        return None
    if order not in ledger.read_text().split():
        raise journal.NotPerformed("the bank has no such charge")
    return f"receipt of {order}"


def payments(event):
    order = event.op_id
    if event.stream != "idempotent":
        options = {"reconcile": partial(find_charge, order)}
    elif action == "finish":
        options = {"idempotent": "forever"}  # The old commits repeat any intent that has no lookup.
    else:
        options = {}
    return [journal.Intent(event.effect_key("charge"), run=partial(charge, order), request={"order": order}, **options)]


def place(j, stream, number):
    return j.append(stream, {"cents": 100 * number}, op_id=f"{stream}-{number}")


def start(j):
    for stream in STREAMS:
        place(j, stream, 1)
        j.save_cursor(stream, j.recover(0, intents=payments, stream=stream), stream=stream)
        for number in (2, 3, 4):
            place(j, stream, number)
    with ThreadPoolExecutor(len(STREAMS)) as pool:
        list(pool.map(lambda stream: j.recover(j.cursor(stream), intents=payments, stream=stream), STREAMS))


def finish(j):
    report = {}
    for stream in STREAMS:
        for number in (1, 2, 3, 4, 5):  # A client repeats the old orders, and places a new one.
            place(j, stream, number)
        seen = []

        def intents(event, seen=seen):
            seen.append(event.op_id)
            return payments(event)

        stopped = j.recover(stream, intents=intents, stream=stream).stopped
        report[stream] = {
            "cents": [event.data["cents"] for event in j.read(stream=stream)],
            "resumed_at": seen[0],
            "stopped": stopped and stopped.reason,
        }
    print(json.dumps(report))


# If the charges had a grace period, `finish` would have to wait for it.
has_grace = action == "start" and journal.open.__kwdefaults__.get("grace")
without_grace = {"grace": 0} if has_grace else {}
with journal.open(location, **without_grace) as opened:
    {"start": start, "finish": finish}[action](opened)
