"""With `concurrency`, the events of a stream stay in order, and reading stays close to the running events."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from journal import AsyncJournal, Committed, Intent, Journal, NotPerformed, Settled
from journal._base.storage import PAGE_RECORDS
from tests.support.stubs import Boom, LogLine, RecordingLogger, raising
from tests.support.threads import wait_until
from tests.support.virtual_time import run_in_virtual_time


class Bank:
    """Sends one request for each event, such as "ann charge". `during` has functions to call inside some of them."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.sent: list[str] = []
        self.during: dict[str, Callable[[], object]] = {}
        self.seconds = 0.0

    def append(self, *names: str, stream: str | None = None) -> list[int]:
        return [self.j.append(stream or name[:3], {"customer": name[:3]}, op_id=name).position for name in names]

    def send(self, name: str) -> None:
        self.during.pop(name, lambda: None)()
        self.sent.append(name)

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.op_id, partial(self.send, event.op_id), idempotent=False)]

    def generate(self, event: Committed) -> Iterator[Intent]:
        yield from self.intents(event)

    def hold(self, name: str, *, until: str) -> None:
        self.during[name] = partial(wait_until, lambda: until in self.sent)

    def recover(self, **options: Any) -> Settled:
        defaults: dict[str, Any] = {"intents": self.intents, "concurrency": 2}
        return self.j.recover("bank", **defaults | options)

    def stop_the_clock(self) -> None:
        self.j._ctx.monotonic = lambda: self.seconds


@pytest.fixture
def bank(j: Journal) -> Bank:
    return Bank(j)


@pytest.mark.parametrize("intents", ["intents", "generate"])
def test_refund_waits_for_its_charge_without_taking_a_worker(bank: Bank, intents: str) -> None:
    *_, last = bank.append("ann charge", "ann refund", "ann fee", "bob charge", "bob refund")
    bank.hold("ann charge", until="bob refund")

    assert bank.recover(intents=getattr(bank, intents)) == last
    assert bank.sent == ["bob charge", "bob refund", "ann charge", "ann refund", "ann fee"]


@pytest.mark.parametrize("method", ["recover", "consumer"])
def test_function_chooses_the_events_that_stay_in_order(bank: Bank, method: str) -> None:
    *_, last = bank.append("ann charge", "ann refund", "bob charge", stream="payments")
    bank.hold("ann charge", until="bob charge")
    options: dict[str, Any] = {"intents": bank.intents, "start": "beginning", "concurrency": 2}
    options["ordered_by"] = lambda event: event.data["customer"]

    if method == "recover":
        bank.j.recover("bank", **options)
    else:
        with bank.j.consumer("bank", **options):
            bank.j.wait_for_cursor("bank", last)

    assert bank.sent == ["bob charge", "ann charge", "ann refund"]


def test_events_whose_function_returns_none_stay_in_order(bank: Bank) -> None:
    bank.append("ann charge", "bob charge", "cat charge")
    bank.hold("ann charge", until="cat charge")

    bank.recover(ordered_by=lambda event: {"cat": 1}.get(event.stream))

    assert bank.sent == ["cat charge", "ann charge", "bob charge"]


def test_events_overtake_each_other_without_an_order(bank: Bank) -> None:
    bank.append("ann charge", "ann refund")
    bank.hold("ann charge", until="ann refund")

    bank.recover(ordered_by=None)

    assert bank.sent == ["ann refund", "ann charge"]


def test_earlier_waiting_events_finish_after_a_failure_and_its_stream_stops(bank: Bank) -> None:
    _, refund, _, _ = bank.append("ann charge", "ann refund", "bob charge", "bob refund")
    bank.during["bob charge"] = raising(NotPerformed("down"))
    other = Journal(bank.j._handle)  # `j` may be an adapter of the async API.
    bank.during["ann charge"] = partial(wait_until, lambda: list(other.effects(phase="failed")))

    settled = bank.recover(concurrency=4)

    assert (settled, bank.sent) == (refund, ["ann charge", "ann refund"])
    assert settled.stopped is not None
    assert settled.stopped.op_id == "bob charge"


