"""In a rolling deployment, a consumer passes to a process that can read its next event."""

import contextlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import msgspec
import pytest

import journal
from journal import Committed, Intent, Journal, Retry
from journal._engine.log.cursors import read_row
from journal._engine.timers import polling
from journal.errors import InvalidOperationError
from journal.testing import ManualClock
from journal.values.admin import CursorStatus
from tests.support.peer import Peer
from tests.support.peer_main import Cancelled, Ordered
from tests.support.stubs import Stub
from tests.support.threads import BlockingStub, wait_until

Open = Callable[..., Journal]
with_one_or_several_workers = pytest.mark.parametrize("concurrency", [1, 4])
NO_RETRY = Retry(initial=3600)


class Shipped(msgspec.Struct, tag=True):
    pass


OLD_EVENTS = Ordered | Cancelled
NEW_EVENTS = Ordered | Cancelled | Shipped


def mail(send: Callable[[str], object]) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("mail"), lambda: send(event.op_id), idempotent=False)]


def consumer(j: Journal, send: Callable[[str], object], **options: Any) -> contextlib.AbstractContextManager[Any]:
    return j.consumer("mail", **{"intents": mail(send), "start": "beginning", "retry": NO_RETRY, **options})


def status_of(j: Journal, name: str = "mail") -> CursorStatus:
    return next(each for each in j.admin.status().cursors if each.name == name)


@pytest.fixture
def releases(postgres_url: str) -> Iterator[Callable[..., Journal]]:
    """Return a function that opens another handle. On PostgreSQL, each handle acts as a process of its own."""
    with contextlib.ExitStack() as stack:
        yield lambda events, **options: stack.enter_context(
            journal.open(postgres_url, create=True, events=events, **options)
        )


@pytest.mark.slow
@with_one_or_several_workers
def test_new_release_serves_a_new_event_type_while_the_old_one_still_runs(
    open_journal: Open, start_peer: Callable[..., Peer], concurrency: int
) -> None:
    j = open_journal(events=NEW_EVENTS)
    old = start_peer("old_release", concurrency=concurrency)
    old.expect("ready")
    ordered = j.append("order-1", Ordered(), op_id="ordered")
    j.wait_for_cursor("mail", ordered.position)
    j.wait_for_cursor("orders", ordered.position)
    sent: list[str] = []
    applied = [ordered.position]

    with (
        consumer(j, sent.append, concurrency=concurrency),
        j.projection("orders", apply=lambda page: applied.append(page[-1].position), checkpoint=lambda: applied[-1]),
    ):
        shipped = j.append("order-1", Shipped(), op_id="shipped")
        j.wait_for_cursor("mail", shipped.position)
        j.wait_for_cursor("orders", shipped.position)

        assert not j.admin.status().needs_operator
    assert old.expect("sent")["op_id"] == "ordered"
    assert sent == ["shipped"]
    assert applied[-1] == shipped.position
    old.finish()


@pytest.mark.slow
@with_one_or_several_workers
def test_status_says_that_the_process_may_run_older_code(
    open_journal: Open, start_peer: Callable[..., Peer], concurrency: int
) -> None:
    j = open_journal(events=NEW_EVENTS)
    start_peer("old_release", concurrency=concurrency).expect("ready")

    j.append("order-1", Shipped(), op_id="shipped")

    wait_until(lambda: status_of(j, "mail").error and status_of(j, "orders").error)
    assert "may be running older code" in (status_of(j, "mail").advice or "")
    assert "may be running older code" in (status_of(j, "orders").advice or "")


@pytest.mark.postgres
@with_one_or_several_workers
@pytest.mark.slow
def test_two_old_processes_do_not_pass_the_cursor_back_and_forth(releases: Open, concurrency: int) -> None:
    owner_errors, standby_errors = Stub(None), Stub(None)
    owner, standby = releases(OLD_EVENTS, on_error=owner_errors), releases(OLD_EVENTS, on_error=standby_errors)
    new = releases(NEW_EVENTS)
    retry = Retry(initial=0.1, maximum=0.1, stuck_after=1)

    with consumer(owner, Stub("sent"), concurrency=concurrency, retry=retry):
        new.wait_for_cursor("mail", new.append("order-1", Ordered(), op_id="ordered").position)
        with consumer(standby, Stub(), concurrency=concurrency, retry=retry):
            new.append("order-1", Shipped(), op_id="shipped")
            wait_until(lambda: len(owner_errors.calls) >= 12)

    assert not standby_errors.calls


