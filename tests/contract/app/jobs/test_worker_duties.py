"""How workers share jobs, and what they do about corrupt rows and storage errors."""

import asyncio
import threading
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, cast

import pytest
from msgspec.structs import replace

import journal
from journal import App, EffectUnresolvedError, NotPerformed
from journal._core.rows import first_rows
from journal._core.stored_jobs import reading
from journal._format.job_index import TIMERS
from journal.app._engine.queue import lanes
from journal.app._engine.queue.lane_table import LaneTable
from journal.app._engine.queue.view import Queue
from journal.app._engine.services import lookups
from journal.app.worker import dispatcher, services
from journal.errors import CorruptRecordError, JournalBusyError
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, Site, add_handler, status
from tests.support.stubs import Boom, Stub, raising
from tests.support.threads import TIMEOUT_SECONDS, BlockingStub, wait_until


@pytest.fixture
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let workers do their periodic duties in every round."""
    monkeypatch.setattr(services, "SWEEP_SECONDS", 0.001)
    monkeypatch.setattr(dispatcher, "SWEEP_SECONDS", 0.001)
    monkeypatch.setattr(services, "_LIVENESS_SECONDS", 0)


@pytest.mark.usefixtures("eager")
def test_worker_takes_over_the_share_of_a_busy_one(app: App) -> None:
    blocker = BlockingStub()
    work = add_handler(app, "work", lambda order: blocker() if order == "slow" else None)
    work.submit("slow", id="slow")
    with app.worker():
        try:
            blocker.wait_until_entered()
            jobs = work.submit_all((str(number), number) for number in range(12))
            with app.worker():
                assert [job.result(TIMEOUT_SECONDS) for job in jobs] == [None] * 12
        finally:
            blocker.open()


@pytest.mark.usefixtures("eager")
def test_worker_fires_a_timer_that_the_first_one_has_missed(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fire_unless_first(self: services.Services) -> bool:
        return not self.queue.due.is_first_worker and fire_timers(self)

    fire_timers = services.Services.fire_timers
    monkeypatch.setattr(services.Services, "fire_timers", fire_unless_first)
    job = add_handler(app, "work", lambda _: app.wait_for("reply", timeout=60, default=None)).submit(1, id="a")
    site.recover()
    with app.worker(), app.worker():
        site.clock.advance(61)

        assert job.result(TIMEOUT_SECONDS) is None


@pytest.mark.usefixtures("eager")
def test_worker_wakes_the_sleeping_jobs_of_a_busy_one(site: Site, app: App) -> None:
    blocker = BlockingStub()
    work = add_handler(app, "work", lambda order: blocker() if order == "slow" else app.sleep("nap", 60))
    jobs = work.submit_all((str(number), number) for number in range(12))
    site.recover()
    work.submit("slow", id="slow")
    with app.worker():
        try:
            blocker.wait_until_entered()
            site.clock.advance(61)
            with app.worker():
                assert [job.result(TIMEOUT_SECONDS) for job in jobs] == [None] * 12
        finally:
            blocker.open()


def test_worker_reads_past_pages_of_cancelled_jobs(site: Site, app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lanes, "PAGE_RECORDS", 1)
    monkeypatch.setattr(lanes, "PAGE_JOBS", 1)
    work = add_handler(app, "work", lambda order: site.done.append(order))
    for job in work.submit_all((str(number), number) for number in range(7))[:-1]:
        job.cancel()
    site.recover()

    assert site.done == [6]


def test_listing_has_every_page_of_the_backlog(app: App) -> None:
    add_handler(app, "work", lambda _: None).submit_all((str(number), number) for number in range(300))

    assert [job.id for job in app.jobs()] == [str(number) for number in range(300)]


@pytest.mark.usefixtures("eager")
def test_worker_looks_for_jobs_again_after_a_failed_read(site: Site, app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    job = add_handler(app, "work", lambda _: app.wait_for("approval")).submit(1, id="a")
    site.recover()
    job.deliver("approval", "yes")
    survey = Stub(JournalBusyError("journal", 1), LaneTable.replace_ready)
    monkeypatch.setattr(LaneTable, "replace_ready", lambda *arguments: survey(*arguments))

    with app.worker():
        assert job.result(TIMEOUT_SECONDS) == "yes"


@pytest.mark.lmdb
def test_corrupt_row_of_a_handler_is_reported_and_loses_no_job(site: Site, app: App) -> None:
    def get(keys: Sequence[bytes]) -> Any:
        if reading.handler_cursor_key("broken") in keys:
            raise CorruptRecordError(None, "bad checksum")
        return real_get(keys)

    for name in ("broken", "healthy"):
        add_handler(app, name, lambda order: site.done.append(order)).submit(name, id="a")
    real_get = app.journal._store.get
    with pytest.MonkeyPatch.context() as patch, pytest.raises(CorruptRecordError):
        patch.setattr(app.journal._store, "get", get)
        site.recover()
    site.recover()

    assert sorted(site.done) == ["broken", "healthy"]


@pytest.mark.lmdb
def test_corrupt_timer_is_reported_and_loses_no_job(site: Site, app: App) -> None:
    def scan(start: bytes, end: bytes, limit: int) -> Any:
        rows = real_scan(start, end, limit)
        return [replace(row, record=None, problem="bad checksum") if row.key == first.key else row for row in rows]

    jobs = add_handler(app, "nap", lambda seconds: app.sleep("nap", seconds)).submit_all([("1", 10), ("2", 20)])
    site.recover()
    real_scan = app.journal._store.scan
    (first,) = first_rows(app.journal._store, TIMERS, 1)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(CorruptRecordError):
        patch.setattr(app.journal._store, "scan", scan)
        site.recover(after=20)
    site.recover()

    assert [status(job) for job in jobs] == [COMPLETED, COMPLETED]


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_worker_keeps_reporting_a_corrupt_index_and_its_job_continues_after_reindex(site: Site, path: Path) -> None:
    def deploy() -> Any:
        app = site.deploy()

        @app.handler()
        def nap(seconds: int) -> None:
            app.sleep("nap", seconds)

        return nap

    def failed_services() -> list[str]:
        lines = site.logger.named("worker_failed")
        return [line.values.get("service", "") for line in lines if "CorruptRecordError" in line.values["error"]]

    deploy().submit(10, id="a")
    site.recover()
    site.close()
    (timer,) = [key for key in read_rows(path) if key.startswith(TIMERS)]
    write_rows(path, {timer: b"garbage"})

    deploy()
    with site.app.worker():
        wait_until(lambda: len(failed_services()) > len(set(failed_services())))
    site.close()
    with journal.open(path) as j:
        assert list(j.verify())
        j.reindex()
    nap = deploy()
    site.recover(after=10)

    assert status(nap.job("a")) == COMPLETED


def break_commits(patch: pytest.MonkeyPatch, app: App) -> None:
    patch.setattr(app.journal._store, "commit", Stub(JournalBusyError("journal", 1)))


def test_job_whose_end_could_not_be_recorded_runs_again_without_a_failure(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = Stub(lambda: break_commits(monkeypatch, app), "done")
    job = add_handler(app, "work", lambda _: body()).submit(1, id="a")
    with pytest.raises(JournalBusyError):
        site.recover()
    monkeypatch.undo()
    site.recover()

    assert (job.result(0), job.info().failures) == ("done", 0)


def test_cancelled_job_of_a_dead_worker_holds_its_group_for_the_grace_period(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    def release(body: Any) -> Any:
        app = site.deploy()
        charge = app.effect(name="charge", grace=60)(lambda: body())
        charge.reconcile(lambda: raising(NotPerformed())())
        return add_handler(app, "fulfil", lambda _: charge(), ordered_by=lambda _: "ann")

    release(lambda: break_commits(monkeypatch, site.app)).submit_all([("1", 1), ("2", 2)])
    with pytest.raises(JournalBusyError):
        site.recover()
    fulfil = release(lambda: site.done.append("charge"))
    fulfil.job("1").cancel()
    site.recover()
    site.recover(after=59)
    assert site.done == []

    site.recover(after=1)
    assert site.done == ["charge"]


@pytest.mark.usefixtures("eager")
def test_worker_keeps_checking_a_job_with_an_invalid_operation(app: App) -> None:
    priority = Stub(Boom(), Boom(), Boom(), 1)
    job = add_handler(app, "work", lambda _: "done", priority=lambda _: priority()).submit(1, id="a")

    with app.worker():
        wait_until(lambda: status(job) == COMPLETED)


@pytest.mark.usefixtures("eager")
def test_lookup_in_progress_is_not_started_again(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    def find() -> str:
        site.done.append("lookup")
        target = searches.count + 2
        wait_until(lambda: searches.count >= target)
        return "found"

    app = site.deploy(concurrency=2)
    charge: Any = app.effect(name="charge", once_per=lambda order: order, grace=0)(lambda order: 1 / 0)
    charge.reconcile(find)
    with pytest.raises(EffectUnresolvedError):
        charge(1)
    monkeypatch.setattr(lookups, "due_lookups", searches := Stub(lookups.due_lookups))
    site.recover()

    assert (charge(1), site.done) == ("found", ["lookup"])


@pytest.mark.usefixtures("eager")
def test_worker_adds_a_tick_that_a_pause_has_held_back(site: Site, app: App) -> None:

    @app.schedule(60)
    def report(at: datetime) -> None:
        site.done.append(at.minute)

    @app.handler
    def work(order: int) -> None:
        pass

    site.admin.pause("handler", "report", **BY)
    site.clock.advance(60)
    with app.worker():
        work.submit(1, id="a").result(TIMEOUT_SECONDS)  # The worker has now seen the pause.
        site.admin.resume("handler", "report", **BY)
        wait_until(lambda: site.done)

    assert site.done == [1]


def test_job_whose_end_was_never_sent_to_the_store_runs_again(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = Stub(lambda: monkeypatch.setattr(Queue, "take_submitted", Stub(JournalBusyError("journal", 1))), "done")

    @app.handler
    def work(order: int) -> str:
        return cast("str", body())

    job = work.submit(1, id="a")
    with pytest.raises(JournalBusyError):
        site.recover()
    monkeypatch.undo()
    site.recover()

    assert job.result(0) == "done"


def test_job_starts_no_effect_after_its_recovery_was_interrupted(
    site: Site, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    app, is_stopping = site.deploy(concurrency=2), threading.Event()
    races.before(services.WorkerList, "unlist", is_stopping.set)
    mail = site.effect("mail")

    @app.handler
    def fulfil(order: int) -> None:
        monkeypatch.setattr(Queue, "needs_intake", Stub(SystemExit()))  # As a signal handler would.
        wait_until(is_stopping.is_set)
        mail()

    job = fulfil.submit(1, id="a")
    with pytest.raises(SystemExit):
        site.recover()

    assert (status(job), site.done) == (("pending", None), [])


def test_step_finishes_although_it_is_cancelled_during_a_shutdown(site: Site, app: App, races: Races) -> None:
    is_stopping, may_finish = threading.Event(), asyncio.Event()
    races.before(services.WorkerList, "unlist", is_stopping.set)

    @app.step
    async def quote() -> None:
        site.done.append("started")
        await may_finish.wait()
        site.done.append("finished")

    @app.handler
    async def fulfil(order: int) -> None:
        task = asyncio.ensure_future(quote())
        await asyncio.to_thread(wait_until, is_stopping.is_set)
        task.cancel()
        await asyncio.wait([task])
        may_finish.set()

    fulfil.submit(1, id="a")
    with app.worker():
        wait_until(lambda: site.done)

    assert site.done == ["started", "finished"]
