"""An `Intent` without `idempotent`, `reconcile` or `on_uncertain`, at a provider that doesn't ignore repeats."""

import asyncio
import re
from collections.abc import Callable
from datetime import timedelta
from typing import Any
from uuid import UUID

import pytest

import journal
from journal import Accepted, Intent, Journal, NotPerformed, Settled
from journal.errors import EffectConflictError
from journal.values import EffectRecord
from tests.support.journals import wait_for_waiters
from tests.support.operators import BY
from tests.support.stubs import Clock, Crash, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub

DAY_NS = 86_400 * 10**9


def recover(j: Journal, run: Callable[[], Any], key: Any = "charge", declares: Any = None, **options: Any) -> Settled:
    j.append("order", "placed", op_id="request")
    return j.recover("payments", intents=lambda _: [Intent(key, run, **declares or {})], start="beginning", **options)


def reason_of(settled: Settled) -> str | None:
    return settled.stopped.reason if settled.stopped else None


def printed_call(settled: Settled) -> str:
    (call,) = re.findall("`(.*)`", str(settled.stopped))
    return str(call)


def retry_only_pending(_: Intent, record: EffectRecord | None) -> str:
    return "skip" if record is not None and record.phase == "failed" else "retry"


def test_timeout_is_never_repeated(j: Journal) -> None:
    charge = Stub(TimeoutError(), "receipt")
    assert [reason_of(recover(j, charge)) for _ in range(3)] == ["unresolved", "uncertain", "uncertain"]
    assert charge.count == 1
    assert j.admin.status().needs_operator


def test_interrupted_attempt_is_never_repeated(j: Journal) -> None:
    charge = Stub(Crash(), "receipt")
    with pytest.raises(Crash):
        recover(j, charge)
    assert reason_of(recover(j, charge)) == "uncertain"
    assert charge.count == 1


def test_not_performed_is_retried(j: Journal) -> None:
    charge = Stub(NotPerformed("no connection"), "receipt")
    assert [reason_of(recover(j, charge)) for _ in range(2)] == ["failed", None]
    assert j.result("charge") == "receipt"


@pytest.mark.parametrize("on_unresolved", [None, "retry"])
@pytest.mark.parametrize("on_uncertain, reason", [("stop", "uncertain"), ("continue", None)])
def test_lone_on_uncertain_is_never_repeated(j: Journal, on_unresolved: Any, on_uncertain: str, reason: Any) -> None:
    mail = Stub(TimeoutError(), "sent")
    options: dict[str, Any] = {"declares": {"on_uncertain": on_uncertain}, "on_unresolved": on_unresolved}
    recover(j, mail, **options)
    assert reason_of(recover(j, mail, **options)) == reason
    assert mail.count == 1


@pytest.mark.parametrize(
    "before, now, reason, requests",
    [("retry", "retry", None, 2), (None, "retry", "uncertain", 1), ("retry", None, "uncertain", 1)],
)
def test_repeat_needs_on_unresolved_in_both_calls(
    j: Journal, before: Any, now: Any, reason: Any, requests: int
) -> None:
    charge = Stub(TimeoutError(), "receipt")
    recover(j, charge, on_unresolved=before)
    assert reason_of(recover(j, charge, on_unresolved=now)) == reason
    assert charge.count == requests


def test_on_unresolved_does_not_repeat_after_a_day(j: Journal, clock: Clock) -> None:
    charge = Stub(TimeoutError(), "receipt")
    recover(j, charge, on_unresolved="retry")
    clock.advance(DAY_NS)
    assert reason_of(recover(j, charge, on_unresolved="retry")) == "uncertain"
    assert charge.count == 1


def test_policy_retries_a_pending_record_and_skips_a_failed_one(j: Journal) -> None:
    charge = Stub(Crash(), TimeoutError(), "receipt")
    with pytest.raises(Crash):
        recover(j, charge, on_unresolved=retry_only_pending)
    assert [reason_of(recover(j, charge, on_unresolved=retry_only_pending)) for _ in range(2)] == ["failed", "skipped"]
    assert charge.count == 2


def test_run_effect_retries_without_options(j: Journal) -> None:
    charge = Stub(TimeoutError(), "receipt")
    with pytest.raises(TimeoutError):
        j.run_effect("charge", charge)
    assert j.run_effect("charge", charge) == "receipt"


