"""Interleavings that the simulation and the random handlers have found."""

import asyncio
import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from journal import App, NotPerformed
from journal._core.log import append
from journal._core.stored_jobs.states import Transition, change
from journal._core.stored_jobs.topics import Inbox
from journal._format.job_index import JOB_STATUSES, JOBS, name_key
from journal._store import Pending, Row, prefix_end
from journal.testing import ManualClock, fast_forward
from tests.support.rows import before_call
from tests.support.stubs import Stub


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(path: Path, clock: ManualClock) -> Iterator[App]:
    with contextlib.closing(App(path, clock=clock)) as app:
        yield app


def other_process(app: App) -> App:
    """Return an app without declarations that uses the same journal. One process cannot open a journal twice."""
    journal, other = app.journal, App(":memory:")
    other._opener._open_journal = lambda: journal
    return other


@pytest.mark.lmdb
def test_handler_that_another_process_saves_meanwhile_is_accepted(app: App) -> None:
    def greet(name: str) -> str:
        return name

    other = other_process(app)
    app.effect(name="mail")(greet)
    before_call(app.journal, "get", lambda: other.handler(greet).submit("ann", id="1"))
    job = app.handler(greet).job("1")
    app.recover()

    assert job.result(0) == "ann"


def test_late_task_stays_cancelled_if_the_fallback_is_retried(app: App, clock: ManualClock) -> None:
    has_timed_out, refunds = asyncio.Event(), Stub(NotPerformed(), None)

    @app.effect
    async def check(order: str) -> None:
        await has_timed_out.wait()

    @app.effect
    async def refund(order: str) -> None:
        has_timed_out.set()
        refunds()

    @app.handler
    async def fulfil(order: str) -> str:
        task = asyncio.create_task(check(order))
        done, _ = await asyncio.wait([task], timeout=0.05)
        if done:
            return "shipped"
        task.cancel()
        await refund(order)
        return "refunded"

    job = fulfil.submit("1", id="1")
    fast_forward(app, clock)

    assert job.result(0) == "refunded"


def test_debounced_job_that_two_workers_record_does_not_supersede_itself(app: App, clock: ManualClock) -> None:
    other_worker = Stub(app.recover, None)

    def document_of(document: str) -> str:
        other_worker()
        return document

    @app.handler(ordered_by=document_of, debounce=60)
    def index(document: str) -> str:
        return "indexed"

    job = index.submit("a", id="1")
    fast_forward(app, clock)

    assert job.result(0) == "indexed"


@pytest.mark.lmdb
def test_lookup_after_a_restore_leaves_the_rate_limit_to_the_attempt(
    app: App, clock: ManualClock, tmp_path: Path
) -> None:
    lookup = Stub(NotPerformed())

    @app.effect(limit=app.limit("provider", rate=(1, 60)))
    def charge(order: str) -> str:
        return "charged"

    charge.reconcile(lambda: lookup())  # noqa: PLW0108 - a lookup names its arguments

    @app.handler
    def fulfil(order: str) -> str:
        return charge(order)

    job = fulfil.submit("1", id="1")
    app.journal.backup(tmp_path / "copy")
    with app.override(tmp_path / "copy"):
        app.journal.confirm_restored(without_logs=True)
        clock.advance(3_600)
        app.recover()
        clock.advance(60)
        app.recover()

        assert (job.result(0), lookup.count) == ("charged", 1)


def test_cursor_stays_before_a_job_whose_status_keeps_changing(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    @app.handler
    def fulfil(order: str) -> None:
        app.wait_for("approval")

    def scan_after_change(start: bytes, end: bytes, limit: int) -> list[Row]:
        (row,) = scan(JOBS, prefix_end(JOBS), 1)
        if start.startswith(JOB_STATUSES + name_key(row.record.status)):
            event: Transition = "park" if row.record.status == "waiting" else "delay"
            app.journal._handle.group.commit([Pending(change(row, event, row.record.at))])
        return scan(start, end, limit)

    job = fulfil.submit("1", id="1")
    app.recover()
    store = app.journal._store
    scan = store.scan
    monkeypatch.setattr(store, "scan", scan_after_change)

    assert app.recover().cursor < job.info().event_position


def test_tick_does_not_overlap_a_job_that_appears_just_before_its_commit(
    app: App, clock: ManualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    @app.schedule(60, overlap=False)
    def report(at: datetime) -> None:
        app.wait_for("approval")

    def append_after_other_job(*arguments: Any, **options: Any) -> Any:
        monkeypatch.undo()
        report.submit(datetime(2020, 1, 1, tzinfo=UTC), id="by hand")
        return append.append_drafts(*arguments, **options)

    app.recover()
    clock.advance(60)
    monkeypatch.setattr(append, "append_drafts", append_after_other_job)
    app.recover()

    assert [job.id for job in app.jobs()] == ["by hand"]


def test_wait_any_returns_a_job_that_finished_between_its_reads(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    @app.handler
    def pack(order: str) -> None:
        pass

    @app.handler
    def fulfil(order: str) -> bool:
        return app.wait_any("first", [packing, "nudge"]) is packing

    def read_after_both(*arguments: Any) -> None:
        monkeypatch.undo()
        packing.cancel()
        job.deliver("nudge")
        Inbox.read(*arguments)

    packing, job = pack.submit("1", id="1", delay=60), fulfil.submit("1", id="1")
    monkeypatch.setattr(Inbox, "read", read_after_both)
    app.recover()

    assert job.result(0) is True
