"""An SDK's error only describes its last request, so it doesn't always prove that nothing happened."""

from collections.abc import Callable
from datetime import timedelta
from http import HTTPStatus
from types import SimpleNamespace
from typing import Any

import pytest

from journal import Committed, EffectFailedError, Intent, Journal, NotPerformed, Retry, RetryAfter
from journal.testing import ManualClock
from tests.contract.recovery.payroll import Payroll
from tests.support.stubs import START_TIME, Stub, raising
from tests.support.threads import wait_until

HOUR = timedelta(hours=1)
KEYS = 23 * HOUR


class Declined(Exception):
    pass


class SoldOut(Declined):
    is_answer = True


class QuotaExceeded(RetryAfter):
    pass


def sdk_error(error_type: type[Exception] = Declined, /, **attributes: object) -> Exception:
    error = error_type("refused")
    vars(error).update(attributes)
    return error


def raised_for(status: int, error_type: type[Exception] = Declined) -> Exception:
    """Return the application's own exception, raised while it handled a client's error."""
    error = error_type("refused")
    error.__context__ = sdk_error(OSError, response=SimpleNamespace(status_code=status))
    return error


class Shop:
    """Charges for one order. A cancellation refunds the charge, and a failed charge undoes the order."""

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        self.j = j
        self.clock = clock
        self.done: list[str] = []
        self.options: dict[str, Any] = {}
        j.append("order-1", "placed", op_id="place")

    def charge_with(self, *answers: object, **options: Any) -> Stub:
        run = Stub(*answers)
        self.options = {"run": run, **options}
        return run

    def cancel(self) -> None:
        self.j.append("order-1", "cancelled", op_id="cancel")

    def work(self, calls: int = 1, pause: timedelta = timedelta(minutes=2)) -> Any:
        """Call `recover` with a pause after each call, and return the last stop."""
        stopped = None
        for _ in range(calls):
            stopped = self.j.recover("orders", intents=self.intents).stopped
            self.clock.advance(pause)
        return stopped

    def is_cancelled(self) -> bool:
        return any(event.data == "cancelled" for event in self.j.read("order-1"))

    def step(self, name: str) -> Intent:
        return Intent(name, lambda: self.done.append(name), idempotent=False)

    def intents(self, event: Committed) -> list[Intent]:
        if event.data == "cancelled":
            try:
                self.j.result("charge")
            except EffectFailedError:
                return []
            return [self.step("refund")]
        defaults: dict[str, Any] = {
            "idempotent": KEYS,
            "reconcile": "repeat",
            "permanent": Declined,
            "give_up_if": self.is_cancelled,
            "on_permanent_failure": lambda _: [self.step("undo")],
        }
        return [Intent("charge", **defaults | self.options)]


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(START_TIME)


@pytest.fixture
def shop(j: Journal, clock: ManualClock) -> Shop:
    return Shop(j, clock)


# RetryAfter


@pytest.mark.parametrize("reconcile", ["repeat", lambda: "ch_1"], ids=["repeat", "lookup"])
@pytest.mark.parametrize("throttle", [RetryAfter, QuotaExceeded])
def test_charge_whose_sdk_retry_was_throttled_is_refunded_after_a_cancellation(
    shop: Shop, reconcile: object, throttle: type[RetryAfter]
) -> None:
    shop.charge_with(throttle(30), "ch_1", reconcile=reconcile)
    shop.work()
    shop.cancel()

    assert (shop.work(), shop.done) == (None, ["refund"])


def test_throttled_attempt_keeps_its_delay_and_names_the_way_to_be_believed(shop: Shop, clock: ManualClock) -> None:
    run = shop.charge_with(RetryAfter(30), "ch_1")
    began = clock.now

    stopped = shop.work(pause=timedelta(seconds=29))

    assert stopped.retry_at == began + timedelta(seconds=30)
    assert "pass not_performed=RetryAfter" in str(stopped)
    assert (shop.work(pause=timedelta(seconds=1)).reason, run.count) == ("failed", 1)
    assert (shop.work(), run.count) == (None, 2)


@pytest.mark.parametrize(
    "options",
    [
        {"not_performed": RetryAfter, "reconcile": Stub(None)},
        {"idempotent": False, "reconcile": Stub(None)},
        {"reconcile": None, "on_uncertain": "stop"},
    ],
    ids=["declared", "only a lookup", "only keys"],
)
def test_throttle_that_is_believed_costs_no_grace_period_and_no_operator(shop: Shop, options: dict[str, Any]) -> None:
    run = shop.charge_with(RetryAfter(1), **options)
    shop.work(pause=timedelta(seconds=1))
    shop.cancel()

    assert (shop.work(), run.count, shop.done) == (None, 1, ["undo"])


def test_reminder_that_continues_is_not_lost_to_a_throttle_that_outlasts_its_key(shop: Shop) -> None:
    reminder = {"on_uncertain": "continue", "on_permanent_failure": None, "idempotent": HOUR}
    shop.charge_with(RetryAfter(2 * HOUR), "sent", reconcile=lambda: None, **reminder)

    shop.work(calls=2, pause=2 * HOUR)

    assert shop.j.result("charge") == "sent"


