"""A `permanent` exception of an app's effect after an attempt that may have happened."""

from typing import Any

import pytest

from journal import Accepted, EffectFailedError, EffectUncertainError, EffectUnresolvedError, NotPerformed, Retry
from journal.admin import Admin
from tests.support.apps import DAY, Deploy, Service, by_order, status
from tests.support.stubs import Boom, RecordingLogger, Stub

KEY = ("charge", 1)
GRACE = 60
BACKOFF = 10
"""This is longer than the delay before any retry of these tests."""


class CustomerLeftError(Exception):
    pass


@pytest.fixture
def log() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def service(deploy: Deploy, log: RecordingLogger) -> Service:
    return deploy(logger=log)


@pytest.fixture
def send() -> Stub:
    return Stub(TimeoutError(), CustomerLeftError("the customer has left"), "charged again")


def declare(service: Service, send: Stub, lookup: Stub | None, **options: Any) -> Any:
    return service.effect(send, lookup, once_per=by_order, idempotent=DAY, permanent=CustomerLeftError, **options)


def submit(service: Service, charge: Any) -> Any:
    """Submit a job whose result tells whether it has shipped the order."""

    async def fulfil(order: int) -> str:
        try:
            await charge(order)
        except (EffectFailedError, EffectUncertainError):
            return "cancelled"
        return "shipped"

    return service.call(service.handler(fulfil), "submit", 1, id="a")


def refuse_in_job(service: Service, charge: Any) -> Any:
    job = submit(service, charge)
    service.recover(0, BACKOFF)
    return job


def refuse_directly(service: Service, charge: Any) -> EffectUnresolvedError:
    with pytest.raises(TimeoutError):
        service.finish(charge(1))
    with pytest.raises(EffectUnresolvedError) as caught:
        service.finish(charge(1))
    return caught.value


def outcome(service: Service) -> tuple[str, str | None, Any]:
    record = service.record(KEY)
    return record.phase, record.reason, record.proof


@pytest.mark.parametrize("on_uncertain", ["park", "raise", "continue"])
@pytest.mark.parametrize("answer, delay", [("ch_1", BACKOFF), (None, GRACE)])
def test_job_is_parked_unless_the_lookup_rules_out_a_success(
    service: Service, send: Stub, on_uncertain: str, answer: str | None, delay: int
) -> None:
    job = refuse_in_job(service, declare(service, send, Stub(answer), on_uncertain=on_uncertain))
    service.recover(delay)
    assert (status(job), outcome(service)) == (("parked", "uncertain"), ("uncertain", "refused", answer))

    job.retry()
    service.recover()
    assert status(job) == ("parked", "uncertain")

    service.resolve(KEY, Accepted("ch_1"))
    service.recover()
    assert (job.result(0), send.count) == ("shipped", 2)


@pytest.mark.parametrize("attempts", [2, 3])
def test_job_gets_the_failure_after_the_grace_period(
    service: Service, send: Stub, log: RecordingLogger, attempts: int
) -> None:
    job = refuse_in_job(service, declare(service, send, Stub(NotPerformed()), retry=Retry(attempts, jitter=False)))
    service.recover(GRACE - 1)
    assert status(job) == ("waiting", "grace")

    service.recover(1)

    assert (job.result(0), send.count, len(log.named("effect_failed_in_doubt"))) == ("cancelled", 2, 0)


def test_refusal_does_not_count_as_a_failed_lookup(service: Service, send: Stub) -> None:
    lookup = Stub(Boom(), NotPerformed())
    job = refuse_in_job(service, declare(service, send, lookup, retry=Retry(attempts=2, jitter=False)))

    service.recover(GRACE, BACKOFF)

    assert job.result(0) == "cancelled"


def test_job_gets_the_failure_at_once_without_a_lookup(service: Service, send: Stub, log: RecordingLogger) -> None:
    job = refuse_in_job(service, declare(service, send, None))

    assert (job.result(0), log.only("effect_failed_in_doubt").level) == ("cancelled", "warning")


@pytest.mark.parametrize("on_exhausted, reason", [("park", "retries-exhausted"), ("raise", "uncertain")])
def test_job_is_parked_if_its_lookup_keeps_failing(
    service: Service, send: Stub, on_exhausted: str, reason: str
) -> None:
    charge = declare(service, send, Stub(Boom()), on_exhausted=on_exhausted, on_uncertain="continue")
    job = refuse_in_job(service, charge)

    service.recover(GRACE, GRACE, GRACE)

    assert (status(job), send.count) == (("parked", reason), 2)


def test_job_is_parked_if_a_release_removes_the_lookup(deploy: Deploy, service: Service, send: Stub) -> None:
    refuse_in_job(service, declare(service, send, Stub(NotPerformed())))

    service = deploy()
    job = submit(service, declare(service, send, None, on_uncertain="continue"))
    service.recover(GRACE)

    assert (status(job), outcome(service), send.count) == (("parked", "uncertain"), ("uncertain", "refused", None), 2)


def test_direct_call_raises_for_a_found_result_despite_continue(service: Service, send: Stub) -> None:
    charge = declare(service, send, Stub("ch_1"), on_uncertain="continue")
    refuse_directly(service, charge)

    for _ in range(2):
        with pytest.raises(EffectUncertainError):
            service.finish(charge(1))

    assert (outcome(service), send.count) == (("uncertain", "refused", "ch_1"), 2)


@pytest.mark.parametrize("answer, error_type", [(NotPerformed(), EffectFailedError), (None, EffectUncertainError)])
def test_direct_call_gets_the_outcome_after_the_grace_period(
    service: Service, send: Stub, log: RecordingLogger, answer: Any, error_type: type[Exception]
) -> None:
    charge = declare(service, send, Stub(answer))
    error = refuse_directly(service, charge)
    assert (error.reason, error.retry_at) == ("refusal-unconfirmed", service.clock() + GRACE * 10**9)
    assert isinstance(error.__cause__, CustomerLeftError)

    service.clock.advance(GRACE - 1)
    with pytest.raises(EffectUnresolvedError):
        service.finish(charge(1))
    service.clock.advance(1)
    with pytest.raises(error_type, match="the customer has left"):
        service.finish(charge(1))

    assert (send.count, len(log.named("effect_failed_in_doubt"))) == (2, 0)


@pytest.mark.parametrize("caller", ["cancelled job", "application"])
@pytest.mark.parametrize(
    "answer, expected",
    [
        ("ch_1", ("uncertain", "refused", "ch_1")),
        (NotPerformed(), ("failed", "permanent", None)),
        (None, ("uncertain", "refused", None)),
    ],
    ids=["found", "denial", "None"],
)
def test_worker_settles_a_refusal_that_its_caller_has_left(
    service: Service, send: Stub, log: RecordingLogger, caller: str, answer: Any, expected: Any
) -> None:
    if caller == "application":
        refuse_directly(service, declare(service, send, Stub(NotPerformed(), answer)))
    else:  # The job looks the effect up once before it is cancelled.
        refuse_in_job(service, declare(service, send, Stub(NotPerformed(), NotPerformed(), answer))).cancel()
    service.recover(GRACE - 1)
    assert service.record(KEY).phase == "intent"

    service.recover(1, DAY)

    assert (outcome(service), send.count) == (expected, 2)
    assert not log.named("effect_failed_in_doubt")
    assert Admin(service.app.journal).status().needs_operator is (expected[0] == "uncertain")
