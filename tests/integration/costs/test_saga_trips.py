"""The round trips and commits of a saga with three steps on PostgreSQL."""

import contextlib
from datetime import timedelta

import pytest

import journal
from journal import Saga, Step, Undo
from journal.sagas.decisions import SagaEvent
from tests.support.threads import wait_until
from tests.support.timed_work import NEVER_SECONDS

BURST = 20
CURSOR_TRIPS = 15
"""At most, to create the consumer's cursor, and to take, save and release it."""


def new_saga(run):
    return Saga("order", int, [Step(name, run, undo=Undo(print)) for name in ("reserve", "charge", "book")])


def test_run_takes_five_commits_and_no_read(postgres_url, counts):
    saga = new_saga(lambda state: len(state.results))
    with journal.open(postgres_url, create=True, state=saga.reducer) as j:
        saga.run(j, "first", 0)
        counts.clear()

        state = saga.run(j, "second", 0)

        assert (counts["trips"], counts["commits"]) == (5, 5)
        assert state.results == {"reserve": 0, "charge": 1, "book": 2}
        assert state == saga.get(j, "second")


def test_declined_run_handles_each_event_once_and_stops_at_the_last(postgres_url, counts):
    def decline(_):
        raise PermissionError

    steps = [Step("reserve", str, undo=Undo(print)), Step("charge", decline, undo=None)]
    saga = Saga("order", int, steps, permanent=PermissionError)
    with journal.open(postgres_url, create=True, state=saga.reducer) as j:
        saga.run(j, "first", 0)
        counts.clear()

        assert saga.run(j, "second", 0).status == "undone"

        assert counts["trips"] <= 19


@pytest.mark.parametrize("is_elsewhere", [False, True], ids=["one handle", "two handles"])
def test_run_takes_at_most_nine_round_trips_beside_a_worker_and_a_timer(
    postgres_url, counts, monkeypatch, is_elsewhere
):
    monkeypatch.setattr("journal.sagas.callers._CHECK_SECONDS", NEVER_SECONDS)
    saga = new_saga(lambda _: None)
    with contextlib.ExitStack() as stack:
        j = stack.enter_context(journal.open(postgres_url, create=True, state=saga.reducer))
        other = stack.enter_context(journal.open(postgres_url, state=saga.reducer)) if is_elsewhere else j
        j.schedule("order/later", SagaEvent("cancelled"), op_id="reminder", after=timedelta(days=1))
        stack.enter_context(saga.consumer(other))
        j.wait_for_cursor(saga.name, j.head(), timeout=60)
        saga.run(j, "first", 0)
        counts.clear()

        for number in range(BURST):
            assert saga.run(j, str(number), 0).status == "done"
        j.wait_for_cursor(saga.name, j.head(), timeout=60)

        assert counts["trips"] <= 9 * BURST + CURSOR_TRIPS


@pytest.mark.parametrize("concurrency", [1, 16])
def test_burst_takes_no_more_for_each_saga(postgres_url, counts, concurrency):
    ended = []
    saga = new_saga(lambda _: None)

    def intents(event):
        if event.data.kind == "done":
            ended.append(event.stream)
        return saga.intents(j)(event)

    with journal.open(postgres_url, create=True, state=saga.reducer) as j:
        counts.clear()
        for number in range(BURST):
            saga.start(j, str(number), 0)
        with j.consumer(saga.name, intents=intents, concurrency=concurrency):
            wait_until(lambda: len(ended) == BURST)

        assert counts["trips"] <= 8 * BURST + CURSOR_TRIPS
        assert counts["commits"] <= 5 * BURST + CURSOR_TRIPS
