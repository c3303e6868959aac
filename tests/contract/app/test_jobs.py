import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from journal import EffectUnresolvedError, IdentityConflictError, JobCancelledError, NotPerformed
from journal.errors import InvalidCompactionError, InvalidOperationError, JobNotFoundError
from journal.values import JobInfo
from tests.support.apps import DAY, Crash, Deploy, Service, by_order, status
from tests.support.stubs import Boom, RecordingLogger, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, BlockingStub


def test_handler_gets_one_job_per_id(service: Service) -> None:
    handler = service.calling(service.effect(send := Stub(by_order)))
    for _ in range(2):
        handler.submit(1, id="a")
    with pytest.raises(IdentityConflictError):
        handler.submit(2, id="a")
    service.app.journal.append("fulfil", 2, op_id="b")
    assert [job.id for job in service.app.jobs(handler=handler, status="pending")] == ["a", "b"]
    with pytest.raises(TimeoutError):
        service.call(handler.job("a"), "result", 0.001)
    assert (service.recover().completed, service.recover().completed, send.count) == (2, 0, 2)
    assert [job.result for job in service.app.jobs()] == [1, 2]


def test_unknown_job_raises_in_every_method(service: Service) -> None:
    job = service.calling(service.nap).job("missing")
    for method, *arguments in (["info"], ["result"], ["retry"], ["cancel"], ["deliver", "approval"]):
        with pytest.raises(JobNotFoundError):
            service.call(job, method, *arguments)


def test_waiting_and_parked_jobs_delay_no_other(deploy: Deploy) -> None:
    service = deploy(concurrency=1)
    handler = service.calling(service.effect(Stub(1, Boom(), NotPerformed(), 4)))
    jobs = [handler.submit(1, id=name) for name in "abcd"]
    recovered = service.recover()
    assert (recovered.cursor, recovered.completed, recovered.waiting, recovered.parked) == (2, 2, 1, 1)
    jobs[1].cancel()
    assert service.recover(1).cursor == service.app.journal.head()


def test_handler_cannot_become_a_schedule(deploy: Deploy) -> None:
    deploy().job()
    app = deploy().app
    assert app.recover().waiting == 0
    app.schedule(60, name="fulfil")(lambda: None)
    with pytest.raises(ValueError, match="has its jobs in stream 'fulfil'"):
        app.recover()


@pytest.mark.parametrize("error", [Boom(), ExceptionGroup("several", [Boom()]), asyncio.CancelledError()])
def test_handler_exception_is_retried_and_then_parks(service: Service, error: BaseException) -> None:
    job = service.job(body := Stub(error))
    service.recover(0, 1, 2, DAY)
    assert (status(job), body.count) == (("parked", "retries-exhausted"), 3)


def test_jobs_with_equal_values_run_in_order(deploy: Deploy) -> None:
    service = deploy(concurrency=1)
    handler = service.calling(service.effect(send := Stub(1)), service.nap, ordered_by=lambda order: order[0])
    jobs = {name: handler.submit(name, id=name) for name in ("a1", "a2", "a3", "a4", "b1")}
    service.recover()
    jobs["a3"].cancel()
    service.recover()
    assert send.calls == [("a1",), ("b1",)]
    service.recover(DAY)
    assert send.calls[2:] == [("a2",)]
    jobs["a2"].cancel()
    service.recover()
    assert send.calls[3:] == [("a4",)]


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_job_without_an_order_value_holds_all_later_jobs(service: Service, is_cancelled: bool) -> None:
    values = {"a": 1, "c": 3}
    handler = service.calling(service.effect(Stub(1)), ordered_by=values.__getitem__)
    jobs = [handler.submit(name, id=name) for name in "abc"]
    service.recover()
    jobs[1].retry()
    service.recover()
    assert list(map(status, jobs)) == [("completed", None), ("parked", "invalid-operation"), ("pending", None)]
    if is_cancelled:
        jobs[1].cancel()
    else:
        values["b"] = 2
    assert service.recover().completed == (1 if is_cancelled else 2)


def test_cancel_stops_a_pending_job_but_not_a_completed_one(service: Service) -> None:
    handler = service.calling(service.effect(send := Stub(1)))
    first, second = handler.submit(1, id="a"), handler.submit(2, id="b")
    assert service.call(first, "cancel", "fraud")
    service.recover()
    assert (second.cancel(), second.result(0), send.calls) == (False, 1, [(2,)])
    with pytest.raises(JobCancelledError, match="fraud"):
        first.result()


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_cancel_records_the_running_effect_and_starts_nothing_else(service: Service, kind: str) -> None:
    job: Any = service.job(
        service.effect(lambda _: job.cancel("late")), getattr(service, kind)(ship := unused(), name="ship")
    )
    service.recover()
    assert (status(job), service.record(service.charge_key).phase, ship.count) == (("cancelled", "late"), "accepted", 0)