@pytest.mark.parametrize(
    "reconcile, phase", [("repeat", "uncertain"), (raising(NotPerformed("no such charge")), "accepted")]
)
def test_delay_that_outlasts_the_key_needs_an_operator_unless_a_lookup_can_tell(
    shop: Shop, reconcile: object, phase: str
) -> None:
    shop.charge_with(RetryAfter(2 * HOUR), "ch_1", reconcile=reconcile, idempotent=HOUR)

    shop.work(calls=2, pause=2 * HOUR)

    assert [record.phase for record in shop.j.effects()] == [phase]


TENANTS = [f"firm{number} 1" for number in range(5)]
"""With two workers, four events in doubt reach the limit."""


def fail_one_by_one(payroll: Payroll, wages: list[str]) -> None:
    """Let each wage fail after a healthy one was paid, so that the circuit breaker stays closed."""
    for wage in wages:
        healthy = f"healthy before {wage}"
        payroll.add(healthy)
        payroll.wait_for(healthy)
        payroll.add(wage)
        payroll.wait_for_failure(wage)


@pytest.mark.parametrize("throttle", [RetryAfter, QuotaExceeded])
@pytest.mark.slow
def test_throttled_tenants_do_not_stop_the_healthy_ones(payroll: Payroll, throttle: type[RetryAfter]) -> None:
    payroll.options = {"idempotent": KEYS, "reconcile": "repeat"}
    payroll.freeze(*TENANTS, error=throttle(HOUR))

    with payroll.consumer(concurrency=2):
        fail_one_by_one(payroll, TENANTS)
        payroll.admin.retry_consumer("wages", actor="eve", reason="has the quota been reset?")
        for wage in TENANTS:
            payroll.wait_for_failure(wage, count=2)
        payroll.add("healthy 1")
        payroll.wait_for("healthy 1")


@pytest.mark.slow
def test_brief_outage_does_not_make_throttled_tenants_count_for_the_in_doubt_limit(payroll: Payroll) -> None:
    payroll.options = {"idempotent": KEYS, "reconcile": "repeat"}
    payroll.freeze(*TENANTS, error=RetryAfter(HOUR))
    with payroll.consumer(concurrency=2, retry=Retry(initial=0.001, maximum=0.001)):
        fail_one_by_one(payroll, TENANTS)
        for wage in TENANTS:
            payroll.bank[wage] = Stub(NotPerformed("connection refused"), RetryAfter(HOUR))
        payroll.admin.retry_consumer("wages", actor="eve", reason="has the quota been reset?")
        for wage in TENANTS:
            payroll.wait_for_failure(wage, count=3)

        payroll.add("healthy 1")
        payroll.wait_for("healthy 1")


@pytest.mark.slow
def test_throttled_tenants_whose_lookups_are_throttled_too_do_not_stop_the_healthy_ones(payroll: Payroll) -> None:
    def is_cancelled() -> bool:
        return bool(payroll.calls) and payroll.calls[-1] in TENANTS

    payroll.options = {"idempotent": KEYS, "reconcile": raising(RetryAfter(HOUR))}
    payroll.freeze(*TENANTS, error=RetryAfter(HOUR))
    with payroll.consumer(concurrency=2):
        fail_one_by_one(payroll, TENANTS)
        payroll.options["give_up_if"] = is_cancelled
        payroll.admin.retry_consumer("wages", actor="eve", reason="they have all cancelled")
        for wage in TENANTS:
            assert payroll.wait_for_failure(wage, count=2)["reason"] == "unresolved"
        del payroll.options["give_up_if"]

        payroll.add("healthy 1")
        payroll.wait_for("healthy 1")


@pytest.mark.slow
def test_throttle_does_not_hide_an_earlier_timeout_from_the_in_doubt_limit(payroll: Payroll) -> None:
    payroll.options = {"idempotent": KEYS, "reconcile": "repeat"}
    payroll.freeze(*TENANTS, error=TimeoutError())
    with payroll.consumer(concurrency=2):
        fail_one_by_one(payroll, TENANTS[:4])
        payroll.freeze(*TENANTS, error=RetryAfter(HOUR))
        payroll.admin.retry_consumer("wages", actor="eve", reason="is it back?")
        for wage in TENANTS[:4]:
            payroll.wait_for_failure(wage, count=2)

        wait_until(lambda: all(cursor.is_at_limit for cursor in payroll.admin.status().cursors))


# Statuses under "repeat"

DOUBTFUL_AT_ONCE = {
    "408": sdk_error(status=408),
    "409": raised_for(409),
    "429": sdk_error(http_status=429),
    "499 of a gateway": raised_for(499),
    "503": sdk_error(response={"ResponseMetadata": {"HTTPStatusCode": 503}}),
    "enum": sdk_error(status_code=HTTPStatus.CONFLICT),
}
DOUBTFUL_AFTER_A_TIMEOUT = {
    "Adyen's 422": sdk_error(status_code=422),
    "botocore's 400": sdk_error(response={"ResponseMetadata": {"HTTPStatusCode": 400}}),
    "Square's 401": sdk_error(status_code=401),
    "403": raised_for(403),
    "404": raised_for(404),
    "407": raised_for(407),
}