def test_timeout_starts_no_waiting_event(bank: Bank) -> None:
    charge, _, _ = bank.append("ann charge", "ann refund", "bob charge")
    bank.stop_the_clock()

    def outlast_the_timeout() -> None:
        wait_until(lambda: bank.sent)
        bank.seconds += 61

    bank.during["ann charge"] = outlast_the_timeout

    settled = bank.recover(timeout=60)

    assert (settled, bank.sent) == (charge, ["bob charge", "ann charge"])
    assert settled.stopped is not None
    assert (settled.stopped.op_id, settled.stopped.reason) == ("ann refund", "timeout")


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("result, error", [(raising(Boom()), Boom), (list, TypeError), (object, TypeError)])
def test_unusable_order_names_its_event_and_keeps_the_cursor_before_it(
    bank: Bank, concurrency: int, result: Callable[[], object], error: type[Exception]
) -> None:
    _, refund, _, _ = bank.append("ann charge", "ann refund", "bob charge", "cat charge")

    with pytest.raises(error, match="order of event 'bob charge' in stream 'bob'"):
        bank.recover(concurrency=concurrency, ordered_by=lambda event: result() if event.stream == "bob" else "all")

    assert (bank.j.cursor("bank"), bank.sent) == (refund, ["ann charge", "ann refund"])
    assert bank.recover().ran == 2


def test_no_event_overtakes_one_whose_order_is_unknown(bank: Bank) -> None:
    bank.append("bob charge", "bob refund")

    def intents(event: Committed) -> Iterator[Intent]:
        if event.op_id == "bob charge":
            time.sleep(0.05)  # Give the refund time to overtake the charge.
        yield from bank.intents(event)

    with pytest.raises(KeyError):
        bank.recover(intents=intents, ordered_by=lambda event: {"bob refund": "bob"}[event.op_id])

    assert bank.sent == []


@pytest.mark.parametrize("event_type", ["login", "refund"])
def test_event_whose_order_is_unknown_settles_only_after_the_earlier_ones(bank: Bank, event_type: str) -> None:
    charge, _, last = bank.append("ann charge", f"ann {event_type}", "bob charge")
    bank.hold("ann charge", until="bob charge")
    customers = {"ann charge": "ann", "bob charge": "bob"}

    def intents(event: Committed) -> list[Intent]:
        is_due_refund = event.op_id == "ann refund" and "ann charge" in bank.sent
        return bank.intents(event) if event.op_id in customers or is_due_refund else []

    with pytest.raises(KeyError) if event_type == "refund" else contextlib.nullcontext():
        bank.recover(intents=intents, ordered_by=lambda event: customers[event.op_id])

    assert bank.j.cursor("bank") == (charge if event_type == "refund" else last)


def test_interrupt_after_the_last_outcome_of_a_worker_is_raised(open_journal: Callable[..., Journal]) -> None:
    def interrupt(line: LogLine) -> None:
        if line.event == "effect_accepted":
            raise KeyboardInterrupt

    bank = Bank(open_journal(logger=RecordingLogger(interrupt)))
    bank.append("ann charge", "ann refund")

    with pytest.raises(KeyboardInterrupt):
        bank.recover()

    assert bank.sent == ["ann charge"]


@pytest.mark.parametrize("intents", ["intents", "generate"])
def test_event_whose_effects_have_run_needs_no_order(bank: Bank, intents: str) -> None:
    *_, last = bank.append("ann charge", "bob charge")
    bank.j.recover(0, intents=bank.intents, stream="bob")

    settled = bank.j.recover(0, intents=getattr(bank, intents), ordered_by=lambda event: {"ann": 1}[event.stream])

    assert (settled, settled.ran, settled.reused) == (last, 1, 1)


@pytest.mark.parametrize("form", [list, iter])
def test_event_without_effects_needs_no_order(bank: Bank, form: Callable[[list[Intent]], object]) -> None:
    (position,) = bank.append("ann login")

    assert bank.recover(intents=lambda _: form([]), ordered_by=raising(Boom())) == position


async def find_customer(_: Committed) -> str:
    return "ann"


@pytest.mark.invalid_input
@pytest.mark.parametrize("ordered_by", ["customer", False, lambda: 1, find_customer])
def test_invalid_order_raises_before_anything_runs(bank: Bank, ordered_by: object) -> None:
    bank.append("ann charge")

    with pytest.raises((TypeError, ValueError), match="ordered_by must"):
        bank.recover(ordered_by=ordered_by)

    assert (bank.sent, bank.j.admin.consumers()) == ([], [])


