"""The provider, the clock and the crash."""

import json
import os
import signal
import sys
import threading
import time
from pathlib import Path

from journal import JournalError, NotPerformed, current_attempt
from journal.testing import ManualClock

IS_FIRST_RUN = sys.argv[1] == "start"
LOCATION = sys.argv[3]
IS_POSTGRES = "://" in LOCATION
HOUR, DAY = 3600, 86400
OPERATOR = {"actor": "ann", "reason": "ticket 7"}

clock = ManualClock()
if not IS_FIRST_RUN:
    clock.advance(7 * DAY)  # The first run takes less than that.
OPTIONS = {"clock": clock}

_RECORD = Path("provider.jsonl")
_lock = threading.Lock()
hanging = []


def requests():
    with _lock:
        return [json.loads(line) for line in _RECORD.read_text().splitlines()]


def note(what, outcome="done", **details):
    """Record a request. No two intended requests have the same `what`."""
    with _lock, _RECORD.open("a") as file:
        print(json.dumps({"what": what, "outcome": outcome, **details}), file=file)
    return what


def send(what, outcome="done"):
    attempt = current_attempt()
    return note(what, outcome, key=attempt.key, idempotency_key=attempt.idempotency_key)


def find():
    for request in requests():
        if request["outcome"] == "done" and request.get("idempotency_key") == current_attempt().idempotency_key:
            return request["what"]
    raise NotPerformed("no such request")


def perform(what):
    """Send a request. In the first run, the end of `what` can name a fault."""
    fault = what.rpartition(" ")[2] if IS_FIRST_RUN else None
    send(what, "lost" if fault in ("refused", "request-lost", "killed-before") else "done")
    if fault == "refused":
        raise NotPerformed("try later")
    if fault in ("request-lost", "response-lost"):
        raise TimeoutError("no response")
    if fault in ("killed-before", "killed-after"):
        hang()
    return what


def perform_idempotently(what):
    try:
        find()
    except NotPerformed:
        return perform(what)
    return send(what, "deduplicated")


def hang():
    """In the first run, block until the process is killed."""
    if IS_FIRST_RUN:
        hanging.append(threading.current_thread())
        threading.Event().wait()


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, len(hanging)
        time.sleep(0.01)


def run_until_it_hangs(function):
    count = len(hanging)
    threading.Thread(target=function, daemon=True).start()
    until(lambda: len(hanging) > count)


def error_of(function):
    try:
        function()
    except JournalError as error:
        return type(error).__name__


def transaction():
    import psycopg

    return psycopg.connect(LOCATION.partition("?")[0])


def kill():
    os.kill(os.getpid(), signal.SIGKILL)
