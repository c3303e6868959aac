"""The test kit with an `App` that is declared at module level."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from functools import partial

import pytest

from journal import App, current_attempt
from journal.testing import FakeProvider, ManualClock, crash_points, fast_forward

app = App("/nonexistent/production.journal")
mailer = FakeProvider(proves_absence=True)


@app.effect(once_per=lambda kind: kind)
def mail(kind: str) -> str:
    return mailer.deliver(current_attempt().key)


@mail.reconcile
def find_mail() -> str | None:
    return mailer.find(current_attempt().key)


@app.effect(idempotent="forever")
def mail_wrongly_declared_idempotent() -> str:
    return mailer.deliver(current_attempt().key)


@app.handler
def welcome(is_correct: bool) -> None:
    if not is_correct:
        mail_wrongly_declared_idempotent()
    mail("welcome")
    app.sleep("pause", timedelta(days=3))
    mail("reminder")


def scenario(path: str, is_correct: bool = True) -> None:
    clock = ManualClock()
    with app.override(path, clock=clock, concurrency=1):
        welcome.submit(is_correct, id="ann")
        fast_forward(app, clock)


def test_sleep_ends_when_the_clock_reaches_its_deadline(isolate_app: Callable[..., ManualClock]) -> None:
    clock = isolate_app(app)
    welcome.submit(True, id="ann")
    assert app.recover().waiting == 1

    clock.advance(timedelta(days=3, seconds=-1))
    assert app.recover().completed == 0
    clock.advance(1)
    assert app.recover().completed == 1


def test_fast_forward_with_another_clock_raises(isolate_app: Callable[..., ManualClock]) -> None:
    isolate_app(app)
    welcome.submit(True, id="ann")

    with pytest.raises(RuntimeError, match="own clock"):
        fast_forward(app, ManualClock())


@pytest.mark.slow(nightly=True)
def test_correct_app_survives_every_crash() -> None:
    report = crash_points(scenario, mailer)

    report.check()
    assert (report.run_count, report.skipped, report.uncertain) == (2, 0, [])


def test_wrong_idempotent_declaration_is_reported_as_duplicated(only_crash: Callable[[int], None]) -> None:
    only_crash(2)

    (violation,) = crash_points(partial(scenario, is_correct=False), mailer).duplicated

    assert violation.key[:4] == ("welcome", 1, "ann", "mail_wrongly_declared_idempotent")


def test_isolated_app_parks_a_job_whose_timeout_outlives_a_wait(isolate_app: Callable[..., ManualClock]) -> None:
    shop = App("/nonexistent/shop.journal")

    @shop.handler
    async def fulfil(order: int) -> None:
        async with asyncio.timeout(3600):
            await shop.wait_for_async("approval")

    clock = isolate_app(shop)
    job = fulfil.submit(1, id="a")
    fast_forward(shop, clock)

    assert "had an asyncio timeout running" in str(job.info().error)
