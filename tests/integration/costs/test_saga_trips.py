"""The round trips and commits of a saga with three steps on PostgreSQL."""

import pytest

import journal
from journal import Saga, Step, Undo
from tests.support.threads import wait_until

BURST = 20
CURSOR_TRIPS = 15
"""At most, to create the consumer's cursor, and to take, save and release it."""


def new_saga(run):
    return Saga("order", int, [Step(name, run, undo=Undo(print)) for name in ("reserve", "charge", "book")])


def test_run_takes_ten_round_trips_of_which_six_are_commits(postgres_url, counts):
    saga = new_saga(lambda state: len(state.results))
    with journal.open(postgres_url, create=True, state=saga.reducer) as j:
        saga.run(j, "first", 0)
        counts.clear()

        state = saga.run(j, "second", 0)

        assert counts["trips"] <= 10
        assert counts["commits"] <= 6
        assert state.results == {"reserve": 0, "charge": 1, "book": 2}
        assert state == saga.get(j, "second")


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

        assert counts["trips"] <= 10 * BURST + CURSOR_TRIPS
        assert counts["commits"] <= 6 * BURST + CURSOR_TRIPS