@pytest.mark.parametrize("is_recover_first", [False, True])
def test_run_effect_and_recover_share_a_running_attempt(j: Journal, is_recover_first: bool) -> None:
    charge = BlockingStub("receipt")
    calls: list[Callable[[], Any]] = [lambda: j.run_effect("charge", charge), lambda: reason_of(recover(j, charge))]
    first = BackgroundCall(calls[is_recover_first])
    charge.wait_until_entered()
    second = BackgroundCall(calls[not is_recover_first])
    wait_for_waiters(j, 1)
    charge.open()
    assert {first.result(), second.result()} == {"receipt", None}
    assert charge.count == 1


def test_run_effect_shares_an_attempt_that_follows_another_effect(j: Journal) -> None:
    charge = BlockingStub("receipt")
    j.append("order", "placed", op_id="request")
    first = BackgroundCall(lambda: j.recover(0, intents=lambda _: [Intent("hold", str), Intent("charge", charge)]))
    charge.wait_until_entered()
    second = BackgroundCall(lambda: j.run_effect("charge", unused()))
    wait_for_waiters(j, 1)
    charge.open()
    assert (first.result().ran, second.result()) == (2, "receipt")


def test_intent_that_can_give_up_is_not_repeated_by_on_unresolved(j: Journal) -> None:
    charge = Stub(TimeoutError(), "receipt")
    options: dict[str, Any] = {"declares": {"give_up_if": lambda: False}, "on_unresolved": "retry"}
    assert [reason_of(recover(j, charge, **options)) for _ in range(2)] == ["unresolved", "uncertain"]
    assert charge.count == 1


def test_run_effect_does_not_repeat_the_attempt_of_a_bare_intent(j: Journal) -> None:
    charge = Stub(TimeoutError(), "receipt")
    recover(j, charge)
    with pytest.raises(journal.EffectUnresolvedError) as raised:
        j.run_effect("charge", charge)
    assert (raised.value.reason, charge.count) == ("uncertain", 1)


def test_adding_idempotent_does_not_repeat_an_earlier_attempt(j: Journal) -> None:
    charge = Stub(TimeoutError(), "receipt")
    recover(j, charge)
    stop = recover(j, charge, declares={"idempotent": timedelta(hours=23)}).stopped
    assert stop is not None
    assert isinstance(stop.error, EffectConflictError)
    assert charge.count == 1


def test_adding_a_lookup_settles_an_attempt_that_could_have_been_repeated(j: Journal) -> None:
    recover(j, Stub(TimeoutError()), on_unresolved="retry")
    assert recover(j, unused(), declares={"reconcile": lambda: "receipt"}).reconciled == 1


@pytest.mark.parametrize("calls", [1, 2])
@pytest.mark.parametrize(
    "key", ["it's", ("order", UUID(int=7), 1), ("mail", "ann@example.com")], ids=["text", "uuid", "masked"]
)
def test_printed_call_lets_a_corrected_function_run(key: Any, calls: int) -> None:
    typo, charge = Stub(NameError("name 'bnak' is not defined")), Stub("receipt")
    with journal.open(":memory:") as j:
        for _ in range(2):  # The first correction has a typo too.
            settled = [recover(j, typo, key) for _ in range(calls)][-1]
            assert "With idempotent=timedelta(hours=23), the journal would have retried" in str(settled.stopped)
            exec(printed_call(settled), {"journal": journal, "j": j, "settled": settled})
        assert recover(j, charge, key).stopped is None
    assert (typo.count, charge.count) == (2, 1)


def test_printed_call_works_on_an_event_loop() -> None:
    charge = Stub(NameError("name 'bnak' is not defined"), "receipt")

    async def main() -> None:
        async with journal.open_async(":memory:") as j:
            await j.append("order", "placed", op_id="request")
            settled = await j.recover(0, intents=lambda _: [Intent("charge", charge)])
            names: dict[str, Any] = {"asyncio": asyncio, "journal": journal, "j": j}
            exec(f"async def pasted(): {printed_call(settled)}", names)
            await names["pasted"]()
            assert (await j.recover(0, intents=lambda _: [Intent("charge", charge)])).ran == 1

    asyncio.run(main())


def test_accepting_the_effect_continues_without_a_request(j: Journal) -> None:
    charge = Stub(TimeoutError())
    assert "pass journal.Accepted(result)" in str(recover(j, charge).stopped)
    j.admin.resolve("charge", Accepted("receipt"), **BY)
    assert recover(j, charge).reused == 1
    assert charge.count == 1
