"""Until a restore is confirmed, time moves no job on, so that the lost requests can be repeated first."""

import asyncio
import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from journal import App
from journal.admin import Admin
from journal.app._engine.running.branches import CallReplay, OpenCall, Wait
from journal.cli.postgres import mark_restored
from journal.testing import ManualClock
from tests.support.cli import run
from tests.support.restores import Shop
from tests.support.service import BY, COMPLETED, add_handler, status
from tests.support.threads import wait_until

DAY = 86_400
POSTPONED = ("waiting", "restored")
TIMERS = ("sleep", "async-sleep", "branch", "delay", "child", "debounce", "tick", "timeout")
POSTPONED_JOBS = len(TIMERS) - 1  # The tick gets no job before the confirmation.


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    target = request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "restored"
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [target])


def start_timers(app: App, renew: Any) -> None:
    """Let each of the `TIMERS` call `renew` with its name within a day."""

    @app.handler
    def sleeping() -> None:
        app.sleep("period", DAY)
        renew("sleep")

    @app.handler
    async def sleeping_async() -> None:
        await app.sleep_async("period", DAY)
        await asyncio.to_thread(renew, "async-sleep")

    @app.handler
    async def branching() -> None:
        await asyncio.gather(app.sleep_async("short", 3_600), app.sleep_async("long", DAY))
        await asyncio.to_thread(renew, "branch")

    @app.handler
    def delayed(name: str) -> None:
        renew(name)

    @app.handler
    def parent() -> None:
        delayed.submit("child", id="child", delay=DAY)

    @app.handler(ordered_by=lambda name: name, debounce=DAY)
    def debounced(name: str) -> None:
        renew(name)

    @app.handler
    def waiting() -> None:
        app.wait_for("answer", timeout=DAY, default=None)
        renew("timeout")

    app.schedule(DAY, name="sweep")(lambda tick: renew("tick"))
    sleeping.submit(id="1")
    sleeping_async.submit(id="1")
    branching.submit(id="1")
    parent.submit(id="1")
    waiting.submit(id="1")
    delayed.submit("delay", id="1", delay=DAY)
    debounced.submit("debounce", id="1")
    app.recover()


def count_postponed(app: App) -> int:
    return sum((job.status, job.reason) == POSTPONED for job in app.jobs())


def restore_a_day_later(shop: Shop) -> None:
    shop.app.recover()
    shop.lose(lambda: shop.clock.advance(DAY))
    shop.app.recover()


def test_overdue_renewal_does_not_charge_a_customer_whose_cancellation_is_repeated(shop: Shop) -> None:
    app, active = shop.app, {"ann", "bob"}
    is_active = app.step(name="is_active")(lambda customer: customer in active)
    charge = app.effect(name="charge")(shop.send)

    def renew(timer: str) -> None:
        for customer in ("ann", "bob"):
            if is_active(customer):
                charge(f"{customer} {timer}")

    start_timers(app, renew)
    restore_a_day_later(shop)

    active.remove("ann")
    shop.j.confirm_restored(logs=shop.logs)
    app.recover()

    assert sorted(shop.sent) == sorted(f"bob {timer}" for timer in TIMERS)
    assert run("store", "verify", shop.location).exit_code == 0


def test_running_worker_continues_every_timer_after_the_confirmation(shop: Shop) -> None:
    start_timers(shop.app, shop.send)
    shop.lose(lambda: shop.clock.advance(DAY))

    with shop.app.worker():
        wait_until(lambda: count_postponed(shop.app) == POSTPONED_JOBS)
        assert shop.sent == []
        shop.j.confirm_restored(without_logs=True)
        wait_until(lambda: set(shop.sent) == set(TIMERS))


@pytest.mark.postgres
@pytest.mark.slow
def test_failover_under_a_running_worker_postpones_every_timer(postgres_url: str) -> None:
    clock, renewed = ManualClock(), set[str]()
    with contextlib.closing(App(postgres_url, clock=clock)) as app:
        start_timers(app, renewed.add)
        with app.worker():
            mark_restored(postgres_url)
            clock.advance(DAY)
            wait_until(lambda: count_postponed(app) == POSTPONED_JOBS)
            assert not renewed
            app.journal.confirm_restored(without_logs=True)
            wait_until(lambda: renewed == set(TIMERS))


def test_postponed_jobs_are_not_run_again_and_status_explains_them(shop: Shop) -> None:
    start_timers(shop.app, shop.send)
    restore_a_day_later(shop)
    head = shop.j.head()

    shop.clock.advance(3_600)
    shop.app.recover()

    assert (shop.j.head(), count_postponed(shop.app)) == (head, POSTPONED_JOBS)
    shop.app.close()
    assert "Sleeps, delays and schedules" in " ".join(run("status", shop.location).output.split())


