"""Until a restore is confirmed, no effect is attempted or looked up, whatever the backup records."""

from typing import Any

import pytest

import journal
from journal import EffectUnresolvedError, Intent, NotPerformed, Retry
from journal.cli.postgres import mark_restored
from tests.support.consumers import run_consumer
from tests.support.operators import BY
from tests.support.restores import Placed, Shop
from tests.support.stubs import Stub
from tests.support.threads import BackgroundCall, wait_until

DAY = 86_400


class DeclinedError(Exception):
    pass


def work_for_days(shop: Shop, intent: Intent) -> journal.Settled:
    for _ in range(3):
        work(shop, intent)
        shop.clock.advance(DAY)
    return work(shop, intent)


def work(shop: Shop, intent: Intent) -> journal.Settled:
    """Run a consumer whose only event has this intent."""
    shop.j.append("order-7", Placed(), op_id="7")
    return shop.j.recover("orders", intents=lambda _: [intent], stream="order-7", start="beginning")


def awaits_confirmation(settled: journal.Settled) -> bool:
    error = settled.stopped and settled.stopped.error
    return isinstance(error, EffectUnresolvedError) and error.reason == "restored"


@pytest.mark.slow
@pytest.mark.parametrize("first_error", [NotPerformed("closed"), TimeoutError()], ids=["refused", "open"])
def test_saga_does_not_ship_an_order_that_was_refunded_after_the_backup(shop: Shop, first_error: Exception) -> None:
    carrier = Stub(first_error, DeclinedError(), "shipped")
    refund = Intent("refund", run=lambda: shop.send("refund"), reconcile=lambda: "refunded" if shop.sent else None)
    ship = Intent(
        "ship",
        run=carrier,
        reconcile=Stub(NotPerformed()),
        idempotent="forever",
        permanent=DeclinedError,
        on_permanent_failure=lambda _: [refund],
    )
    work(shop, ship)
    shop.lose(lambda: work_for_days(shop, ship))

    assert awaits_confirmation(work(shop, ship))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert (work(shop, ship).stopped, carrier.count, shop.sent) == (None, 2, ["refund"])


@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_event_uses_no_attempt_and_no_lookup_while_it_waits(shop: Shop, idempotent: Any) -> None:
    send, find = Stub(TimeoutError(), "sent"), Stub(NotPerformed())
    mail = Intent("mail", run=send, reconcile=find, idempotent=idempotent)
    work(shop, mail)
    shop.lose()

    assert awaits_confirmation(work_for_days(shop, mail))
    assert (send.count, find.count) == (1, 0)

    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    work(shop, mail)
    assert shop.j.result("mail") == "sent"


def test_compensation_waits_for_the_confirmation(shop: Shop) -> None:
    release = Stub(TimeoutError(), None)
    charge = Intent(
        "charge",
        run=Stub(DeclinedError()),
        idempotent=False,
        permanent=DeclinedError,
        on_permanent_failure=lambda _: [Intent("release", run=release, idempotent="forever")],
    )
    work(shop, charge)
    shop.lose()

    work_for_days(shop, charge)
    assert release.count == 1

    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert (work(shop, charge).stopped, release.count) == (None, 2)


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_direct_call_accepts_no_found_result_before_the_confirmation(shop: Shop, is_in_backup: bool) -> None:
    send, find = Stub(TimeoutError()), Stub("found")
    if is_in_backup:
        with pytest.raises(EffectUnresolvedError):
            shop.j.effect("mail", run=send, reconcile=find)
    shop.lose()
    head = shop.j.head()

    with pytest.raises(EffectUnresolvedError) as raised:
        shop.j.effect("mail", run=send, reconcile=find)
    assert (raised.value.reason, find.count, shop.j.head()) == ("restored", 0, head)

    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    outcome = shop.j.effect("mail", run=send, reconcile=find)
    assert outcome == (journal.Accepted("found", "reconcile") if is_in_backup else journal.Uncertain())


@pytest.mark.slow
def test_resend_that_an_operator_has_requested_waits_for_the_confirmation(shop: Shop) -> None:
    send = Stub(TimeoutError(), "sent")
    mail = Intent("mail", run=send, idempotent=False, on_uncertain="continue")
    assert work_for_days(shop, mail).stopped is None
    shop.lose()
    shop.j.admin.resolve("mail", NotPerformed("no"), resend=True, **BY)

    assert awaits_confirmation(work_for_days(shop, mail))
    assert (send.count, shop.j.admin.status().cursors[0].is_stuck) == (1, False)

    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    work(shop, mail)
    assert (send.count, shop.j.admin.status().needs_operator) == (2, False)


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [1, 2])
def test_running_consumer_keeps_a_resend_until_the_confirmation(shop: Shop, concurrency: int) -> None:
    send = Stub(TimeoutError(), "sent")
    mail = Intent("mail", run=send, idempotent=False, on_uncertain="continue")
    work_for_days(shop, mail)
    shop.lose()
    admin = shop.j.admin
    admin.resolve("mail", NotPerformed("no"), resend=True, **BY)
    retry = Retry(initial=0.001, maximum=0.01)

    with shop.j.consumer("orders", intents=lambda _: [mail], stream="order-7", concurrency=concurrency, retry=retry):
        wait_until(lambda: "reason='restored'" in shop.logs[0].read_text())
        shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        wait_until(lambda: [(each.parked, each.reason) for each in admin.status().cursors] == [((), None)])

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
    j, retry = shop.j, Retry(stuck_after=2, initial=0.001, maximum=0.001)
    consumer = BackgroundCall(
        lambda: run_consumer(j, "mails", intents=lambda _: intents, start="beginning", retry=retry)
    )
    wait_until(lambda: len(failed_rounds()) > 3)
    assert (send.count, find.count) == (0, 0)

    j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    wait_until(lambda: send.count == 2)
    shop.close()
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
    with journal.open(postgres_url, create=True) as j:
        j.append("orders", {}, op_id="1")

        settled = j.recover(0, intents=lambda _: intents)

    assert settled.stopped is not None
    assert isinstance(settled.stopped.error, EffectUnresolvedError)
    assert (settled.ran, settled.stopped.error.reason, send.count) == (1, "restored", 0)
