"""What a request costs PostgreSQL if another process consumes its event."""

import time
from collections import Counter

import pytest

import journal
from tests.integration.costs.calls import receipt
from tests.support.threads import wait_until

REQUESTS = 15
IDLE_TRIPS_PER_SECOND = 20
"""Ten polls, each of which takes a second round trip if the log has grown."""


@pytest.mark.parametrize("concurrency, stream", [(1, None), (16, None), (1, "orders")])
def test_ten_requests_a_second_take_at_most_17_round_trips_each(
    postgres_url: str, counts: Counter[str], concurrency: int, stream: str | None
) -> None:
    with (
        journal.open(postgres_url) as web,
        journal.open(postgres_url) as worker,
        worker.consumer("mail", intents=receipt, concurrency=concurrency, stream=stream),
    ):

        def place_order() -> int:
            event = web.append("orders", "placed", op_id=str(time.monotonic_ns()))
            time.sleep(0.1)
            return event.position

        wait_until(lambda: place_order() and worker._handle.watcher._announced)
        counts.clear()
        started = time.monotonic()
        for _ in range(REQUESTS):
            place_order()
        trips = counts["trips"]
        extra_seconds = time.monotonic() - started - REQUESTS * 0.1  # A slow machine has time for more idle polls.
        web.wait_for_cursor("mail", web.head())

    assert trips <= 17 * REQUESTS + IDLE_TRIPS_PER_SECOND * extra_seconds
