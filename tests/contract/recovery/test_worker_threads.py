"""How the events of a concurrent walk share threads and commits, without blocking or repeating each other."""

import contextvars
import itertools
import sqlite3
import subprocess
import sys
import threading
import time
from collections import defaultdict, deque
from contextlib import closing

import pytest

import journal
from journal import Intent
from journal.errors import EffectInFlightError
from tests.support.platforms import needs_fork
from tests.support.stubs import Boom, RecordingLogger, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until

EVENTS = 16
request_id = contextvars.ContextVar("request_id", default=None)


def opened(logger=None):
    j = journal.open(":memory:", logger=logger or RecordingLogger())
    for number in range(EVENTS):
        j.append(f"order-{number}", number, op_id="placed", metadata={"correlation_id": f"trace-{number}"})
    return j


def recover(j, intents, **options):
    """Recover all events at once. The first commit waits until they have all started, so that they share the next."""
    asked, group = [], j._handle.group
    commit = group.commit

    def commit_late(*arguments):
        wait_until(lambda: len(asked) == EVENTS)
        time.sleep(0.005)  # As on a disk, other events get to their next writes in the meantime.
        commit(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(group, "commit", commit_late)
        return j.recover(0, intents=lambda event: asked.append(event) or intents(event), concurrency=EVENTS, **options)


def count_accepted(j):
    return sum(effect.phase == "accepted" for effect in j.effects())


def test_line_has_its_own_context_and_precedes_its_effect():
    lines = defaultdict(list)

    def note(line):
        if line.event.startswith("effect_"):
            is_timed = "elapsed_ms" in line.values
            lines[line.values["correlation_id"]].append((line.event, request_id.get(), is_timed))

    def send(number):
        lines[f"trace-{number}"].append("sent")
        request_id.set(number)

    with opened(RecordingLogger(note)) as j:
        token = request_id.set("caller")
        recover(j, lambda event: [Intent(("send", event.data), lambda: send(event.data))])
        request_id.reset(token)

    assert lines == {
        f"trace-{number}": [("effect_intended", "caller", False), "sent", ("effect_accepted", number, True)]
        for number in range(EVENTS)
    }


def test_slow_logger_does_not_make_a_batch_wait_for_all_of_its_lines():
    """Those lines would use up the `run_timeout` of every effect but the first."""
    logged, logged_before_run = [], []

    def note(line):
        if line.event == "effect_intended":
            time.sleep(0.025)
            logged.append((line.thread, line.values["correlation_id"]))

    def send(number):
        logged_before_run.append(f"trace-{number}" in [trace for _, trace in logged])

    with opened(RecordingLogger(note)) as j:
        recover(j, lambda event: [Intent(("send", event.data), lambda: send(event.data))])

    assert len({thread for thread, _ in logged}) > EVENTS // 4
    assert (len(logged), logged_before_run) == (EVENTS, [True] * EVENTS)


@pytest.mark.parametrize(
    "form, on_unresolved",
    [
        ("list", None),
        ("generator", None),
        pytest.param("handler", None, marks=pytest.mark.slow),
        pytest.param("list", lambda *_: "retry", marks=pytest.mark.slow, id="list without shared commits"),
    ],
)
def test_functions_of_one_event_can_share_a_connection_to_sqlite(form, on_unresolved):
    barrier = threading.Barrier(EVENTS)  # Each event needs a thread of its own to pass this.

    def query(connection):
        barrier.wait(TIMEOUT_SECONDS)
        connection.execute("SELECT 1")

    def as_list(event):
        connections = []
        return [
            Intent(event.effect_key("open"), lambda: connections.append(sqlite3.connect(":memory:"))),
            Intent(event.effect_key("query"), lambda: query(connections[0])),
            Intent(event.effect_key("close"), lambda: sqlite3.Connection.close(connections[0])),
        ]

    def as_generator(event):
        with closing(sqlite3.connect(":memory:")) as connection:
            for number in range(3):
                yield Intent(event.effect_key(f"query-{number}"), lambda: query(connection))

    def with_handler(event):
        with closing(sqlite3.connect(":memory:")) as connection:  # The generator is closed after the handler's effects.
            undos = [Intent(event.effect_key(f"undo-{number}"), lambda: query(connection)) for number in range(3)]
            declined = Stub(Boom())
            yield Intent(event.effect_key("pay"), declined, permanent=Boom, on_permanent_failure=lambda _: undos)

    with opened() as j:
        intents = {"list": as_list, "generator": as_generator, "handler": with_handler}[form]
        settled = recover(j, intents, on_unresolved=on_unresolved)

    assert (settled.stopped, settled.ran) == (None, 3 * EVENTS)


def test_events_with_a_shared_key_wait_for_its_one_run():
    sent = []
    with opened() as j:
        settled = recover(j, lambda e: [Intent(("mail", e.data // 2), lambda: sent.append(e.data // 2), shared=True)])

    assert settled.stopped is None
    assert sorted(sent) == list(range(EVENTS // 2))


def test_outcomes_that_arrive_while_a_batch_is_logged_share_a_commit(monkeypatch):
    monkeypatch.setattr("journal._engine.runtime.crew._LOG_SECONDS_MAX", TIMEOUT_SECONDS)
    write_line, everyone, others = BlockingStub(), threading.Barrier(EVENTS), threading.Semaphore(0)
    ended = []

    def note(line):
        if line.event == "effect_accepted":
            write_line()

    def run(number):
        everyone.wait(TIMEOUT_SECONDS)
        if number:
            others.acquire(timeout=TIMEOUT_SECONDS)
            ended.append(number)

    with opened(RecordingLogger(note)) as j:
        call = BackgroundCall(lambda: recover(j, lambda e: [Intent(("send", e.data), lambda: run(e.data))]))
        write_line.wait_until_entered()
        before = j.store.stats().commits
        for count in range(1, EVENTS):
            others.release()
            wait_until(lambda count=count: len(ended) == count)
            time.sleep(0.01)  # Each would have time for a commit of its own.
        write_line.open()

        assert call.result().ran == EVENTS
        assert j.store.stats().commits - before <= EVENTS // 4


def test_blocked_logger_does_not_keep_other_outcomes_from_being_committed():
    send, write_line, is_first = BlockingStub(), BlockingStub(), itertools.chain([True], itertools.repeat(False))
    everyone = threading.Barrier(EVENTS)

    def note(line):
        if line.event == "effect_accepted" and next(is_first):
            write_line()

    def run(number):
        everyone.wait(TIMEOUT_SECONDS)
        return send() if number else "proof"

    with opened(RecordingLogger(note)) as j:
        call = BackgroundCall(lambda: recover(j, lambda e: [Intent(("send", e.data), lambda: run(e.data))]))
        write_line.wait_until_entered()
        send.open()
        wait_until(lambda: count_accepted(j) == EVENTS)
        write_line.open()

        assert call.result().ran == EVENTS


@pytest.mark.parametrize(
    "wait, error_type",
    [
        (lambda j, key: j.close(), RuntimeError),
        (lambda j, key: j.effect(key, run=unused()), EffectInFlightError),
    ],
    ids=["close", "effect"],
)
def test_logger_that_would_wait_for_its_own_event_gets_an_error(wait, error_type):
    errors = []

    def note(line):
        if line.event == "effect_intended":
            with pytest.raises(error_type) as caught:
                wait(j, line.values["key"])
            errors.append(caught.value)

    j = opened(RecordingLogger(note))
    call = BackgroundCall(lambda: recover(j, lambda event: [Intent(event.stream, Stub("proof"))]))

    assert call.result().ran == len(errors) == EVENTS
    j.close()  # If the walk hangs, a `with` block would hang here too.


@pytest.mark.parametrize("gets_one_first", [False, True])
def test_walk_that_runs_out_of_threads_saves_its_outcomes_and_goes_on_once_it_has_more(gets_one_first, monkeypatch):
    hang, is_exhausted, spare_thread = BlockingStub(), threading.Event(), threading.Semaphore(0)
    # Assign these in the order in which the effects start, which needn't be the order of their events.
    runs = deque([Stub("proof")] * 8 + [hang] * 6 + [Stub("proof")])

    def run_next():
        return runs.popleft()()

    def start_if_possible(call):
        if spare_thread.acquire(blocking=False):
            # Only return once the new thread has failed to start another, and hangs in its effect.
            hanging = hang.count
            start(call)
            wait_until(lambda: hang.count > hanging or count_accepted(j) == 9)
            is_exhausted.clear()
        elif is_exhausted.is_set():
            raise RuntimeError("can't start new thread")
        else:
            start(call)

    def intents(event):
        if event.data < EVENTS - 1:
            return [Intent(("send", event.data), run_next)]
        is_exhausted.set()
        return []

    with opened() as j:
        start = j._handle.pool.start
        monkeypatch.setattr(j._handle.pool, "start", start_if_possible)
        call = BackgroundCall(lambda: recover(j, intents))
        wait_until(lambda: hang.count and count_accepted(j) >= 8)
        if gets_one_first:
            spare_thread.release()
        else:
            is_exhausted.clear()
        wait_until(lambda: count_accepted(j) == 9)
        hang.open()

        assert call.result().ran == EVENTS - 1


@pytest.mark.parametrize("place", ["commit", "logger"])
def test_interrupt_in_a_shared_commit_or_its_log_ends_the_walk_before_any_effect(place, monkeypatch):
    send = Stub("proof")

    def interrupt_intent(line):
        if line.event == "effect_intended":
            raise SystemExit

    with opened(RecordingLogger(interrupt_intent if place == "logger" else None)) as j:
        if place == "commit":
            monkeypatch.setattr(j._handle.group, "commit", Stub(SystemExit()))
        with pytest.raises(SystemExit):
            recover(j, lambda event: [Intent(("send", event.data), send)])
        monkeypatch.undo()

    assert send.count == 0


FORKING_EFFECTS = """
import os, sys, journal
from journal._engine.runtime.threads import Wakeup

def send(number):
    os.write(1, b"%d " % number)
    if not (child := os.fork()):
        Wakeup.wait = lambda *_: os._exit(0)  # The child's only thread would otherwise stay idle forever.
        sys.exit()
    os.waitpid(child, 0)

with journal.open(":memory:") as j:
    j.append_across((f"order-{number}", "placed", number) for number in range(64))
    j.recover(0, intents=lambda e: [journal.Intent(("send", e.data), lambda: send(e.data))], concurrency=32)
"""


@needs_fork
@pytest.mark.slow
def test_child_that_returns_from_an_effect_does_not_run_other_effects():
    command = [sys.executable, "-c", FORKING_EFFECTS]
    output = subprocess.check_output(command, timeout=TIMEOUT_SECONDS)

    assert sorted(map(int, output.split())) == list(range(64))
