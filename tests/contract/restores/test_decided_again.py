"""Work that a restore has lost is done again, but gets other keys or takes another path."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from journal import EffectFailedError, NotPerformed, Retry, errors
from journal.admin import Admin
from journal.testing import fast_forward
from tests.support.restores import Placed, Shop, refuse

OPTIONS: dict[str, dict[str, Any]] = {
    "default": {},
    "continue": {"on_uncertain": "continue"},
    "raise": {"on_exhausted": "raise", "on_uncertain": "raise"},
    "idempotent": {"idempotent": "forever"},
    "once_per": {"once_per": lambda order: order, "on_uncertain": "continue"},
}
with_each_option = pytest.mark.parametrize("options", OPTIONS.values(), ids=list(OPTIONS))


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    target = request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "first"
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [target, tmp_path / "second"])


def effect(shop: Shop, name: str, *attempts: Callable[[], object], has_lookup: bool = True, **options: Any) -> Any:
    """Declare an effect. Its first attempts call one of `attempts` each, which may raise, before they send."""
    remaining = list(attempts)

    def send(order: str) -> str:
        if remaining:
            remaining.pop(0)()
        return shop.send(name)

    def find(order: str) -> str:
        if name not in shop.sent:
            raise NotPerformed("unknown")
        return name

    declared = shop.app.effect(name=name, permanent=PermissionError, **options)(send)
    if has_lookup:
        declared.reconcile(find)
    return declared


def decline() -> None:
    raise PermissionError("no such address")


def time_out() -> None:
    raise TimeoutError


def submit(shop: Shop, function: Callable[[Any], object], name: str = "order") -> Any:
    handler: Any = shop.app.handler(name=name)(function)
    return handler.submit(Placed(), id="7")


def work(shop: Shop) -> list[str]:
    """Run the jobs, and return their statuses."""
    fast_forward(shop.app, shop.clock)
    return sorted(job.status for job in shop.app.jobs())


def lose_work(shop: Shop) -> None:
    shop.lose(lambda: work(shop))
    shop.j.confirm_restored(logs=shop.logs)


def release_held_call(shop: Shop) -> None:
    (held,) = shop.app.jobs(status="parked")
    assert Admin(shop.j).retry(held.handler, held.id, accept_changes="as-new", actor="ann", reason="checked")


# An event gets another ID


def place(shop: Shop, op_id: str, stream: str = "order") -> list[str]:
    shop.j.append(stream, Placed(), op_id=op_id)
    return work(shop)


def lose_reaction(shop: Shop, react: Callable[[Any], object]) -> None:
    shop.app.reaction(Placed, name="fulfil")(react)
    work(shop)
    shop.back_up()
    place(shop, "lost")
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs)


@with_each_option
def test_reaction_does_not_repeat_its_call_for_an_event_with_a_new_id(shop: Shop, options: Any) -> None:
    ship = effect(shop, "ship", **options)
    lose_reaction(shop, lambda _: ship("7"))
    assert place(shop, "again") == ["completed" if "once_per" in options else "parked"]
    assert shop.sent == ["ship"]


def test_answer_survives_reading_the_same_logs_again(shop: Shop) -> None:
    ship = effect(shop, "ship", has_lookup=False)
    mail = effect(shop, "mail", has_lookup=False)
    lose_reaction(shop, lambda event: ship("7") if event.op_id == "lost" else mail("7"))
    assert place(shop, "first") == ["parked"]
    release_held_call(shop)
    shop.j.confirm_restored(logs=shop.logs)
    assert place(shop, "second") == ["completed"] * 2
    assert shop.sent == ["ship", "mail", "mail"]


def test_logged_call_does_not_hold_the_reaction_to_another_stream(shop: Shop) -> None:
    ship = effect(shop, "ship", has_lookup=False)
    lose_reaction(shop, lambda _: ship("7"))
    assert place(shop, "new", stream="other") == ["completed"]


def test_logged_call_that_was_redone_holds_nothing(shop: Shop) -> None:
    ship = effect(shop, "ship", has_lookup=False, idempotent="forever")
    lose_reaction(shop, lambda _: ship("7"))
    place(shop, "lost")
    assert place(shop, "new") == ["completed"] * 2


# A job takes another path


def submit_choice(shop: Shop, first: Callable[[str], object], second: Callable[[str], object]) -> None:
    """Submit a job that calls `first`, or `second` if it decides again."""
    stock = [True, False]
    in_stock = shop.app.step(name="in_stock")(lambda: stock.pop(0))
    submit(shop, lambda _: first("7") if in_stock() else second("7"))


@with_each_option
def test_job_on_another_path_parks_until_each_function_is_approved(shop: Shop, options: Any) -> None:
    ship, refund, mail = (effect(shop, name, **options) for name in ("ship", "refund", "mail"))
    submit_choice(shop, ship, lambda order: [refund(order), mail(order)])
    lose_work(shop)
    assert (work(shop), shop.sent) == (["parked"], ["ship"])
    release_held_call(shop)
    assert (work(shop), shop.sent) == (["parked"], ["ship", "refund"])
    release_held_call(shop)
    assert (work(shop), shop.sent) == (["completed"], ["ship", "refund", "mail"])


@pytest.mark.parametrize("first, status", [(time_out, "parked"), (refuse, "completed"), (decline, "completed")])
def test_logged_call_holds_another_path_only_if_an_attempt_may_have_happened(
    shop: Shop, first: Callable[[], None], status: str
) -> None:
    ship = effect(shop, "ship", first, refuse, has_lookup=False, idempotent="forever", retry=Retry(attempts=2))
    submit_choice(shop, ship, effect(shop, "refund"))
    lose_work(shop)
    assert work(shop) == [status]


def submit_order(shop: Shop, ship: Callable[[str], object]) -> Any:
    """Submit a job that refunds the order if `ship` fails."""
    refund = effect(shop, "refund")

    def order(_: Placed) -> None:
        try:
            ship("7")
        except EffectFailedError:
            refund("7")

    return submit(shop, order)


@pytest.mark.parametrize("idempotent", [False, "forever"])
@pytest.mark.parametrize("is_in_backup", [False, True])
def test_exhausted_call_is_held_if_its_job_has_compensated(shop: Shop, idempotent: Any, is_in_backup: bool) -> None:
    retry = Retry(attempts=2)
    submit_order(shop, effect(shop, "ship", refuse, refuse, on_exhausted="raise", retry=retry, idempotent=idempotent))
    if is_in_backup:
        shop.app.recover()
    lose_work(shop)
    assert (work(shop), shop.sent) == (["parked"], ["refund"])


# A permanent failure


@with_each_option
def test_logged_permanent_failure_is_recorded_again(shop: Shop, options: Any) -> None:
    submit_order(shop, effect(shop, "ship", decline, **options))
    lose_work(shop)
    assert (work(shop), shop.sent) == (["completed"], ["refund"])
    (failed,) = shop.j.effects(phase="failed")
    assert (failed.reason, failed.error) == ("permanent", "PermissionError: no such address")
    assert "Traceback" not in shop.logs[0].read_text()
    shop.j.confirm_restored(logs=shop.logs)
    assert Admin(shop.j).status().lost_effects == 0


@with_each_option
@pytest.mark.parametrize("has_lookup", [False, True])
def test_logged_permanent_failure_ends_the_open_attempt_in_the_backup(
    shop: Shop, options: Any, has_lookup: bool
) -> None:
    def back_up_and_decline() -> None:
        shop.back_up()
        decline()

    submit_order(shop, effect(shop, "ship", back_up_and_decline, has_lookup=has_lookup, **options))
    work(shop)
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs)
    assert (work(shop), shop.sent) == (["completed"], ["refund"])
    assert Admin(shop.j).status().lost_effects == 0
    assert not list(shop.j.verify(deep=True))


@pytest.mark.parametrize("first", [time_out, refuse])
def test_logged_permanent_failure_prevents_the_retry_of_an_idempotent_effect(
    shop: Shop, first: Callable[[], None]
) -> None:
    submit_order(shop, effect(shop, "ship", first, decline, has_lookup=False, idempotent="forever"))
    shop.app.recover()
    lose_work(shop)
    assert (work(shop), shop.sent) == (["completed"], ["refund"])


def test_found_result_makes_a_logged_permanent_failure_uncertain(shop: Shop) -> None:
    submit_order(shop, effect(shop, "ship", decline))
    lose_work(shop)
    shop.send("ship")
    assert work(shop) == ["parked"]
    assert [record.reason for record in shop.j.effects()] == ["found-after-refusal"]


def test_async_job_gets_its_failure_again_and_is_held_on_another_path(shop: Shop) -> None:
    refused = {"express"}

    @shop.app.effect(once_per=lambda what: what, permanent=PermissionError, on_uncertain="continue")
    async def send(what: str) -> None:
        await asyncio.sleep(0)
        if what in refused:
            decline()
        shop.send(what)

    async def order(_: Placed) -> None:
        await shop.app.sleep_async("packing", 1)
        with contextlib.suppress(EffectFailedError):
            await send("express")
        await send("refund" if shop.sent else "ship")

    submit(shop, order)
    lose_work(shop)
    refused.clear()
    assert (work(shop), shop.sent) == (["parked"], ["ship"])
    assert [record.phase for record in shop.j.effects()] == ["failed"]


# Before the confirmation


@with_each_option
def test_direct_call_accepts_no_found_result_before_the_confirmation(shop: Shop, options: Any) -> None:
    mail = effect(shop, "mail", **{"once_per": lambda order: order, **options})
    shop.lose(lambda: mail("last week"))
    with pytest.raises(errors.EffectUnresolvedError) as raised:
        mail("today")
    assert raised.value.reason == "restored"
    assert list(shop.j.effects()) == []


@pytest.mark.parametrize("first_repeat", [decline, refuse, time_out])
def test_logged_success_does_not_become_a_permanent_failure(shop: Shop, first_repeat: Callable[[], None]) -> None:
    attempts = (lambda: None, first_repeat, decline)
    ship = effect(
        shop, "ship", *attempts, has_lookup=False, idempotent="forever", retry=Retry(attempts=2), on_exhausted="raise"
    )

    def order(_: Placed) -> None:
        try:
            ship("7")
        except EffectFailedError:
            shop.send("refund")

    submit(shop, order)
    lose_work(shop)
    assert (work(shop), shop.sent) == (["parked"], ["ship"])
