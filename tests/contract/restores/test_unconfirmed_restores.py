"""Until a restore is confirmed, no effect is attempted or looked up, whatever the backup records."""

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, EffectFailedError, EffectUnresolvedError, Intent, NotPerformed, Retry
from journal.admin import Admin
from journal.app._engine.running.direct_calls import BackgroundLookup
from journal.cli.postgres import mark_restored
from journal.testing import ManualClock, fast_forward
from tests.support.races import Races
from tests.support.restores import Placed, Shop
from tests.support.service import BY, COMPLETED, status
from tests.support.stubs import Stub
from tests.support.threads import BackgroundCall, wait_until

DAY = 86_400


class DeclinedError(Exception):
    pass


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    target = request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "restored"
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [target])


def work_for_days(shop: Shop) -> None:
    for _ in range(4):
        shop.app.recover()
        shop.clock.advance(DAY)


@pytest.mark.parametrize("first_error", [NotPerformed("closed"), TimeoutError()], ids=["refused", "open"])
@pytest.mark.parametrize("api", ["sync", "async"])
def test_job_does_not_ship_an_order_that_was_refunded_after_the_backup(
    shop: Shop, api: str, first_error: Exception
) -> None:
    app, carrier = shop.app, Stub(first_error, DeclinedError(), "shipped")
    declare = app.effect(name="ship", idempotent="forever", permanent=DeclinedError)

    @app.effect
    def refund() -> None:
        shop.send("refund")

    refund.reconcile(lambda: "refunded" if shop.sent else None)

    def ship_sync() -> None:
        carrier()

    async def ship_async() -> None:
        carrier()

    def fulfil_sync() -> None:
        try:
            ship()
        except EffectFailedError:
            refund()

    async def fulfil_async() -> None:
        try:
            await ship()
        except EffectFailedError:
            await asyncio.to_thread(refund)

    ship: Any = declare(ship_sync if api == "sync" else ship_async)
    fulfil: Any = app.handler(name="fulfil")(fulfil_sync if api == "sync" else fulfil_async)
    job = fulfil.submit(id="7")
    app.recover()
    shop.lose(lambda: fast_forward(app, shop.clock))

    app.recover()
    assert status(job) == ("waiting", "restored")
    shop.j.confirm_restored(logs=shop.logs)
    fast_forward(app, shop.clock)

    assert (status(job), carrier.count, shop.sent) == (COMPLETED, 2, ["refund"])


@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_job_uses_no_attempt_and_no_lookup_while_it_waits(shop: Shop, idempotent: Any) -> None:
    app, send, find = shop.app, Stub(TimeoutError(), "sent"), Stub(NotPerformed())
    mail = app.effect(name="mail", idempotent=idempotent, retry=Retry(attempts=2))(lambda to: send())
    mail.reconcile(lambda to: find())
    job = app.handler(name="remind")(lambda _: mail("ann")).submit(Placed(), id="7")
    app.recover()
    shop.lose()

    work_for_days(shop)
    assert (status(job), send.count, find.count) == (("waiting", "restored"), 1, 0)

    shop.j.confirm_restored(without_logs=True)
    app.recover()
    assert job.result(0) == "sent"


def test_cleanup_waits_for_the_confirmation(shop: Shop) -> None:
    app, send = shop.app, Stub(TimeoutError(), None)
    release = app.effect(name="release", idempotent="forever")(lambda seat: send())

    @app.handler(cleanup=[release])
    def reserve() -> None:
        try:
            app.sleep("hold", 30 * DAY)
        finally:
            release("1A")

    job = reserve.submit(id="7")
    app.recover()
    job.cancel()
    app.recover()
    shop.lose()

    work_for_days(shop)
    assert send.count == 1

    shop.j.confirm_restored(without_logs=True)
    app.recover()
    assert (job.info().status, send.count) == ("cancelled", 2)


def test_direct_call_is_looked_up_neither_by_its_caller_nor_by_a_worker(shop: Shop) -> None:
    app, send, find = shop.app, Stub(TimeoutError()), Stub("found")
    mail = app.effect(name="mail", once_per=lambda to: to, retry=Retry(attempts=2))(lambda to: send())
    mail.reconcile(lambda to: find())
    with pytest.raises(EffectUnresolvedError):
        mail("ann")
    shop.lose()
    head = shop.j.head()

    with pytest.raises(EffectUnresolvedError) as raised:
        mail("ann")
    work_for_days(shop)
    assert (raised.value.reason, find.count, shop.j.head()) == ("restored", 0, head)

    shop.j.confirm_restored(without_logs=True)
    app.recover()
    assert [effect.proof for effect in shop.j.effects()] == ["found"]


