"""What a request costs PostgreSQL if another process consumes its event."""

import itertools
import math
from collections import Counter

import pytest

import journal
from tests.integration.costs.calls import receipt
from tests.support.threads import wait_until

REQUESTS = 15


@pytest.mark.parametrize("concurrency, stream", [(1, None), (16, None), (1, "orders")])
def test_announced_request_takes_few_round_trips_and_does_not_speed_up_the_polls(
    postgres_url: str, counts: Counter[str], concurrency: int, stream: str | None
) -> None:
    op_ids = map(str, itertools.count())
    with (
        journal.open(postgres_url, create=True) as web,
        journal.open(postgres_url) as worker,
        worker.consumer("mail", intents=receipt, concurrency=concurrency, stream=stream),
    ):
        watcher = worker._handle.watcher

        def is_idle_after(position: int) -> bool:
            return any(watch.cursor and watch.cursor.cursor >= position for watch in watcher._watches.copy())

        def place_order() -> int:
            position = web.append("orders", "placed", op_id=next(op_ids)).position
            wait_until(lambda: is_idle_after(position))
            return position

        def polls_at_idle_rate() -> bool:
            return max(watcher._found_at, watcher._unannounced_at) == -math.inf

        wait_until(lambda: place_order() and watcher._announced and polls_at_idle_rate())
        counts.clear()
        for _ in range(REQUESTS):
            place_order()

        assert counts["trips"] <= 12 * REQUESTS
