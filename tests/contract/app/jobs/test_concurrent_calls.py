"""Branches of one execution that do the same thing at the same moment, and calls that are cancelled midway."""

import asyncio
import contextlib
import contextvars
from typing import Any

import pytest

from journal import App, EffectFailedError, NotPerformed
from journal.app._engine.running import calls
from journal.app._engine.running.blocking import block_delayed
from journal.app._engine.running.branches import CallReplay
from journal.app._engine.running.recording import Recorder
from tests.support.races import Races
from tests.support.service import COMPLETED, Site, add_handler, status
from tests.support.stubs import Boom, Stub


def test_branches_that_start_after_a_failure_both_run(site: Site, app: App) -> None:
    mail, text = site.async_effect("mail"), site.async_effect("text")

    @app.effect(permanent=Boom)
    async def charge() -> None:
        raise Boom

    @app.handler
    async def fulfil(order: int) -> None:
        with contextlib.suppress(EffectFailedError):
            await charge()
        await asyncio.gather(mail(), text())

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (status(job), sorted(site.done)) == (COMPLETED, ["mail", "text"])


def test_branches_may_leave_out_a_patch_and_an_effect_that_did_not_happen(site: Site, app: App) -> None:
    mail, text = site.async_effect("mail"), site.async_effect("text")
    is_first_release = Stub(True, False)

    @app.effect
    async def fax() -> None:
        raise NotPerformed

    @app.handler
    async def notify(order: int) -> None:
        if is_first_release() and await app.patched_async("fax"):
            await fax()
        await asyncio.gather(mail(), text())

    job = notify.submit(1, id="a")
    site.run()

    assert (status(job), sorted(site.done)) == (COMPLETED, ["mail", "text"])


def test_branches_that_submit_the_same_child_create_one_job(site: Site, app: App) -> None:
    pack = add_handler(app, "pack", lambda order: site.done.append(order))

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(pack.submit_async(order, id="c"), pack.submit_async(order, id="c"))

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (COMPLETED, [1])


def test_branches_that_ask_for_a_patch_get_the_same_answer(app: App, races: Races) -> None:
    answers = []

    @app.handler
    def fulfil(order: int) -> None:
        branch = contextvars.copy_context()
        races.before(CallReplay, "catch_up", lambda: answers.append(branch.run(app.patched, "survey")))
        answers.append(app.patched("survey"))

    fulfil.submit(1, id="a")
    app.recover()

    assert answers == [True, True]


@pytest.mark.usefixtures("impatient")
def test_job_that_waits_for_two_limits_continues_when_both_have_room(site: Site, app: App) -> None:
    mail, text = (site.async_effect(name, limit=app.limit(name, rate=(1, 10))) for name in ("mail", "text"))

    @app.handler
    async def notify(order: int) -> None:
        await asyncio.gather(mail(), text())

    jobs = notify.submit_all([("1", 1), ("2", 2)])
    site.recover()
    site.recover(after=10)

    assert ([status(job) for job in jobs], len(site.done)) == ([COMPLETED] * 2, 4)


def test_delayed_call_keeps_trying_while_another_branch_works(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    mail = site.async_effect("mail", limit=app.limit("provider", rate=(1, 10)))
    monkeypatch.setattr(calls, "block_delayed", refusals := Stub(block_delayed))

    @app.step
    async def render() -> None:
        while refusals.count < 2:  # noqa: ASYNC110 - a stub has no event
            await asyncio.sleep(0.005)
        site.clock.advance(10)

    @app.handler
    async def notify(order: int) -> None:
        await mail(1)
        await asyncio.gather(mail(2), render())

    job = notify.submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (COMPLETED, ["mail"] * 2)


@pytest.mark.parametrize("moment", ["while it is recorded", "while it suspends the job"])
def test_cancelled_wait_does_not_suspend_the_job(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, moment: str
) -> None:
    mail = site.async_effect("mail")

    @app.handler
    async def notify(order: int) -> None:
        def cancel_and_record(*arguments: Any) -> Any:
            monkeypatch.undo()
            loop.call_soon_threadsafe(task.cancel)
            return Recorder.record(*arguments)

        def cancel_when_idle(replay: CallReplay, turn: Any) -> bool:
            monkeypatch.undo()
            loop.call_soon_threadsafe(task.cancel)
            replay.end(turn)  # On a remote store, the cancellation does this in another thread.
            return True

        if moment == "while it is recorded":
            monkeypatch.setattr(Recorder, "record", cancel_and_record)
        else:
            monkeypatch.setattr(CallReplay, "is_idle", cancel_when_idle)
        loop = asyncio.get_running_loop()
        task = asyncio.create_task(app.wait_for_async("approval"))
        await asyncio.wait([task])
        await mail()

    job = notify.submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


@pytest.mark.usefixtures("impatient")
def test_check_waits_for_a_slow_branch(site: Site, app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    seconds = Stub(0, 0.08)

    async def wait_for_payment() -> None:
        await asyncio.sleep(seconds())
        await app.wait_for_async("payment")

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(app.wait_for_async("approval"), wait_for_payment())

    fulfil.submit(1, id="a")
    site.recover()
    monkeypatch.undo()

    assert (list(app.check()), seconds.count) == ([], 2)


def test_direct_step_finishes_although_its_caller_is_cancelled(site: Site, app: App) -> None:
    async def cancel_and_call_again() -> str:
        has_started, may_finish = asyncio.Event(), asyncio.Event()

        @app.step(once_per=lambda order: order)
        async def quote(order: int) -> str:
            site.done.append("quote")
            has_started.set()
            await may_finish.wait()
            return "cheap"

        task = asyncio.ensure_future(quote(1))
        await has_started.wait()
        task.cancel()
        await asyncio.wait([task])
        may_finish.set()
        return await quote(1)

    assert (asyncio.run(cancel_and_call_again()), site.done) == ("cheap", ["quote"])


def test_value_of_a_wait_that_is_cancelled_as_it_returns_goes_to_the_next_wait(app: App, races: Races) -> None:
    @app.handler
    async def chat(order: int) -> Any:
        loop, first = asyncio.get_running_loop(), asyncio.create_task(app.wait_for_async("message"))
        races.after(Recorder, "note_result", lambda: loop.call_soon_threadsafe(first.cancel))
        await asyncio.wait([first])
        return [first.cancelled(), await app.wait_for_async("message", timeout=0, default="lost")]

    job = chat.submit(1, id="a")
    job.deliver("message", "hello")
    app.recover()

    assert job.result(0) == [True, "hello"]