def test_resend_that_an_operator_has_requested_waits_for_the_confirmation(shop: Shop) -> None:
    app, send = shop.app, Stub(TimeoutError(), "sent")
    mail = app.effect(name="mail", once_per=lambda to: to)(lambda to: send())
    with pytest.raises(EffectUnresolvedError):
        mail("ann")
    shop.lose()
    (effect,) = shop.j.effects()
    Admin(shop.j).resolve(effect.key, NotPerformed("no"), expected_position=effect.position, resend=True, **BY)

    work_for_days(shop)
    assert send.count == 1

    shop.j.confirm_restored(without_logs=True)
    app.recover()
    assert send.count == 2


def test_recover_reuses_recorded_results_and_stops_at_an_interrupted_effect(shop: Shop) -> None:
    send = Stub(TimeoutError(), "sent")
    intents = [Intent("done", run=shop.send, idempotent="forever"), Intent("open", run=send, idempotent="forever")]
    shop.j.append("orders", Placed(), op_id="1")
    shop.j.recover(0, intents=lambda _: intents)
    shop.lose()

    stop = shop.j.recover(0, intents=lambda _: intents).stopped

    assert stop is not None
    assert isinstance(stop.error, EffectUnresolvedError)
    assert (stop.key, stop.reason, stop.error.reason) == ("open", "unresolved", "restored")
    assert (shop.sent, send.count) == (["mail"], 1)


def test_consumer_uses_no_attempts_while_it_waits(shop: Shop) -> None:
    def failed_rounds() -> list[str]:
        return [line for line in shop.logs[0].read_text().splitlines() if line.startswith("consumer_")]

    send, find = Stub(NotPerformed(), "sent"), Stub(NotPerformed())
    intents = [Intent("k", run=send, reconcile=find)]
    shop.lose()
    j, retry = shop.j, Retry(attempts=2, initial=0.001, maximum=0.001)
    consumer = BackgroundCall(lambda: j.consume("mails", intents=lambda _: intents, start="beginning", retry=retry))
    wait_until(lambda: len(failed_rounds()) > 3)
    assert (send.count, find.count) == (0, 0)

    j.confirm_restored(without_logs=True)
    wait_until(lambda: send.count == 2)
    shop.app.close()
    consumer.result()
    assert not [line for line in failed_rounds() if line.startswith("consumer_stuck")]


# A failover in the middle of the work


@pytest.mark.postgres
@pytest.mark.slow
@pytest.mark.parametrize("is_noticed", [False, True])
def test_next_intent_is_not_recorded_with_the_outcome_of_an_effect_that_ran_through_a_failover(
    postgres_url: str, is_noticed: bool
) -> None:
    def fail_over() -> None:
        mark_restored(postgres_url)
        if is_noticed:
            j.head()

    send = Stub("sent")
    intents = [Intent("first", run=fail_over, idempotent="forever"), Intent("second", run=send, idempotent="forever")]
    with journal.open(postgres_url) as j:
        j.append("orders", {}, op_id="1")

        settled = j.recover(0, intents=lambda _: intents)

    assert settled.stopped is not None
    assert isinstance(settled.stopped.error, EffectUnresolvedError)
    assert (settled.ran, settled.stopped.error.reason, send.count) == (1, "restored", 0)


@pytest.mark.postgres
@pytest.mark.slow
def test_failover_just_before_a_background_lookup_does_not_use_it_up(postgres_url: str, races: Races) -> None:
    with contextlib.closing(App(postgres_url, clock=ManualClock())) as app:
        send, find = Stub(TimeoutError()), Stub("found")
        mail = app.effect(name="mail", once_per=lambda to: to, retry=Retry(attempts=1))(lambda to: send())
        mail.reconcile(lambda to: find())
        with pytest.raises(EffectUnresolvedError):
            mail("ann")
        races.before(BackgroundLookup, "run", lambda: mark_restored(postgres_url))
        app.recover()
        assert find.count == 0

        app.journal.confirm_restored(without_logs=True)
        app.recover()
        assert find.count == 1