@pytest.mark.postgres
@pytest.mark.slow
def test_new_release_that_is_stuck_backs_off_although_an_old_one_takes_over(releases: Open) -> None:
    old_errors, new_errors = Stub(None), Stub(None)
    old, new = releases(OLD_EVENTS, on_error=old_errors), releases(NEW_EVENTS, on_error=new_errors)
    new.append("order-1", Shipped(), op_id="shipped")

    def faulty_intents(event: Committed) -> list[Intent]:
        raise ValueError("a bug in the new release")

    with consumer(new, Stub(), intents=faulty_intents, retry=Retry(initial=3600, maximum=3600, stuck_after=1)):
        wait_until(lambda: status_of(new).is_stuck)
        with consumer(old, Stub(), retry=Retry(initial=0.1, maximum=0.1)):
            wait_until(lambda: len(old_errors.calls) >= 12 or len(new_errors.calls) > 1)

            assert len(new_errors.calls) == 1


@pytest.mark.slow
@pytest.mark.postgres
@with_one_or_several_workers
def test_cursor_is_handed_over_if_an_effect_reads_a_later_event_of_a_new_type(releases: Open, concurrency: int) -> None:
    old, new = releases(OLD_EVENTS), releases(NEW_EVENTS)
    ordered = new.append("order-1", Ordered(), op_id="ordered")
    new.append("other", Shipped(), op_id="shipped")

    def summarize(j: Journal) -> Callable[[Committed], list[Intent]]:
        return lambda event: [
            Intent(event.effect_key("mail"), lambda: len(list(j.read("other"))), idempotent="forever")
        ]

    with consumer(old, Stub(), intents=summarize(old), stream="order-1", concurrency=concurrency):
        wait_until(lambda: status_of(new).error)
        with consumer(new, Stub(), intents=summarize(new), stream="order-1", concurrency=concurrency):
            new.wait_for_cursor("mail", ordered.position)


@pytest.mark.postgres
@with_one_or_several_workers
def test_error_about_an_event_that_the_owner_can_decode_is_an_ordinary_failure(
    releases: Open, concurrency: int
) -> None:
    j = releases(NEW_EVENTS)

    def intents(event: Committed) -> list[Intent]:
        raise InvalidOperationError("stream of another journal", "1", "unknown type", event.position)

    with consumer(j, Stub(), intents=intents, concurrency=concurrency):
        j.append("order-1", Ordered(), op_id="ordered")
        wait_until(lambda: status_of(j).error)

        assert "older code" not in (status_of(j).advice or "")


@pytest.mark.slow
@pytest.mark.postgres
def test_new_release_fires_a_timer_as_soon_as_an_old_one_has_failed_at_it(
    releases: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(polling, "_RETRY_SECONDS", 3600)
    old_clock, new_clock = ManualClock(), ManualClock()
    old, new = releases(OLD_EVENTS, clock=old_clock), releases(NEW_EVENTS, clock=new_clock)
    new.schedule("order-1", Shipped(), op_id="shipped", after=timedelta(seconds=1))
    new.schedule("order-2", Ordered(), op_id="ordered", after=timedelta(0))
    sent: list[str] = []

    with consumer(new, sent.append):
        wait_until(lambda: sent)  # The new release has polled the timers.
        old_clock.advance(timedelta(seconds=2))
        old.admin.fire_timers()
        assert new.timers()[0].state == "failing"
        new_clock.advance(timedelta(seconds=2))

        wait_until(lambda: "shipped" in sent)


@pytest.fixture
def busy_old_owner(releases: Open) -> Iterator[tuple[Journal, BlockingStub]]:
    """Leave an old process with a new event that it can't decode, and an effect that keeps it from handing over."""
    old, new = releases(OLD_EVENTS), releases(NEW_EVENTS)
    slow_send = BlockingStub()
    with consumer(old, slow_send, concurrency=4):
        new.append("order-1", Ordered(), op_id="ordered")
        slow_send.wait_until_entered()
        new.append("order-2", Shipped(), op_id="shipped")
        wait_until(lambda: status_of(new).error)
        yield new, slow_send


def has_asked(j: Journal) -> bool:
    row = read_row(j._handle.store, "mail")
    return row is not None and row.successor != 0


@pytest.mark.slow
@pytest.mark.postgres
def test_owner_finishes_its_running_effects_first(busy_old_owner: tuple[Journal, BlockingStub]) -> None:
    new, slow_send = busy_old_owner
    sent: list[str] = []

    with consumer(new, sent.append, concurrency=4):
        wait_until(lambda: has_asked(new))
        assert not sent
        slow_send.open()
        new.wait_for_cursor("mail", new.append("order-2", Cancelled(), op_id="cancelled").position)

    assert sent == ["shipped", "cancelled"]
    assert not new.unfinished()


@pytest.mark.slow
@pytest.mark.postgres
def test_owner_carries_on_if_the_standby_stops_before_the_handover(
    busy_old_owner: tuple[Journal, BlockingStub],
) -> None:
    new, slow_send = busy_old_owner
    with consumer(new, Stub(), concurrency=4):
        wait_until(lambda: has_asked(new))

    slow_send.open()
    later = new.append("order-3", Ordered(), op_id="later")

    wait_until(lambda: new.get_effect(later.effect_key("mail")))
