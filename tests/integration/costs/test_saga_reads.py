"""Round trips of looking at sagas on PostgreSQL."""

import journal
from journal import Saga, Step, Wait

SAGAS = 5


def test_state_of_a_saga_takes_two_round_trips(postgres_url, counts):
    steps = [Step(name, lambda saga: saga.step, undo=None) for name in ("reserve", "charge")]
    saga = Saga("order", dict, [*steps, Wait("review", timeout=None)])
    with journal.open(postgres_url, create=True, state=saga.reducer) as j:
        states = [saga.run(j, str(number), {}) for number in range(SAGAS)]
        counts.clear()

        assert saga.get(j, "0").results == {"reserve": "reserve", "charge": "charge"}
        assert counts.pop("trips") <= 2
        assert saga.unfinished(j) == states
        assert counts["trips"] <= 2 + 2 * SAGAS
