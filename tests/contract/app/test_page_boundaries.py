"""Neither an app nor `Admin` loses an item between two of its pages or batches."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from journal import App, Committed, Intent, Transaction
from journal.admin import Admin
from journal.errors import EffectUnresolvedError, InvalidCompactionError
from journal.testing import ManualClock
from tests.support.apps import DAY
from tests.support.mailer import BY
from tests.support.restores import Placed, Shop
from tests.support.small_pages import NAMES, PAGE_SIZE
from tests.support.stubs import Stub

pytestmark = pytest.mark.usefixtures("small_pages")

OpenApp = Callable[..., App]

ORDERS = [(name, name) for name in NAMES]


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def open_app(path: Path, clock: ManualClock) -> Iterator[OpenApp]:
    """Return a function that closes the previous app and returns a new one on the same journal."""
    with contextlib.ExitStack() as stack:

        def open_next(**options: Any) -> App:
            stack.close()
            return stack.enter_context(contextlib.closing(App(path, clock=clock, **options)))

        yield open_next


def ids(app: App, **filters: Any) -> list[str]:
    return sorted(job.id for job in app.jobs(**filters))


def ship(order: str) -> str:
    return order


@pytest.mark.parametrize("ordered_by", [None, ship])
def test_every_job_is_listed_started_and_woken(open_app: OpenApp, clock: ManualClock, ordered_by: Any) -> None:
    app = open_app()

    @app.handler(ordered_by=ordered_by)
    def remind(_: str) -> None:
        app.sleep("delay", DAY)

    async def ids_async() -> list[str]:
        return sorted([job.id async for job in app.jobs_async()])

    remind.submit_all(ORDERS)
    assert asyncio.run(ids_async()) == NAMES
    assert [job.id for job in Admin(app.journal).jobs().jobs] == NAMES[::-1]

    app.recover()
    clock.advance(DAY)
    app.recover()

    assert ids(app, status="completed") == NAMES


def test_cursor_stays_before_the_waiting_job_of_every_handler(app: App) -> None:
    def approve() -> None:
        app.wait_for("answer")

    handlers = [app.handler(name=name)(approve) for name in NAMES]
    jobs = [handler.submit(id=handler.name) for handler in reversed(handlers)]
    for job in jobs:
        assert app.recover().cursor == job.info().event_position - 1
        job.deliver("answer")


def test_every_event_gets_its_reaction(open_app: OpenApp) -> None:
    app = open_app(events=Placed)
    seen = []

    @app.reaction(Placed, name="confirm", start="beginning")
    def confirm(event: Committed) -> None:
        seen.append(event.op_id)

    app.journal.append_all("orders", [(name, Placed()) for name in NAMES])
    app.recover()

    assert sorted(seen) == NAMES


def test_wait_of_every_handler_times_out(open_app: OpenApp, clock: ManualClock) -> None:
    app = open_app()

    def approve() -> None:
        app.wait_for("answer", timeout=DAY, default=None)

    handlers = [app.handler(name=name)(approve) for name in NAMES]
    for handler in handlers:
        handler.submit(id=handler.name)
    app.recover()
    clock.advance(2 * DAY)

    app.recover()

    assert ids(app, status="completed") == NAMES


def test_parent_waits_for_every_child(app: App) -> None:
    @app.handler
    def approve(_: str) -> Any:
        return app.wait_for("answer")

    @app.handler
    def collect() -> list[str]:
        children = [approve.submit(name, id=name) for name in NAMES]
        return [child.result() for child in app.wait_all("answers", children)]

    parent = collect.submit(id="parent")
    app.recover()
    assert ids(app, parent=parent) == NAMES
    for name in NAMES:
        approve.job(name).deliver("answer", name)
    app.recover()

    assert parent.info().result == NAMES


def test_cancellation_reaches_every_child(app: App) -> None:
    child = app.handler(ship)

    @app.handler
    def plan() -> None:
        for name in NAMES:
            child.submit(name, id=name, delay=DAY)

    parent = plan.submit(id="parent")
    app.recover()
    parent.cancel(children=True)

    assert ids(app, status="cancelled") == NAMES


def test_every_published_value_is_followed(app: App) -> None:
    @app.handler
    def spell() -> None:
        for name in NAMES:
            app.publish("letters", name)

    job = spell.submit(id="job")
    app.recover()

    assert list(job.follow("letters")) == NAMES


@pytest.mark.parametrize("schedules, minutes", [(len(NAMES), 1), (1, len(NAMES))])
def test_every_tick_of_every_schedule_runs(open_app: OpenApp, clock: ManualClock, schedules: int, minutes: int) -> None:
    app = open_app()

    def report(_: datetime) -> None:
        pass

    for name in NAMES[:schedules]:
        app.schedule("* * * * *", name=name, missed="all")(report)
    app.recover()
    clock.advance(60 * minutes)
    app.recover()

    assert len(ids(app, status="completed")) == len(NAMES)


def test_every_paused_effect_is_resumed_and_audited(open_app: OpenApp, clock: ManualClock) -> None:
    app = open_app()
    send = app.effect(ship)
    send.audit(lambda since, until: [])

    @app.handler
    def fulfil(order: str) -> None:
        send(order)

    admin = Admin(app.journal)
    app.recover()
    admin.pause("effect", "ship", **BY)
    fulfil.submit_all(ORDERS)
    app.recover()
    assert ids(app, status="completed") == []
    admin.resume("effect", "ship", **BY)
    app.recover()
    clock.advance(DAY)

    assert ids(app, status="completed") == NAMES
    assert len(list(app.audit(timedelta(days=2)))) == len(NAMES)


@pytest.mark.lmdb
def test_every_refusal_is_listed(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.op_id, Stub(PermissionError()), idempotent="forever", permanent=PermissionError)]

    app.journal.append_all("orders", ORDERS)
    app.journal.recover("mailer", intents=intents, start="beginning")
    monkeypatch.setattr("journal._store.PAGE_BYTES_MAX", 1)

    assert sorted(str(each.record.key) for each in Admin(app.journal).attention(failed=True)) == NAMES


@pytest.mark.lmdb
def test_every_job_is_listed_although_each_row_fills_a_page(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    app.handler(labels=lambda _: {"shop": "north"})(ship).submit_all(ORDERS)
    app.recover()
    monkeypatch.setattr("journal._store.PAGE_BYTES_MAX", 1)
    admin = Admin(app.journal)

    assert [job.id for job in admin.jobs().jobs] == NAMES[::-1]
    assert [job.id for job in admin.jobs(labels={"shop": "north"}).jobs] == NAMES[::-1]


def test_every_undecodable_job_is_reported_and_runs_after_a_fix(open_app: OpenApp) -> None:
    open_app().handler(ship).submit_all(ORDERS)
    broken = open_app()

    @broken.handler(name="ship")
    def ship_number(_: int) -> None:
        pass

    assert len([each for each in broken.check() if each.table == "jobs"]) == len(NAMES)
    broken.recover()
    fixed = open_app()
    fixed.handler(ship)
    fixed.recover()

    assert ids(fixed, status="completed") == NAMES


@pytest.mark.parametrize("new_rate", [None, (100, DAY)])
def test_every_waiting_job_runs_after_its_limit_is_lifted(
    open_app: OpenApp, new_rate: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.app._engine.limits.limits._EXTRA_WAITERS", 0)

    def deploy(rate: Any) -> App:
        app = open_app()
        send = app.effect(limit=app.limit("carrier", rate=rate) if rate else None)(ship)

        @app.handler
        def fulfil(order: str) -> None:
            send(order)

        fulfil.submit_all(ORDERS)
        app.recover()
        return app

    assert len(ids(deploy((1, DAY)), status="completed")) == 1
    assert ids(deploy(new_rate), status="completed") == NAMES


def test_every_limit_is_reported_and_can_be_raised(open_app: OpenApp) -> None:
    def deploy(per_day: int) -> App:
        app = open_app()
        effects = {name: app.effect(name=name, limit=app.limit(name, rate=(per_day, DAY)))(ship) for name in NAMES}

        @app.handler
        def fulfil(carrier: str) -> None:
            effects[carrier]("first parcel")
            effects[carrier]("second parcel")

        fulfil.submit_all(ORDERS)
        app.recover()
        return app

    limits = Admin(deploy(1).journal).status().limits
    assert [limit.name for limit in limits if limit.waiting] == NAMES
    assert ids(deploy(2), status="completed") == NAMES


def test_every_waiting_job_protects_its_events_from_compaction(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._core.stored_jobs.reading.KEYS_PER_READ", 1)

    def take(tx: Transaction, seat: str) -> None:
        tx.append(seat, 1)

    @app.handler
    def reserve(seat: str) -> None:
        app.journal.execute(take, seat)
        app.sleep("hold", DAY)

    reserve.submit_all(ORDERS)
    app.recover()

    for name in NAMES:
        (event,) = app.journal.read(name)
        with pytest.raises(InvalidCompactionError, match=f"job '{name}'"):
            app.journal.compact(name, event.position)


def test_every_old_job_expires_and_its_id_is_remembered(
    open_app: OpenApp, clock: ManualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._core.tombstones._RECORD_BYTES_MAX", 1)
    app = open_app(retention=DAY)
    handler = app.handler(ship)
    handler.submit_all(ORDERS)
    app.recover()
    clock.advance(2 * DAY)

    app.recover()
    handler.submit_all(ORDERS)

    assert ids(app) == []


def test_timeline_searches_every_stream(app: App) -> None:
    positions = [app.journal.append(name, 1, op_id="order").position for name in NAMES]

    assert [entry.position for entry in Admin(app.journal).timeline("order")] == positions


def test_every_event_of_a_stream_is_erased(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._core.log.reading.envelopes.__defaults__", (PAGE_SIZE,))
    app.journal.append_all("ann", ORDERS)

    assert Admin(app.journal).erase_stream("ann", **BY) == len(NAMES)


@pytest.mark.lmdb
def test_reader_is_behind_if_an_event_follows_pages_of_jobs(app: App) -> None:
    app.journal.save_cursor("reader", 0)
    app.handler(ship).submit_all(ORDERS[: 2 * PAGE_SIZE])
    event = app.journal.append("orders", 1, op_id="unread")

    with pytest.raises(TimeoutError):
        app.journal.wait_for_cursor("reader", event.position, timeout=0)


def test_held_job_waits_for_every_logged_call(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal.app._engine.model.job_holds._HeldCall.holders.__defaults__", (PAGE_SIZE,))
    with contextlib.ExitStack() as stack:
        shop = Shop(tmp_path, stack, [tmp_path / "restored"])
        send = shop.app.effect(ship)
        refund = shop.app.effect(name="refund")(ship)
        in_stock = list(NAMES)

        @shop.app.handler
        def fulfil() -> None:
            if not in_stock:
                refund("all")
            while in_stock:
                send(in_stock.pop())

        fulfil.submit(id="order")
        shop.lose(shop.app.recover)
        shop.j.confirm_restored(logs=shop.logs)
        shop.app.recover()

        hold = Admin(shop.j).job("fulfil", "order").hold
        assert hold is not None
        assert len(hold.logged_calls) == len(NAMES)


@pytest.mark.lmdb
@pytest.mark.parametrize("earlier_records", range(PAGE_SIZE + 1))
def test_cursor_stays_before_a_job_that_changes_during_the_search(
    app: App, earlier_records: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    @app.handler
    def approve() -> None:
        app.wait_for("answer")

    def miss_the_changing_job(*_: object) -> dict[str, int]:
        for name in NAMES[:earlier_records]:
            app.journal.append("orders", name, op_id=name)
        job.deliver("answer")
        return {}

    job = approve.submit(id="job")
    cursor = app.recover().cursor
    monkeypatch.setattr("journal._core.stored_jobs.reading.first_unfinished", miss_the_changing_job)

    assert app.recover().cursor == cursor


@pytest.mark.lmdb
def test_each_resumed_effect_wakes_its_job_while_others_stay_paused(app: App) -> None:
    effects = {name: app.effect(name=name)(ship) for name in NAMES}

    @app.handler
    def fulfil(carrier: str) -> None:
        effects[carrier]("parcel")

    admin = Admin(app.journal)
    app.recover()
    for name in NAMES:
        admin.pause("effect", name, **BY)
    fulfil.submit_all(ORDERS)
    app.recover()

    for name in reversed(NAMES):
        admin.resume("effect", name, **BY)
        app.recover()
        assert name in ids(app, status="completed")


def test_backlog_of_every_handler_is_reported(open_app: OpenApp, clock: ManualClock) -> None:
    app = open_app()

    def approve() -> None:
        app.wait_for("answer")

    handlers = [app.handler(name=name)(approve) for name in NAMES]
    older = [handler.submit(id="older") for handler in handlers]
    newer = [handler.submit(id="newer") for handler in handlers]
    app.recover()
    for job in newer:
        job.deliver("answer")
    clock.advance(DAY)
    for job in older:
        job.deliver("answer")

    assert [each.name for each in Admin(app.journal).status().handlers if each.backlog_seconds >= DAY] == NAMES


@pytest.mark.lmdb
def test_every_limit_is_corrected_after_the_clock_moves_back(open_app: OpenApp, clock: ManualClock) -> None:
    app = open_app()
    effects = {name: app.effect(name=name, limit=app.limit(name, rate=(1, DAY)))(ship) for name in NAMES}

    @app.handler
    def fulfil(carrier: str) -> None:
        effects[carrier]("first parcel")
        effects[carrier]("second parcel")

    fulfil.submit_all(ORDERS)
    app.recover()
    clock.advance(-10 * DAY)
    app.recover()
    clock.advance(2 * DAY)
    app.recover()

    assert ids(app, status="completed") == NAMES


@pytest.mark.lmdb
def test_every_open_direct_call_is_looked_up(open_app: OpenApp) -> None:
    app = open_app(concurrency=PAGE_SIZE)
    lookup = Stub("found")

    @app.effect(once_per=lambda order: order, grace=0)
    def charge(order: str) -> str:
        raise TimeoutError(order)

    @charge.reconcile
    def find() -> Any:
        return lookup()

    for name in NAMES:
        with pytest.raises(EffectUnresolvedError):
            charge(name)
    app.recover()

    assert lookup.count == len(NAMES)


@pytest.mark.lmdb
@pytest.mark.parametrize("days", [1, 20])  # The search backward from the present finds the tick, or jumps past it.
def test_latest_tick_follows_a_page_of_missed_ones(
    open_app: OpenApp, clock: ManualClock, days: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.app._engine.queue.schedules._LOOKBACK_TICKS_MAX", PAGE_SIZE)
    app = open_app()
    hours = []

    @app.schedule("0 1,2,3,12 1 1 *", missed="latest")
    def report(at: datetime) -> None:
        hours.append(at.hour)

    app.recover()
    clock.advance(days * DAY)
    app.recover()

    assert hours == [12]