def test_cancelled_job_holds_its_queue_until_its_effect_ends(service: Service) -> None:
    handler = service.calling(service.effect(send := BlockingStub()), ordered_by=lambda _: 0)
    first, second = handler.submit(1, id="a"), handler.submit(2, id="b")
    with service.app.worker():
        send.wait_until_entered()
        first.cancel()
        service.recover()
        assert status(second) == ("pending", None)
        send.open()
        assert service.call(second, "result", TIMEOUT_SECONDS) == "proof"


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_open_intent_of_a_finished_job_is_reconciled(service: Service, is_cancelled: bool) -> None:
    charge = service.effect(send := Stub(Boom()), Stub(NotPerformed()))
    job = service.calling(Stub(charge, service.step(by_order))).submit(1, id="a")
    service.recover()
    if is_cancelled:
        job.cancel()
    else:
        service.recover(60)
        assert job.retry(accept_changes=True)
    service.recover(DAY)
    assert (service.record(service.charge_key).phase, send.count) == ("failed", 1)


@pytest.mark.parametrize("change", [{"name": "pay"}, {"once_per": by_order}])
def test_changed_code_parks_a_job_until_fitting_code_returns(deploy: Deploy, change: Any) -> None:
    send = Stub(1)
    for options, end in [({}, ("waiting", "sleep")), (change, ("parked", "code-changed")), ({}, ("completed", None))]:
        service = deploy()
        job = service.job(service.effect(send, **options), service.nap)
        service.recover(DAY, 0)
        assert (status(job), send.count) == (end, 1)


def test_undecodable_operation_parks_a_job_until_fitting_code_returns(deploy: Deploy) -> None:
    async def strict(order: int) -> None: ...
    async def lenient(order: int | str) -> None: ...

    service = deploy()
    handler = service.handler(strict)
    with pytest.raises(InvalidOperationError):
        handler.submit("text", id="a")
    service.app.journal.append("fulfil", "text", op_id="a")
    assert (service.recover().parked, service.recover().parked) == (1, 0)
    assert status(handler.job("a")) == ("parked", "invalid-operation")
    service = deploy()
    service.handler(lenient)
    assert service.recover().completed == 1


def test_job_that_keeps_dying_runs_alone_and_is_parked(service: Service) -> None:
    company = []

    def die(order: Any) -> Any:
        company.append(len(list(service.app.jobs(status="running"))) - 1)
        raise Crash

    other = service.app.handler(by_order)
    job = service.job(die)
    for number in range(6):
        other.submit(1, id=str(number))
        with pytest.raises(Crash):
            service.recover()
        if job.info().status == "parked":  # One call can claim the job again before it notices the first death.
            break
    assert (status(job), company[3:]) == (("parked", "retries-exhausted"), [0, 0, 0])


def test_maintenance_keeps_what_an_unfinished_job_needs(service: Service) -> None:
    handler = service.calling(service.effect(send := Stub(1)), service.step(Stub(2)), service.nap)
    old, j = handler.submit(1, id="a"), service.app.journal
    for pause in (0, DAY):
        with pytest.raises(InvalidCompactionError, match="unfinished job"):
            j.reset("fulfil")
        assert j.prune_effects(settled_before=service.clock() + 1) == 0
        if not j.path.startswith("postgresql://"):
            j.reindex()
        service.recover(pause)
    assert (j.prune_effects(settled_before=service.clock()), j.reset("fulfil")) == (2, 2)
    new = handler.submit(1, id="a")
    service.recover()
    assert (old.info().status, new.info().status, send.count) == ("completed", "waiting", 2)


def test_every_change_is_a_record_and_a_log_event_without_content(deploy: Deploy) -> None:
    service = deploy(logger=(logger := RecordingLogger()))
    service.calling(service.effect(Stub(Boom()))).submit("hunter2", id="a").deliver("approval", "hunter2")
    service.recover()
    records = {entry.position: entry.kind for entry in service.app.journal.log()}
    assert records == {line.values["position"]: line.values["kind"] for line in logger.lines if "kind" in line.values}
    assert {"durability/job", "durability/park", "durability/event"} <= set(records.values())
    assert logger.only("job_parked").level == "warning"
    assert "hunter2" not in repr(logger.lines)


def test_lookup_hook_surrounds_only_background_lookups(service: Service) -> None:
    seen = []

    @service.app.around_lookup
    @contextlib.contextmanager
    def watch() -> Iterator[None]:
        seen.append("before")
        yield
        seen.append("after")

    charge = service.effect(Stub(Boom()), seen.append, once_per=lambda order: order, grace=0)
    with pytest.raises(EffectUnresolvedError):
        service.finish(charge("order-7"))
    service.job(service.nap)
    service.recover()
    assert seen == ["before", "order-7", "after"]


def test_current_job_is_set_in_a_handler_but_not_in_its_effects(service: Service) -> None:
    charge = service.effect(lambda _: repr(service.app.current_job()))

    async def report(order: int) -> object:
        job = service.app.current_job()
        return [job and job.id, await charge(order)]

    job = service.job(report)
    service.recover()
    assert (job.info().result, service.app.current_job()) == (["a", "None"], None)


def test_hook_sees_failures_but_not_suspensions(service: Service) -> None:
    seen = []

    @service.app.around_job
    @contextlib.contextmanager
    def watch(job: JobInfo) -> Iterator[None]:
        try:
            yield
            seen.append(job.id)
        except Boom:
            seen.append("failed")

    service.job(Stub(Boom(), service.nap))
    assert (service.recover(0, 1, DAY).completed, seen) == (1, ["failed", "a", "a"])
