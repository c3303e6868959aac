"""`run_timeout`, and calls that hang."""

import asyncio
import contextvars
from typing import Any

import pytest

from journal import App, Retry
from journal.app._engine.queue import intake
from journal.app.worker import runner, services
from journal.errors import JournalBusyError
from tests.support.service import COMPLETED, Site, add_handler, error_of, status
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until


@pytest.mark.parametrize(
    "kind,options", [("step", {}), ("effect", {"idempotent": "forever", "not_performed": OSError})]
)
def test_repeatable_coroutine_is_cancelled_and_retried(site: Site, app: App, kind: str, options: Any) -> None:
    seconds = Stub(TIMEOUT_SECONDS, 0)

    @getattr(app, kind)(run_timeout=0.02, permanent=TimeoutError, **options)
    async def fetch() -> str:
        if delay := seconds():
            await asyncio.sleep(delay)
        return "feed"

    @app.handler
    async def poll(feed: int) -> Any:
        return await fetch()

    job = poll.submit(1, id="a")
    site.recover()
    assert status(job) == ("waiting", "retry")
    assert "run_timeout" in error_of(job)
    site.run()
    assert job.result(0) == "feed"


def test_run_timeout_does_not_prove_that_an_effect_was_not_performed(site: Site, app: App) -> None:
    @app.effect(
        idempotent="forever", run_timeout=0.02, not_performed=OSError, retry=Retry(attempts=1), on_exhausted="raise"
    )
    async def charge() -> None:
        await asyncio.Event().wait()

    @app.handler
    async def fulfil(order: int) -> None:
        await charge()

    job = fulfil.submit(1, id="a")
    site.run()
    assert status(job) == ("parked", "uncertain")


def test_step_does_not_inherit_the_time_limit_of_the_app(site: Site) -> None:
    app = site.deploy(run_timeout=0.001)

    @app.step(retry=Retry(attempts=1))
    async def think() -> None:
        await asyncio.sleep(0.02)

    @app.handler
    async def answer(question: int) -> None:
        await think()

    job = answer.submit(1, id="a")
    site.run()
    assert status(job) == COMPLETED


@pytest.mark.parametrize("cause", ["plain", "at most once", "cancelled"])
def test_hung_call_gives_up_its_slot_but_is_not_interrupted(site: Site, app: App, cause: str) -> None:
    socket = BlockingStub("answer")
    run_timeout = None if cause == "cancelled" else 0.01

    @app.effect(idempotent="forever", run_timeout=run_timeout)
    def fetch() -> str:
        return str(socket())

    @app.effect(run_timeout=run_timeout)
    async def charge() -> str:
        return str(await asyncio.to_thread(socket))

    @app.handler
    async def hang(_: int) -> str:
        return await (charge() if cause == "at most once" else asyncio.to_thread(fetch))

    reset = add_handler(app, "reset", lambda _: "done")
    job = hang.submit(1, id="a")
    with app.worker():
        try:
            socket.wait_until_entered()
            if cause == "cancelled":
                job.cancel()
            assert reset.submit(1, id="r").result(TIMEOUT_SECONDS) == "done"
            wait_until(lambda: site.admin.status().overdue == 1)
            assert job.info().status == ("cancelled" if cause == "cancelled" else "running")
        finally:
            socket.open()
        if cause != "cancelled":
            assert job.result(TIMEOUT_SECONDS) == "answer"
    assert (socket.count, [record.phase for record in app.journal.effects()]) == (1, ["accepted"])


@pytest.mark.lmdb
def test_worker_goes_on_after_a_storage_failure_without_repeating_a_hung_call(site: Site) -> None:
    app = site.deploy(concurrency=3)
    socket, busy = BlockingStub("answer"), BlockingStub()
    fetch = app.effect(name="fetch", once_per=lambda: "feed", idempotent="forever")(lambda: socket())
    poll = add_handler(app, "poll", lambda _: fetch())
    work = add_handler(app, "work", lambda _: busy())
    hung, interrupted = poll.submit(1, id="hung"), work.submit(1, id="interrupted")

    with app.worker():
        try:
            socket.wait_until_entered()
            busy.wait_until_entered()
            app.journal._store._environment.closed_reason = "a commit failed"  # type: ignore[attr-defined]  # LMDB
            busy.open()
            assert interrupted.result(TIMEOUT_SECONDS) == "proof"
            later = poll.submit(1, id="later")
            wait_until(lambda: status(later) == ("waiting", "in-flight"))
            assert (status(hung), socket.count) == (("running", None), 1)
        finally:
            socket.open()
        wait_until(lambda: site.clock.advance(1) or status(hung) == status(later) == COMPLETED)  # type: ignore[redundant-expr]  # each poll moves the clock


@pytest.mark.lmdb
def test_jobs_beside_a_hung_call_are_rescued_if_the_first_reopening_fails(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = site.deploy(concurrency=3)
    socket, busy = BlockingStub(), BlockingStub()
    fetch = app.effect(name="fetch")(lambda: socket())
    add_handler(app, "poll", lambda _: fetch()).submit(1, id="hung")
    interrupted = add_handler(app, "work", lambda _: busy()).submit(1, id="interrupted")

    with app.worker():
        try:
            socket.wait_until_entered()
            busy.wait_until_entered()
            register = Stub(JournalBusyError("journal", 1), intake.register)
            monkeypatch.setattr(intake, "register", register)
            app.journal._store._environment.closed_reason = "a commit failed"  # type: ignore[attr-defined]  # LMDB
            busy.open()
            wait_until(lambda: register.count > 1)
            assert interrupted.result(TIMEOUT_SECONDS) == "proof"
        finally:
            socket.open()


@pytest.mark.usefixtures("impatient")
def test_handler_that_hangs_after_its_thread_was_suspended_is_abandoned(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runner, "_STUCK_SECONDS", 0)
    monkeypatch.setattr(services, "_OVERDUE_SECONDS", 0)
    app, hang = site.deploy(concurrency=2), BlockingStub()

    @app.handler
    def fulfil(order: int) -> None:
        branch = contextvars.copy_context()
        BackgroundCall(lambda: branch.run(app.sleep, "nap", 60))
        hang()

    job = fulfil.submit(1, id="a")
    site.recover()
    hang.open()

    assert (status(job), site.logger.only("handler_abandoned").values["op_id"]) == (("waiting", "sleep"), "a")
