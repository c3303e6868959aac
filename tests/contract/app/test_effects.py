"""Effects and steps inside a job."""

import contextlib
import itertools
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from journal import (
    Accepted,
    EffectFailedError,
    EffectUncertainError,
    JobParkedError,
    NotPerformed,
    Retry,
    current_attempt,
)
from tests.support.apps import DAY, Crash, Deploy, Service, by_order, status
from tests.support.stubs import Boom, Stub
from tests.support.threads import BackgroundCall, BlockingStub


def test_replay_returns_recorded_results_and_ignores_arguments_that_are_not_compared(service: Service) -> None:
    send, compute, numbers = Stub("ch_1"), Stub(7), itertools.count()
    charge, quote = service.effect(send, match=[]), service.step(compute, match=[])

    async def fulfil(order: Any) -> Any:
        results = [await charge(next(numbers)), await quote(next(numbers))]
        await service.nap(order)
        return results

    job = service.job(fulfil)
    service.recover(0, DAY)
    assert (service.call(job, "result", 0), send.count, compute.count) == (["ch_1", 7], 1, 1)


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_key_is_shared_by_jobs_and_direct_calls_and_binds_arguments(service: Service, kind: str) -> None:
    function = getattr(service, kind)(body := Stub("x"), once_per=lambda: ("shared", 1))
    assert service.finish(function(1)) == "x"
    handler = service.calling(function, function)
    same, different = handler.submit(1, id="a"), handler.submit(2, id="b")
    service.recover()
    assert (same.result(0), status(different), body.count) == ("x", ("parked", "conflict"), 1)


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_only_the_first_call_of_a_replay_skips_the_argument_check(service: Service, kind: str) -> None:
    function = getattr(service, kind)(Stub("x"), once_per=lambda: 1)
    job = service.job(function, service.nap, lambda _: function(2))
    service.recover(0, DAY)
    assert status(job) == ("parked", "conflict")


@pytest.mark.parametrize(
    "kind,error,options",
    [
        ("effect", NotPerformed(), {}),
        ("effect", Boom(), {"not_performed": Boom}),
        ("effect", Boom(), {"idempotent": "forever"}),
        ("step", Boom(), {}),
    ],
)
def test_retry_schedule_and_budget_hold_across_restarts(
    deploy: Deploy, kind: str, error: Exception, options: Any
) -> None:
    body = Stub(error, error, error, error, "done")

    def restart(pause: float) -> tuple[Service, Any]:
        service = deploy()
        function = getattr(service, kind)(body, **options)

        async def fulfil(order: Any) -> Any:
            with contextlib.suppress(Exception):
                return await function(order)

        job = service.job(fulfil)
        service.recover(pause)
        return service, job

    for pause, count in [(0, 1), (0.5, 1), (0.5, 2), (1.5, 2), (0.5, 3)]:
        restart(pause)
        assert body.count == count
    service, job = restart(DAY)
    assert (status(job), body.count) == (("parked", "retries-exhausted"), 3)
    assert [service.call(job, "retry") for _ in range(2)] == [True, False]
    service.recover(0, 1)
    assert job.result(0) == "done"


@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_permanent_failure_is_repeated_only_after_resolve(service: Service, idempotent: Any) -> None:
    send = Stub(Boom(), "ch_1")
    job = service.job(service.effect(send, permanent=Boom, not_performed=Boom, idempotent=idempotent))
    service.recover()
    job.retry()
    service.recover()
    assert (status(job), job.info().key, send.count) == (("parked", "error"), service.charge_key, 1)
    service.resolve(service.charge_key, NotPerformed())
    service.recover()
    assert job.result(0) == "ch_1"


def test_proof_counts_within_grace(service: Service) -> None:
    job = service.job(service.effect(send := Stub(Boom()), lookup := Stub("ch_1")))
    service.recover()
    assert (status(job), lookup.count) == (("waiting", "retry"), 0)
    service.recover(1)
    assert (job.result(0), send.count, lookup.calls) == ("ch_1", 1, [(1,)])


@pytest.mark.parametrize(
    "answer,end,runs", [(None, ("parked", "uncertain"), 1), (NotPerformed(), ("completed", None), 2)]
)
def test_negative_answer_counts_only_after_grace(service: Service, answer: Any, end: Any, runs: int) -> None:
    job = service.job(service.effect(send := Stub(Boom(), "ch_1"), Stub(answer)))
    service.recover(0, 59)
    assert (status(job), job.info().due_at, send.count) == (("waiting", "grace"), service.clock() + 10**9, 1)
    service.recover(1)
    assert (status(job), send.count) == (end, runs)


@pytest.mark.parametrize("option", ["permanent", "not_performed"])
def test_failed_lookups_have_their_own_budget(service: Service, option: str) -> None:
    job = service.job(service.effect(send := Stub(TimeoutError()), lookup := Stub(Boom()), **{option: Boom}))
    service.recover(*[DAY] * 6)
    assert (status(job), send.count, lookup.count) == (("parked", "retries-exhausted"), 1, 3)


def test_cancelled_lookup_stops_waiting_and_its_answer_is_ignored(service: Service) -> None:
    waits = []

    def find(_order: int) -> None:
        signal = current_attempt().signal
        waits.append(signal.wait(0))
        signal.cancel()  # As the journal does at the deadline, which is always 30 seconds in an app.
        waits.append(signal.wait(DAY))
        raise NotPerformed

    service.job(service.effect(send := Stub(TimeoutError()), find))
    service.recover(*[DAY] * 6)
    assert (waits, send.count) == ([False, True] * 3, 1)


