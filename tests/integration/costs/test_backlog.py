"""Round trips and memory of a consumer that drains a backlog on PostgreSQL, and what reading ahead must not hide."""

import asyncio
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal
from journal._base.storage import PAGE_BYTES_MAX
from tests.support.stubs import RecordingLogger
from tests.support.threads import TIMEOUT_SECONDS, wait_until

EVENTS = 160


@pytest.fixture
def j(postgres_url: str) -> Iterator[Journal]:
    with journal.open(postgres_url, create=True, logger=RecordingLogger()) as opened:
        yield opened


def one_effect(send: Callable[[Committed], object]) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("send"), lambda: send(event), idempotent="forever")]


def consumer(j: Journal, intents: Callable[[Committed], list[Intent]]) -> AbstractContextManager[object]:
    return j.consumer("mail", intents=intents, start="beginning", concurrency=32, retry=journal.Retry(initial=3600))


def leave_waiting(
    j: Journal, streams: list[str], sizes: Sequence[int] = (), intents_with: Any = one_effect
) -> list[Any]:
    """Append an event to each stream in the list, and let the first of each stream fail."""

    def send(event: Committed) -> None:
        if event.stream in streams:
            raise journal.NotPerformed("refused")

    events = []
    for number, stream in enumerate(streams):
        events.append((stream, str(number), "x" * sizes[number] if sizes else ""))
        if stream not in streams[:number]:  # These answers keep the circuit breaker closed.
            events.append((f"healthy-{number}", "only", ""))
    stored = j.append_across([*events, ("healthy", "last", "")])
    healthy = [event for event in stored if event.stream not in streams]
    with consumer(j, intents_with(send)):
        for event in healthy:
            j.wait_for_cursor("mail", event.position, only=True, timeout=TIMEOUT_SECONDS)
    return [event for event in stored if event.stream in streams]


def drain(j: Journal, count: int, send: Callable[[Committed], object], intents_with: Any = one_effect) -> None:
    """Run the consumer until it has sent some events. `wait_for_cursor` would add round trips of its own."""
    sent = threading.Semaphore(0)

    with consumer(j, intents_with(lambda event: send(event) or sent.release())):
        for _ in range(count):
            assert sent.acquire(timeout=TIMEOUT_SECONDS)


@pytest.mark.parametrize("stream_count", [EVENTS, 20], ids=["events that have failed", "events behind those"])
def test_waiting_events_share_their_round_trips(j: Journal, counts: Counter[str], stream_count: int) -> None:
    events = leave_waiting(j, [f"shop-{number % stream_count}" for number in range(EVENTS)])
    sent: list[int] = []
    counts.clear()

    drain(j, len(events), lambda event: sent.append(event.position))

    assert sorted(sent) == [event.position for event in events]
    assert counts["trips"] <= 2 * EVENTS


def test_events_that_failed_at_their_second_effect_share_their_round_trips(j: Journal, counts: Counter[str]) -> None:
    def intents_with(send: Callable[[Committed], object]) -> Callable[[Committed], list[Intent]]:
        return lambda event: [
            Intent(event.effect_key("charge"), str, idempotent="forever"),
            Intent(event.effect_key("send"), lambda: send(event), idempotent="forever"),
        ]

    leave_waiting(j, [f"shop-{number}" for number in range(EVENTS)], intents_with=intents_with)
    counts.clear()

    drain(j, EVENTS, lambda _: None, intents_with)

    assert counts["trips"] <= 3 * EVENTS  # Usually below 2, but it depends on how many workers share each read.


def test_waiting_events_share_their_round_trips_with_asyncio(
    j: Journal, postgres_url: str, counts: Counter[str]
) -> None:
    leave_waiting(j, [f"shop-{number % 20}" for number in range(EVENTS)])

    async def drain_in_tasks() -> None:
        sent = asyncio.Semaphore(0)

        async def send() -> None:
            sent.release()

        async def intents(event: Committed) -> list[Intent]:
            return [Intent(event.effect_key("send"), send, idempotent="forever")]

        async with await journal.open_async(postgres_url, logger=RecordingLogger()) as other:
            counts.clear()
            async with other.consumer("mail", intents=intents, concurrency=32), asyncio.timeout(TIMEOUT_SECONDS):
                for _ in range(EVENTS):
                    await sent.acquire()

    asyncio.run(drain_in_tasks())

    assert counts["trips"] <= 2 * EVENTS


def test_bytes_that_are_read_ahead_are_bounded_if_large_events_follow_small_ones(
    j: Journal, counts: Counter[str]
) -> None:
    size = PAGE_BYTES_MAX // 8
    events = leave_waiting(j, ["shop"] * 22, sizes=[1, 1] + [size] * 20)
    received: list[int] = []

    drain(j, len(events), lambda _: received.append(counts["received_bytes"]))

    assert 2 * size < received[1] - received[0] < 2 * PAGE_BYTES_MAX + size  # A page that ends early is read again.
    assert received[-1] - received[0] < 2 * 20 * size


@pytest.mark.parametrize("release", ["dismiss", "move"])
def test_intents_does_not_get_an_event_whose_stream_was_reset_after_it_was_read_ahead(j: Journal, release: str) -> None:
    events = leave_waiting(j, ["shop"] * 5)
    last = j.append("other", "", op_id="last")
    seen: list[str] = []

    def reset() -> None:
        j.wait_for_cursor("mail", events[1].position, timeout=TIMEOUT_SECONDS)  # The reset needs that save.
        if release == "dismiss":
            j.admin.dismiss_stream("mail", "shop", actor="ann", reason="gone", force=True)
        else:
            j.save_cursor("mail", events[-1].position)
        j.store.reset("shop")

    def intents(event: Committed) -> list[Intent]:
        if event.stream == "shop":
            seen.append(event.op_id)
        return [Intent(event.effect_key("send"), reset if event.op_id == "2" else str, idempotent="forever")]

    with j.consumer("mail", intents=intents, concurrency=32):
        j.wait_for_cursor("mail", last.position, timeout=TIMEOUT_SECONDS)

    assert seen == ["0", "1", "2"]


def test_event_that_was_read_ahead_waits_for_the_confirmation_of_a_restore(j: Journal) -> None:
    leave_waiting(j, ["shop"] * 5)
    sent: list[str] = []

    def send(event: Committed) -> None:
        sent.append(event.op_id)
        if event.op_id == "2":
            j._store.mark_restored()

    def intents(event: Committed) -> list[Intent]:
        guarantee = "forever" if event.op_id == "0" else False
        return [Intent(event.effect_key("send"), lambda: send(event), idempotent=guarantee)]

    with j.consumer("mail", intents=intents, concurrency=32):
        wait_until(lambda: j.admin.consumers()[0].reason == "restored")

    assert sent == ["0", "1", "2"]
