"""Changes that another process makes between two steps of a worker."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast

import pytest

from journal import App, EffectFailedError, NotPerformed, Retry
from journal._core.log import append
from journal._core.stored_jobs import reading, topics
from journal.admin._reports import details
from journal.app._engine.changes import cancelling
from journal.app._engine.queue import intake
from journal.app._engine.queue.claims import Claimer
from journal.app._engine.running import calls, path as path_checks, waits
from journal.app._engine.running.calls import EffectInJob
from journal.app._engine.services import timers
from journal.app.worker import dispatcher
from journal.app.worker.dispatcher import Dispatcher
from tests.support.apps import DAY
from tests.support.keys import key_in_job
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, Site, add_handler, status
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall


def test_value_that_arrives_just_before_the_timeout_is_recorded_is_returned(app: App, races: Races) -> None:
    job = add_handler(app, "fulfil", lambda _: app.wait_for("approval", timeout=0, default="no")).submit(1, id="a")
    answers = []
    races.before(waits, "_expire", lambda: answers.append(job.deliver("approval", "yes")))
    app.recover()

    assert (job.result(0), answers) == ("yes", [True])


def test_wait_all_sees_a_value_that_arrives_while_the_job_is_suspended(app: App, races: Races) -> None:
    job = add_handler(app, "fulfil", lambda _: app.wait_all("all", ["approval"])).submit(1, id="a")
    races.before(dispatcher, "end_quickly", lambda: job.deliver("approval"))
    app.recover()

    assert job.result(0) == ["approval"]


def test_wait_all_sees_a_job_that_finishes_while_the_sources_are_checked(
    app: App, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(topics, "in_checking_order", list)
    pack = add_handler(app, "pack", lambda _: None)
    first, second = pack.submit(1, id="1", delay=DAY), pack.submit(2, id="2", delay=DAY)
    job = add_handler(app, "fulfil", lambda _: len(app.wait_all("all", [first, second]))).submit(1, id="a")
    app.recover()
    first.cancel()
    races.after(timers, "_find_missing_source", second.cancel)
    app.recover()
    app.recover()

    assert job.result(0) == 2


@pytest.mark.parametrize("priority", [None, abs], ids=["claimed at once", "made ready first"])
def test_job_that_is_cancelled_as_it_wakes_stays_cancelled(site: Site, app: App, races: Races, priority: Any) -> None:
    mail = site.effect("mail")
    job = add_handler(app, "remind", lambda _: [app.sleep("nap", 60), mail()], priority=priority).submit(1, id="a")
    site.recover()
    if priority:
        races.before(timers, "combine", job.cancel)
    else:
        races.before(intake, "first_write", job.cancel)
    site.recover(after=60)

    assert (job.info().status, site.done) == ("cancelled", [])


@pytest.mark.parametrize(
    "change, result",
    [("none", "first"), ("clear", "second"), ("cancel", None), ("pause", None)],
)
def test_worker_sees_a_change_during_a_short_sleep(
    site: Site, app: App, races: Races, change: str, result: Any
) -> None:
    send = Stub("first", "second")
    charge = app.effect(name="charge")(lambda: send())
    job = add_handler(app, "fulfil", lambda _: [charge(), app.sleep("nap", 1)][0]).submit(1, id="a")

    def intervene() -> None:
        key = key_in_job(app.journal, "fulfil", "a", "charge")
        match change:
            case "clear":
                app.journal.clear_effect(key, reason="refunded")
            case "cancel":
                job.cancel()
            case "pause":
                site.admin.pause("handler", "fulfil", **BY)
        site.clock.advance(1)

    races.after(Dispatcher, "_after_ending", intervene)
    app.recover()

    assert job.info().result == result


def test_caller_and_worker_may_cancel_the_same_children(app: App, races: Races) -> None:
    pack = add_handler(app, "pack", lambda _: None)
    job = add_handler(app, "fulfil", lambda _: pack.submit(1, id="c", delay=DAY).result()).submit(1, id="a")
    app.recover()
    races.before(cancelling, "change_all", app.recover)

    assert job.cancel(children=True)
    assert [each.status for each in app.jobs()] == ["cancelled"] * 2


def test_handler_that_is_retired_during_a_recovery_runs_no_job(site: Site, app: App, races: Races) -> None:
    mail = site.effect("mail")
    add_handler(app, "remind", lambda _: mail()).submit(1, id="a")
    races.before(Claimer, "claim", lambda: site.admin.retire("remind", **BY))

    assert (site.recover().completed, site.done) == (0, [])


def test_job_runs_if_the_limit_that_was_full_has_room_again(site: Site, app: App, races: Races) -> None:
    limit = app.limit("customers", rate=(1, 10)).by(lambda order: "ann")
    work = add_handler(app, "work", lambda order: site.done.append(order), limit=limit)
    _, waiting = work.submit_all([("1", 1), ("2", 2)])
    races.before(
        Dispatcher, "_make_everything_due", lambda: [waiting.cancel(), site.clock.advance(10), work.submit(3, id="3")]
    )
    site.recover()

    assert site.done == [1, 3]


@pytest.mark.lmdb
def test_effect_runs_if_the_restore_is_confirmed_during_its_call(
    site: Site, app: App, races: Races, tmp_path: Path
) -> None:
    mail = site.effect("mail")
    job = add_handler(app, "remind", lambda _: mail()).submit(1, id="a")
    app.journal.backup(tmp_path / "backup")
    with app.override(tmp_path / "backup"):
        races.before(calls.EffectInJob, "_after_unresolved", lambda: app.journal.confirm_restored(without_logs=True))
        site.recover()

        assert (status(job), site.done) == (COMPLETED, ["mail"])


@pytest.mark.parametrize("has_job", [False, True])
def test_tick_waits_for_a_pause_that_begins_just_before_its_commit(
    site: Site, app: App, races: Races, has_job: bool
) -> None:
    report: Any = app.schedule(60, name="report")(lambda at: site.done.append(at.minute))
    if has_job:
        report.submit(datetime(2026, 1, 1, 0, 1, tzinfo=UTC), id="2026-01-01T00:01:00Z", delay=60)
    site.recover()
    races.before(reading, "read_identities", lambda: site.admin.pause("handler", "report", **BY))
    site.recover(after=60)
    assert (len(list(app.jobs())), site.done) == (has_job, [])

    site.admin.resume("handler", "report", **BY)
    site.recover()
    assert site.done == [1]


def test_two_operators_who_run_a_schedule_create_one_job(site: Site, app: App, races: Races) -> None:
    def run_now() -> Any:
        site.clock.advance(1)
        return site.admin.run_schedule("report", expected_position=0, **BY)

    app.schedule(DAY, name="report")(lambda _: None)
    site.recover()
    races.before(append, "append", run_now)

    assert run_now() is None
    assert [job.id for job in app.jobs()] == ["2026-01-01T00:00:02Z-manual"]


def test_job_that_expires_while_it_is_shown_has_a_shorter_timeline(path: Any, races: Races) -> None:
    with contextlib.closing(Site(path)) as site:
        app = site.deploy(retention=DAY)
        add_handler(app, "fulfil", lambda _: "done").submit(1, id="a")
        site.recover()
        whole = site.admin.job("fulfil", "a").timeline
        races.before(details, "read_versions", lambda: site.recover(after=2 * DAY))

        assert site.admin.job("fulfil", "a").timeline == [whole[0], whole[-1]]


@pytest.mark.lmdb  # On PostgreSQL, a step does not check a claim that was confirmed a moment ago.
def test_step_does_not_start_after_another_process_has_cancelled_the_job(site: Site, app: App) -> None:

    @app.step
    def quote() -> None:
        site.done.append("quote")

    @app.handler
    def fulfil(order: int) -> None:
        BackgroundCall(lambda: site.admin.cancel("fulfil", "a", actor="ann", reason="asked")).result()
        quote()

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (job.info().status, site.done) == ("cancelled", [])


def test_effect_does_not_start_after_another_process_has_cancelled_the_job(site: Site, app: App) -> None:
    mail = site.effect("mail")

    @app.handler
    def fulfil(order: int) -> None:
        BackgroundCall(lambda: site.admin.cancel("fulfil", "a", actor="ann", reason="asked")).result()
        mail()

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (job.info().status, site.done) == ("cancelled", [])


def test_last_attempt_does_not_park_the_job_if_another_caller_has_just_succeeded(
    site: Site, app: App, races: Races
) -> None:
    send = Stub(TimeoutError(), "sent")
    find = Stub(lambda: races.before(EffectInJob, "_report_failure", lambda: charge(1)), NotPerformed())

    @app.effect(once_per=lambda order: order, idempotent="forever", grace=0, retry=Retry(attempts=1))
    def charge(order: int) -> str:
        return cast("str", send())

    @charge.reconcile
    def find_charge() -> str:
        return cast("str", find())

    @app.handler
    def fulfil(order: int) -> str:
        return charge(order)

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (job.result(0), send.count) == ("sent", 2)


def test_priority_applies_although_a_job_is_cancelled_during_the_intake(site: Site, app: App, races: Races) -> None:
    @app.handler(priority=lambda number: number)
    def work(number: int) -> None:
        site.done.append(number)

    work.submit(1, id="low")
    site.admin.pause("handler", "work", **BY)
    site.recover()
    site.admin.resume("handler", "work", **BY)
    _, cancelled = work.submit_all([("high", 9), ("cancelled", 5)])
    races.before(intake, "prepare", cancelled.cancel)
    site.recover()

    assert site.done == [9, 1]


def test_failed_effect_is_not_marked_as_skipped_while_another_thread_replays_it(
    site: Site, app: App, races: Races
) -> None:
    release, ship = site.effect("release"), site.effect("ship")
    is_skipping, has_failed, has_shipped = threading.Event(), threading.Event(), threading.Event()
    is_first = Stub(True, False, False)

    @app.effect(permanent=KeyError)
    def reserve() -> None:
        raise KeyError("sold out")

    def let_the_other_thread_overtake() -> None:
        is_skipping.set()
        assert has_failed.wait(TIMEOUT_SECONDS)

    def try_to_reserve() -> None:
        assert is_skipping.wait(TIMEOUT_SECONDS)
        try:
            reserve()
        except EffectFailedError:
            has_failed.set()
            assert has_shipped.wait(TIMEOUT_SECONDS)
        finally:
            release()

    @app.handler
    def fulfil(order: int) -> None:
        if is_first():  # The failure is recorded, but not that the handler went on after it.
            with contextlib.suppress(EffectFailedError):
                reserve()
            races.after(path_checks, "supersede", let_the_other_thread_overtake)
            raise ConnectionError
        with ThreadPoolExecutor() as pool:
            branch = pool.submit(copy_context().run, try_to_reserve)
            ship()
            has_shipped.set()
            branch.result()
        app.sleep("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["ship", "release"])