@pytest.mark.parametrize("name", DOUBTFUL_AT_ONCE)
def test_status_that_can_follow_a_success_is_no_answer_even_at_the_first_attempt(shop: Shop, name: str) -> None:
    shop.charge_with(DOUBTFUL_AT_ONCE[name], "ch_1")
    shop.work()
    shop.cancel()

    assert (shop.work(), shop.done) == (None, ["refund"])


@pytest.mark.parametrize("name", DOUBTFUL_AFTER_A_TIMEOUT)
def test_status_that_need_not_come_from_the_key_is_no_answer_after_a_timeout(shop: Shop, name: str) -> None:
    shop.charge_with(TimeoutError(), DOUBTFUL_AFTER_A_TIMEOUT[name], "ch_1")

    assert (shop.work(calls=3), shop.j.result("charge"), shop.done) == (None, "ch_1", [])


@pytest.mark.parametrize("name", DOUBTFUL_AFTER_A_TIMEOUT)
def test_the_same_status_is_believed_at_the_first_attempt(shop: Shop, name: str) -> None:
    shop.charge_with(DOUBTFUL_AFTER_A_TIMEOUT[name])

    assert (shop.work(), shop.done) == (None, ["undo"])


class Unreadable(Declined):
    @property
    def response(self) -> object:
        raise RuntimeError("the response has been closed")


def with_cycle() -> Exception:
    error, cause = Declined(), OSError()
    error.__cause__, cause.__cause__ = cause, error
    return error


ANSWERS = {
    "402": sdk_error(http_status=402),
    "own exception for a 422": raised_for(422),
    "not an HTTP status": sdk_error(status=3),
    "too high": sdk_error(status_code=4005),
    "text": sdk_error(status="declined"),
    "attribute that raises": Unreadable(),
    "cycle of causes": with_cycle(),
    "declared, for a 409": raised_for(409, SoldOut),
    "declared, with a 409": sdk_error(SoldOut, status_code=409),
}


@pytest.mark.parametrize("name", ANSWERS)
def test_decline_is_final_after_a_timeout(shop: Shop, name: str) -> None:
    shop.charge_with(TimeoutError(), ANSWERS[name])

    assert (shop.work(calls=2), shop.done) == (None, ["undo"])


def test_status_is_found_inside_the_error_of_a_task_group(shop: Shop) -> None:
    error = Declined()
    error.__context__ = ExceptionGroup("a task has failed", [sdk_error(OSError, status=429)])
    shop.charge_with(error, "ch_1")

    assert (shop.work(calls=2), shop.done) == (None, [])


@pytest.mark.parametrize("options", [{"reconcile": Stub(None)}, {"idempotent": False, "reconcile": None}])
def test_status_is_not_read_without_repeat(shop: Shop, options: dict[str, Any]) -> None:
    shop.charge_with(sdk_error(status_code=409), **options)

    assert (shop.work(), shop.done) == (None, ["undo"])


def test_declared_answer_does_not_overrule_a_lookup(shop: Shop) -> None:
    shop.charge_with(TimeoutError(), SoldOut(), reconcile=lambda: "ch_1")

    assert (shop.work(calls=3).reason, shop.done) == ("uncertain", [])


def test_declared_answer_does_not_overrule_an_expired_key(shop: Shop, clock: ManualClock) -> None:
    def answer_too_late() -> None:
        clock.advance(KEYS)
        raise SoldOut

    shop.charge_with(TimeoutError())
    shop.work()
    shop.options["run"] = answer_too_late

    assert (shop.work(calls=2).reason, shop.done) == ("uncertain", [])


@pytest.mark.parametrize("message", ["sold out", "x" * 5_000], ids=["short", "long"])
def test_overruled_exception_says_why_and_names_the_cure(payroll: Payroll, message: str) -> None:
    error = Declined(message)
    error.__cause__ = sdk_error(OSError, status=409)
    payroll.options = {"idempotent": KEYS, "reconcile": "repeat", "permanent": Declined}
    payroll.freeze("ann 1", error=error)
    payroll.add("ann 1")

    stopped = payroll.recover().stopped

    (record,) = payroll.j.effects()
    (line,) = payroll.log.named("effect_failed")
    (cursor,) = payroll.admin.status().cursors
    for text in (str(stopped), record.error, line.values["error"], cursor.error):
        assert "because status 409 can hide a request that succeeded" in str(text)
        assert "is_answer = True" in str(text)


def test_explanation_does_not_stick_to_an_exception_that_is_raised_again(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    throttle = RetryAfter(1)
    j.append("order-1", "placed", op_id="place")
    j.recover(0, intents=lambda _: [Intent("charge", raising(throttle), idempotent=KEYS, reconcile="repeat")])

    with pytest.raises(EffectFailedError) as raised:
        j.effect("mail", raising(throttle))

    assert "unknown" not in str(raised.value)