@pytest.mark.parametrize("concurrency", [1, 64])
def test_slow_intents_leave_time_for_effects_and_end_at_the_timeout(bank: Bank, concurrency: int) -> None:
    bank.j.append_all("ann", [(str(number), 1) for number in range(256)])
    bank.stop_the_clock()

    def intents(event: Committed) -> list[Intent]:
        bank.seconds += 0.01
        return bank.intents(event)

    settled = bank.recover(intents=intents, concurrency=concurrency, timeout=0.5)

    assert settled.ran == 49
    assert bank.seconds < 0.51


@pytest.mark.slow
def test_few_large_events_of_one_stream_are_read_ahead(bank: Bank) -> None:
    for number in range(30):
        bank.j.append("ann", "x" * 900_000, op_id=str(number))
    ahead: list[int] = []

    def customer(event: Committed) -> str:
        ahead.append(event.sequence - len(bank.sent))
        return event.stream

    assert bank.recover(ordered_by=customer, concurrency=4).ran == 30
    assert max(ahead) <= 12


def test_large_waiting_event_does_not_block_the_rest_of_its_page(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window._KEPT_BYTES_PER_WORKER", 0)
    bank.append("ann charge", "ann refund", "bob charge")
    bank.hold("ann charge", until="bob charge")

    bank.recover()

    assert bank.sent == ["bob charge", "ann charge", "ann refund"]


@pytest.mark.slow
def test_slow_event_does_not_block_the_next_page(bank: Bank) -> None:
    bank.append("ann charge")
    bank.j.append_all("logins", [(str(number), 1) for number in range(PAGE_RECORDS)])
    bank.append("bob charge")
    bank.hold("ann charge", until="bob charge")

    bank.recover(intents=lambda event: [] if event.stream == "logins" else bank.intents(event))

    assert bank.sent == ["bob charge", "ann charge"]


def test_backlog_is_not_read_ahead_after_the_timeout() -> None:
    asked = []

    def customer(event: Committed) -> str:
        asked.append(event.position)
        return event.stream

    async def intents(event: Committed) -> list[Intent]:
        if event.stream == "ann":
            return [Intent(event.op_id, partial(asyncio.sleep, 10))]
        await asyncio.sleep(2)  # The timeout passes while Ann's first effect is running.
        return []

    async def main(j: AsyncJournal) -> Settled:
        for number, stream in enumerate(["ann", "bob", "ann", "ann", "ann"]):
            await j.append(stream, "charged", op_id=str(number))
        return await j.recover(0, intents=intents, ordered_by=customer, concurrency=2, timeout=1)

    assert (run_in_virtual_time(main).ran, asked) == (1, [1, 2, 3])  # The call stops at the third event.


def test_timeout_lets_a_later_event_finish_its_effects() -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key(str(seconds)), partial(asyncio.sleep, seconds)) for seconds in event.data]

    async def main(j: AsyncJournal) -> Settled:
        await j.append_all("ann", [("charge", [2]), ("refund", [1])])
        await j.append("bob", [3, 1], op_id="charge")  # Its second effect starts after the stop at Ann's refund.
        return await j.recover(0, intents=intents, concurrency=2, timeout=1)

    settled = run_in_virtual_time(main)

    assert settled.stopped is not None
    assert (settled.stopped.op_id, settled.stopped.reason, settled.ran) == ("refund", "timeout", 3)


@pytest.mark.parametrize("op_id", ["login", "unordered"])
def test_event_that_ends_before_an_earlier_one_is_asked_for_its_intents_once(op_id: str) -> None:
    asked = []

    def intents(event: Committed) -> list[Intent]:
        asked.append(event.op_id)
        return [] if event.op_id == "login" else [Intent(event.op_id, partial(asyncio.sleep, 1))]

    async def main(j: AsyncJournal) -> None:
        await j.append_all("shop", [("charge", 1), (op_id, 1)])
        customers = {"charge": "ann", "login": "bob"}
        with pytest.raises(KeyError) if op_id == "unordered" else contextlib.nullcontext():
            await j.recover(0, intents=intents, ordered_by=lambda event: customers[event.op_id], concurrency=2)

    run_in_virtual_time(main)

    assert asked == ["charge", op_id]
