"""An app's effect or step cannot be called inside another, or inside a lookup."""

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import pytest

from journal import App
from tests.support.service import Site, add_handler, error_of, status

ADVICE = "effect 'mail' cannot be called inside an effect, step or lookup; make both calls in the handler"


@pytest.mark.parametrize(
    "kind,options,reason",
    [
        ("step", {"permanent": RuntimeError}, "error"),
        ("effect", {"permanent": RuntimeError}, "uncertain"),
        ("effect", {"not_performed": RuntimeError}, "uncertain"),
        ("effect", {"idempotent": "forever"}, "error"),
        ("effect", {"on_uncertain": "continue"}, "error"),
    ],
)
def test_nested_call_parks_the_job_and_its_caller_is_not_repeated(
    site: Site, app: App, kind: str, options: Any, reason: str
) -> None:
    mail = site.effect("mail", once_per=lambda order: order)
    declare: Any = app.effect if kind == "effect" else app.step

    def charge(order: int) -> None:
        site.done.append("charge")
        mail(order)

    pay = declare(**options)(charge)
    job = add_handler(app, "fulfil", lambda order: pay(order)).submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (("parked", reason), ["charge"])
    assert ADVICE in error_of(job)


def test_lookup_does_not_hide_a_refused_call_and_the_corrected_job_completes(site: Site, app: App) -> None:
    mail = site.effect("mail")
    is_corrected = False

    @app.effect
    def charge(order: int) -> str:
        site.done.append("charge")
        if not is_corrected:
            mail(order)
        return "paid"

    charge.reconcile(lambda: "paid")

    @app.handler
    def fulfil(order: int) -> None:
        charge(order)
        if is_corrected:
            mail(order)

    job = fulfil.submit(1, id="a")
    site.run()
    assert status(job) == ("parked", "error")

    is_corrected = True
    job.retry()
    site.run()
    assert (job.info().status, site.done) == ("completed", ["charge", "mail"])


def test_call_inside_a_lookup_fails_the_lookup(site: Site, app: App) -> None:
    mail = site.effect("mail", once_per=lambda order: order)

    @app.effect
    def charge(order: int) -> None:
        site.done.append("charge")
        raise TimeoutError

    charge.reconcile(lambda order: mail(order))
    job = add_handler(app, "fulfil", lambda order: charge(order)).submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (("parked", "retries-exhausted"), ["charge"])
    assert ADVICE in error_of(job)


def test_call_in_a_task_of_a_direct_call_is_refused(app: App) -> None:
    @app.effect(once_per=lambda user: user)
    async def mail(user: str) -> None: ...

    @app.step(once_per=lambda user: user)
    async def sign_up(user: str) -> None:
        await asyncio.create_task(mail(user))

    with pytest.raises(RuntimeError, match=ADVICE):
        asyncio.run(sign_up("ann"))
    assert list(app.journal.effects()) == []


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("is_async", [False, True])
def test_caught_refusal_parks_the_job_and_a_retry_goes_on(site: Site, app: App, kind: str, is_async: bool) -> None:
    mail = site.effect("mail")

    def charge() -> str:
        site.done.append("charge")
        with contextlib.suppress(Exception):
            mail()
        return "paid"

    async def charge_async() -> str:
        return await asyncio.to_thread(charge)

    pay = getattr(app, kind)(charge_async if is_async else charge)

    def fulfil(order: int) -> Any:
        return pay()

    async def fulfil_async(order: int) -> Any:
        return await pay()

    handler: Any = fulfil_async if is_async else fulfil
    job = app.handler(handler).submit(1, id="a")
    site.run()
    assert status(job) == ("parked", "error")
    assert ADVICE in error_of(job)

    job.retry()
    site.run()
    assert (job.result(), site.done) == ("paid", ["charge"])


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_crash_does_not_get_a_job_past_a_caught_refusal(site: Site, app: App, tmp_path: Path, kind: str) -> None:
    def declare(app: App) -> Any:
        mail = site.effect("mail")

        def charge() -> None:
            site.done.append("charge")
            with contextlib.suppress(Exception):
                mail()

        pay = getattr(app, kind)(charge)

        @app.handler
        def fulfil() -> None:
            try:
                pay()
            finally:
                if not (tmp_path / "copy").exists():
                    app.journal.backup(tmp_path / "copy")  # This is what a crash would leave.

        return fulfil.submit(id="a")

    declare(app)
    site.run()
    site.location = tmp_path / "copy"
    job = declare(site.deploy())
    site.app.journal.confirm_restored(without_logs=True)
    site.run()
    assert status(job) == ("parked", "error")
    assert ADVICE in error_of(job)

    job.retry()
    site.run()
    assert (status(job), site.done) == (("completed", None), ["charge"])