def test_delayed_job_that_had_begun_and_passed_its_sleep_takes_a_repeated_message(shop: Shop) -> None:
    app = shop.app

    @app.handler
    def ask() -> Any:
        app.sleep("pause", 60)
        return app.wait_for("answer")

    job = ask.submit(id="7", delay=60)
    for _ in range(2):
        app.recover()
        shop.clock.advance(60)
    restore_a_day_later(shop)

    job.deliver("answer", "yes")
    app.recover()

    assert job.result(0) == "yes"


def test_branch_that_goes_on_does_not_end_the_sleep_beside_it(shop: Shop) -> None:
    app = shop.app

    async def listen() -> None:
        while True:
            await app.wait_for_async("note")

    @app.handler
    async def renew() -> None:
        listener = asyncio.create_task(listen())
        await app.sleep_async("period", DAY)
        shop.send()
        listener.cancel()

    job = renew.submit(id="7")
    restore_a_day_later(shop)

    for note in "ab":
        job.deliver("note", note, id=note)
        app.recover()

    assert (job.info().status, shop.sent) == ("waiting", [])


def test_sleep_beside_a_busy_branch_ends_after_the_confirmation(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    app, block, reasons = shop.app, CallReplay.block, set[str]()

    def note_wait(replay: CallReplay, call: OpenCall, wait: Wait) -> None:
        reasons.add(wait.reason)  # The status of a running job does not show the waits of its branches.
        block(replay, call, wait)

    monkeypatch.setattr(CallReplay, "block", note_wait)

    @app.step
    async def work() -> None:
        await asyncio.to_thread(wait_until, lambda: shop.sent)

    async def remind() -> None:
        await app.sleep_async("pause", 0)
        shop.send()

    @app.handler
    async def watch() -> None:
        await asyncio.gather(work(), remind())

    shop.lose()
    job = watch.submit(id="7")
    with app.worker():
        wait_until(lambda: "restored" in reasons)
        assert shop.sent == []
        shop.j.confirm_restored(without_logs=True)
        wait_until(lambda: status(job) == COMPLETED)


def test_handler_that_returns_drops_its_postponed_sleep(shop: Shop) -> None:
    app = shop.app

    @app.handler
    async def trial() -> None:
        timer = asyncio.ensure_future(app.sleep_async("period", DAY))
        message = asyncio.ensure_future(app.wait_for_async("cancel"))
        await asyncio.wait([timer, message], return_when=asyncio.FIRST_COMPLETED)

    job = trial.submit(id="7")
    restore_a_day_later(shop)
    assert job.info().status == "waiting"

    job.deliver("cancel", None)
    app.recover()

    assert status(job) == COMPLETED


def test_overdue_wait_takes_a_repeated_message_before_the_confirmation_but_not_a_late_one(shop: Shop) -> None:
    app = shop.app

    @app.handler
    def listen(method: str) -> None:
        if method == "wait_for":
            app.wait_for("cancel", timeout=DAY)
        else:
            getattr(app, method)("end", ["cancel"], timeout=DAY)

    methods = ("wait_for", "wait_any", "wait_all")
    repeated = [listen.submit(method, id=method) for method in methods]
    late = [listen.submit(method, id=f"late-{method}") for method in methods]
    app.recover()
    shop.clock.advance(2 * DAY)
    for job in late:
        job.deliver("cancel", None, id="1")
    shop.lose()
    app.recover()

    for job in repeated:
        job.deliver("cancel", None, id="1")
    app.recover()

    assert [status(job) for job in repeated + late] == 3 * [COMPLETED] + 3 * [POSTPONED]


def test_job_that_finishes_before_the_confirmation_answers_an_overdue_wait(shop: Shop) -> None:
    app = shop.app
    approval = app.handler(name="approve")(lambda: app.wait_for("answer")).submit(id="7")

    @app.handler
    def order() -> None:
        app.wait_all("approved", [approval], timeout=DAY)

    job = order.submit(id="7")
    restore_a_day_later(shop)
    assert status(job) == POSTPONED

    approval.deliver("answer", "yes")
    app.recover()

    assert status(job) == COMPLETED


def test_effect_after_a_repeated_message_is_held_if_the_lost_timeout_ran_another(shop: Shop) -> None:
    app = shop.app
    ship, release = (app.effect(name=name)(shop.send) for name in ("ship", "release"))

    @app.handler
    def order() -> None:
        if app.wait_for("paid", timeout=DAY, default=False):
            ship("shipped")
        else:
            release("released")

    job = order.submit(id="7")
    app.recover()
    shop.clock.advance(DAY)
    shop.lose(app.recover)
    app.recover()

    job.deliver("paid", True)
    app.recover()
    shop.j.confirm_restored(logs=shop.logs)
    app.recover()

    assert (job.info().is_held, shop.sent) == (True, ["released"])


def test_check_replays_the_code_after_a_postponed_sleep(shop: Shop) -> None:
    @shop.app.handler
    def renew() -> None:
        shop.app.sleep("period", DAY)
        raise KeyError("plan")

    job = renew.submit(id="7")
    restore_a_day_later(shop)
    assert status(job) == POSTPONED

    (finding,) = shop.app.check()

    assert "KeyError" in finding.problem


def test_cancellation_of_a_postponed_job_cleans_up_only_if_it_had_begun(shop: Shop) -> None:
    app = shop.app
    release = app.step(name="release")(shop.send)

    @app.handler(cleanup=[release])
    def reserve(seat: str) -> None:
        try:
            app.sleep("hold", DAY)
        finally:
            release(seat)

    jobs = [reserve.submit("begun", id="1"), reserve.submit("delayed", id="2", delay=DAY)]
    restore_a_day_later(shop)

    for job in jobs:
        job.cancel()
    app.recover()

    assert ([job.info().status for job in jobs], shop.sent) == (["cancelled", "cancelled"], ["begun"])


def test_repeated_job_replaces_a_postponed_one_with_debounce_and_follows_it_without(shop: Shop) -> None:
    app = shop.app
    debounced = app.handler(name="debounced", ordered_by=lambda _: "ann", debounce=60)(shop.send)
    ordered = app.handler(name="ordered", ordered_by=lambda _: "ann")(shop.send)
    debounced.submit("draft", id="1")
    ordered.submit("first", id="1", delay=60)
    restore_a_day_later(shop)

    debounced.submit("final", id="2")
    ordered.submit("second", id="2")
    app.recover()
    shop.j.confirm_restored(without_logs=True)
    app.recover()
    shop.clock.advance(60)
    app.recover()

    assert shop.sent == ["first", "second", "final"]


def test_ticks_before_the_confirmation_follow_the_policy_for_missed_ticks(shop: Shop) -> None:
    app = shop.app
    app.schedule(DAY, name="all", missed="all", overlap=False)(lambda tick: shop.send("all"))
    app.schedule(DAY, name="latest", missed="latest", overlap=False)(lambda tick: shop.send("latest"))
    app.schedule(DAY, name="overlap", missed="latest")(lambda tick: shop.send("overlap"))
    restore_a_day_later(shop)
    for _ in range(3):
        shop.clock.advance(DAY)
        app.recover()
    assert shop.sent == []
    assert [schedule.is_late for schedule in Admin(shop.j).status().schedules] == [False] * 3

    shop.j.confirm_restored(without_logs=True)
    app.recover()

    assert sorted(shop.sent) == ["all"] * 4 + ["latest", "overlap"]


def test_tick_that_the_backup_has_not_started_waits_for_the_confirmation(shop: Shop) -> None:
    shop.app.schedule(DAY, name="sweep")(lambda tick: shop.send())
    shop.app.recover()
    Admin(shop.j).run_schedule("sweep", **BY)
    shop.lose()

    shop.app.recover()

    assert (count_postponed(shop.app), shop.sent) == (1, [])


def test_delay_that_has_elapsed_at_the_submission_waits_for_the_confirmation(shop: Shop) -> None:
    app, past = shop.app, datetime(2020, 1, 1, tzinfo=UTC)

    @app.handler
    def renew(name: str) -> None:
        shop.send(name)

    @app.handler
    def parent(name: str) -> None:
        renew.submit(name, id=name, delay=past)

    shop.lose()

    renew.submit("none", id="none")
    renew.submit("zero", id="zero", delay=0)
    renew.submit("date", id="date", delay=past)
    renew.submit("epoch", id="epoch", delay=datetime.fromtimestamp(0, UTC))
    asyncio.run(renew.submit_async("async", id="async", delay=past))
    parent.submit("child", id="child")
    app.recover()
    assert shop.sent == ["none"]

    shop.j.confirm_restored(without_logs=True)
    app.recover()
    assert sorted(shop.sent) == ["async", "child", "date", "epoch", "none", "zero"]


def test_elapsed_delay_does_not_wait_for_the_clock_of_its_submitter(tmp_path: Path) -> None:
    ahead = ManualClock()
    ahead.advance(DAY)
    with contextlib.closing(App(tmp_path / "journal", clock=ahead)) as app:
        job = add_handler(app, "renew", lambda _: None).submit(1, id="a", delay=0)
        assert status(job) == ("pending", None)
        assert [entry.fields["due_at"] for entry in app.journal.log() if "submission" in entry.kind] == [None]

    with contextlib.closing(App(tmp_path / "journal", clock=ManualClock())) as app:
        renew = add_handler(app, "renew", lambda _: None)
        app.recover()
        assert status(renew.job("a")) == COMPLETED
