"""Ordinary mistakes in handlers and effects."""

import contextlib
import contextvars
import smtplib
from datetime import timedelta
from typing import Any

import pytest

from journal import JobParkedError
from tests.support.apps import DAY, Deploy, Service, by_order, status
from tests.support.stubs import Boom, RecordingLogger, Stub


@pytest.mark.parametrize("outcome", [1, Boom()])
def test_changed_key_parks_the_job_instead_of_repeating_the_effect(service: Service, outcome: Any) -> None:
    send, today = Stub(outcome), Stub("Monday", "Tuesday", "Monday")
    job = service.job(service.effect(send, Stub(1), once_per=lambda order: (order, today())), service.nap)
    service.recover(0, DAY)
    assert (status(job), job.info().key) == (("parked", "conflict"), ("charge", 1, "Monday"))
    job.retry()
    service.recover(0, DAY)
    assert (status(job), send.count) == (("completed", None), 1)


def test_key_may_change_if_the_effect_was_not_performed(service: Service) -> None:
    version = Stub(1, 2)
    job = service.job(
        service.effect(Stub(Boom(), "sent"), once_per=lambda order: (order, version()), not_performed=Boom)
    )
    service.recover(0, DAY)
    assert job.info().result == "sent"


@pytest.mark.parametrize("unit", [DAY, timedelta(days=1)])
def test_waiting_until_a_time_that_has_passed_continues(service: Service, unit: Any) -> None:
    remaining = Stub(unit, -unit)
    job = service.job(
        lambda _: service.sleep("renewal", remaining()),
        lambda _: service.wait_for("paid", timeout=0, default="late"),
    )
    assert service.recover().waiting == 1
    service.recover(2 * DAY)
    assert job.info().result == "late"


@pytest.mark.parametrize("kind, options", [("effect", {}), ("effect", {"idempotent": "forever"}), ("step", {})])
def test_excluded_string_is_masked_in_error_text(deploy: Deploy, kind: str, options: Any) -> None:
    service = deploy(logger=(logger := RecordingLogger()), redact=lambda text: text.replace("Ada", "a user"))
    first = service.step(Stub(1), name="first", exclude=["order"])
    log_in = getattr(service, kind)(Stub(Boom("Ada sent swordfish")), exclude=["order"], **options)
    service.job(first, lambda _: log_in("swordfish"))
    service.recover()
    for text in repr(logger.lines), repr([*service.app.jobs(), *service.app.journal.effects()]):
        assert "a user sent ***" in text
        assert "swordfish" not in text


def test_uncertain_job_reports_the_exception_and_advises_to_resolve(service: Service) -> None:
    job = service.job(service.effect(Stub(NameError("typo"))))
    service.recover()
    with pytest.raises(JobParkedError, match=r"^NameError: typo; .*then resolve it"):
        job.result()


def test_errors_give_the_fix_for_an_app(app: Any) -> None:
    def send(client: smtplib.SMTP) -> None: ...

    handler = app.handler(app.effect(by_order))
    with pytest.raises(TypeError, match=r"App\(\).*exclude="):
        app.effect(send)
    with pytest.raises(RuntimeError, match=r"submit\(\)"):
        handler(1)
    with pytest.raises(TypeError, match=r"id must be a str.*str\(\)"):
        handler.submit(1, id=7)
    with pytest.raises(TypeError, match="annotation"):
        app.step(name="delay", once_per=by_order)(lambda order: timedelta(order))(1)  # noqa: PLW0108 - names the argument


def test_new_wait_with_a_negative_duration_records_no_deadline(service: Service) -> None:
    job = service.job(lambda _: service.sleep("renewal", -1))
    service.recover()
    assert str(job.info().error).startswith("ValueError: duration")


@pytest.mark.parametrize("method", ["submit", "cancel"])
def test_finally_does_not_change_other_jobs_during_a_suspension(service: Service, method: str) -> None:
    other: Any = service.app.handler(name="rent")(lambda _: service.app.wait_for("end"))

    async def fulfil(order: Any) -> None:
        try:
            await service.nap(order)
        finally:
            name = f"{method}_async" if service.is_async else method
            result = getattr(other, name)(1, id="new") if method == "submit" else getattr(other.job("old"), name)()
            if service.is_async:
                await result

    service.job(fulfil)
    other.submit(1, id="old")
    for pause, expected in (0, ["waiting"]), (DAY, ["waiting"] * 2 if method == "submit" else ["cancelled"]):
        service.recover(pause)
        assert [job.status for job in service.app.jobs(handler=other)] == expected


def test_hook_can_submit_after_its_job_failed(service: Service) -> None:
    alert = service.app.handler(by_order)

    @service.app.around_job
    @contextlib.contextmanager
    def report(job: Any) -> Any:
        try:
            yield
        except Boom:
            alert.submit("failed", id=job.id)

    service.job(Stub(Boom()))
    service.recover()
    assert alert.job("a").info().result == "failed"


def test_call_after_the_handler_returned_is_logged_and_does_not_run(deploy: Deploy) -> None:
    service = deploy(logger=(logger := RecordingLogger()))
    charge, contexts = service.effect(send := Stub(1)), []

    async def fulfil(_: Any) -> None:
        contexts.append(contextvars.copy_context())

    service.job(fulfil)
    service.recover()
    with pytest.raises(BaseException, check=lambda error: not isinstance(error, Exception)):  # noqa: B017 - private
        contexts[0].run(lambda: service.finish(charge(1)))
    assert (send.count, [event.values["op_id"] for event in logger.named("call_dropped")]) == (0, ["a"])