def test_last_run_is_reconciled_but_not_repeated(service: Service) -> None:
    job = service.job(service.effect(send := Stub(Boom()), Stub(NotPerformed())))
    service.recover(*[DAY] * 5)
    assert (status(job), send.count, service.record(service.charge_key).phase) == (
        ("parked", "retries-exhausted"),
        3,
        "failed",
    )


def test_interrupted_runs_count(service: Service) -> None:
    job = service.job(service.effect(send := Stub(Crash()), idempotent="forever", retry=Retry(attempts=1)))
    with pytest.raises(Crash):
        service.recover()
    service.recover()
    assert (status(job), send.count) == (("parked", "retries-exhausted"), 1)


def test_effect_is_not_repeated_after_its_idempotency_window(service: Service) -> None:
    job = service.job(service.effect(send := Stub(Boom()), idempotent=timedelta(hours=23)))
    service.recover(0, 1, DAY)
    assert (status(job), send.count) == (("parked", "uncertain"), 2)


@pytest.mark.parametrize("outcome,result", [(Accepted("found"), "found"), (NotPerformed(), "again"), (None, "again")])
def test_resolving_or_clearing_an_uncertain_effect_resumes_its_job(service: Service, outcome: Any, result: str) -> None:
    job = service.job(service.effect(Stub(Boom(), "again")))
    service.recover()
    job.retry()
    service.recover()
    with pytest.raises(JobParkedError, match="uncertain"):
        service.call(job, "result")
    if outcome is None:
        service.app.journal.clear_effect(service.charge_key, reason="checked")
    else:
        service.resolve(service.charge_key, outcome)
    service.recover()
    assert job.result(0) == result


@pytest.mark.parametrize("options", [{"on_uncertain": "raise"}, {"permanent": Boom}])
def test_resolve_and_repeat_just_before_parking_is_not_lost(service: Service, options: Any) -> None:
    charge = service.effect(Stub(Boom()), **options)

    async def fulfil(order: Any) -> Any:
        try:
            return await charge(order)
        except (EffectUncertainError, EffectFailedError):
            service.resolve(service.charge_key, NotPerformed())
            service.app.journal.effect(service.charge_key, run=lambda: "repeated")
            raise

    job = service.job(fulfil)
    service.recover()
    assert job.result(0) == "repeated"


def test_resolve_just_before_parking_is_not_lost(service: Service) -> None:
    charge = service.effect(Stub(Boom()), on_uncertain="raise")

    async def fulfil(order: Any) -> Any:
        try:
            return await charge(order)
        except EffectUncertainError:
            service.resolve(service.charge_key, Accepted("found"))
            raise

    job = service.job(fulfil)
    service.recover()
    assert job.result(0) == "found"


@pytest.mark.parametrize("outcome", [Accepted("found"), NotPerformed()])
@pytest.mark.parametrize(
    "options,expected",
    [
        ({"permanent": Boom}, EffectFailedError),
        ({"on_uncertain": "raise"}, EffectUncertainError),
        ({"on_uncertain": "continue"}, None),
    ],
)
def test_outcome_that_a_job_acted_on_survives_resolve(
    service: Service, options: Any, expected: Any, outcome: Any
) -> None:
    charge, seen = service.effect(send := Stub(Boom()), **options), []

    async def attempt(order: Any) -> Any:
        try:
            seen.append(await charge(order))
        except Exception as error:
            seen.append(type(error))

    service.job(attempt, service.nap)
    service.recover()
    service.resolve(service.charge_key, outcome)
    assert (service.recover(DAY).completed, seen, send.count) == (1, [expected] * 2, 1)


@pytest.mark.parametrize(
    "answers,end",
    [
        ((), ("parked", "uncertain")),
        ((NotPerformed(),), ("parked", "uncertain")),
        ((None, "ch_1"), ("completed", None)),
    ],
)
def test_unstorable_success_is_never_repeated(service: Service, answers: Any, end: Any) -> None:
    send, lookup = Stub(object()), Stub(*answers) if answers else None
    job = service.job(service.effect(send, lookup, idempotent="forever", on_uncertain="continue"))
    service.recover(0, DAY)
    assert (status(job), send.count) == (end, 1)


def test_code_inside_an_effect_is_outside_the_job(service: Service) -> None:
    job = service.job(service.effect(lambda _: service.app.sleep("inner", 1), idempotent="forever"))
    service.recover()
    assert "outside a job" in job.info().error


def test_key_in_flight_elsewhere_suspends_the_job(service: Service) -> None:
    charge = service.effect(send := BlockingStub(), once_per=by_order)
    job, direct = service.job(charge), BackgroundCall(lambda: service.finish(charge(1)))
    send.wait_until_entered()
    service.recover(0, DAY)
    held = status(job)
    send.open()
    direct.result()
    service.recover()
    assert (held, job.result(0), send.count) == (("waiting", "in-flight"), "proof", 1)


@pytest.mark.lmdb
def test_unconfirmed_restore_holds_jobs(deploy: Deploy, tmp_path: Path) -> None:
    deploy().app.journal.backup(tmp_path / "copy")
    service = deploy(tmp_path / "copy")
    job = service.job(service.effect(send := Stub("ch_1")))
    service.recover(*[DAY] * 4)
    assert (status(job), send.count) == (("waiting", "restored"), 0)
    service.app.journal.confirm_restored(without_logs=True)
    assert service.recover().completed == 1
