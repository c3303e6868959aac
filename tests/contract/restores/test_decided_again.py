"""Work that a restore has lost is done again, and the provider would now give another answer."""

from functools import partial
from typing import Any

import pytest

from journal import EffectFailedError, Intent
from tests.support.restores import Placed, Shop, refuse
from tests.support.stubs import Stub

OPTIONS: dict[str, dict[str, Any]] = {
    "default": {"idempotent": False},
    "continue": {"idempotent": False, "on_uncertain": "continue"},
    "idempotent": {"idempotent": "forever"},
}
with_each_option = pytest.mark.parametrize("options", OPTIONS.values(), ids=list(OPTIONS))


def decline() -> None:
    raise PermissionError("no such address")


def time_out() -> None:
    raise TimeoutError


def work(shop: Shop, carrier: Stub, **options: Any) -> str | None:
    """Try once to ship an order and to send its mail. Return the reason if recovery stops."""
    intents = [
        Intent("ship", run=carrier, permanent=PermissionError, **options),
        Intent("mail", run=shop.send, idempotent="forever"),
    ]
    shop.j.append("order-7", Placed(), op_id="7")
    stop = shop.j.recover(0, intents=lambda _: intents, stream="order-7").stopped
    return stop.reason if stop else None


def lose_work(shop: Shop, carrier: Stub, **options: Any) -> None:
    shop.lose(lambda: work(shop, carrier, **options))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")


def may_have_shipped(shop: Shop) -> bool:
    detail = shop.j.admin.describe_effect("ship")
    assert detail is not None
    return detail.may_have_happened


@with_each_option
def test_logged_permanent_failure_is_recorded_again(shop: Shop, options: Any) -> None:
    carrier = Stub(decline, "shipped")
    lose_work(shop, carrier, **options)

    assert work(shop, carrier, reconcile=refuse, **options) is None

    assert (carrier.count, shop.sent) == (1, [])
    (failed,) = shop.j.effects(phase="failed")
    assert (failed.reason, failed.error) == ("permanent", "PermissionError: no such address")
    assert "Traceback" not in shop.logs[0].read_text()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert shop.j.admin.status().lost_effects == 0


def test_logged_permanent_failure_counts_if_its_error_was_removed_from_the_logs(shop: Shop) -> None:
    carrier = Stub(decline, "shipped")
    shop.lose(lambda: work(shop, carrier, idempotent="forever"))
    (log,) = shop.logs
    log.write_text(log.read_text().replace(" error='PermissionError: no such address'", ""))
    shop.j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")

    work(shop, carrier, idempotent="forever")

    assert [record.error for record in shop.j.effects()] == ["The old logs show that it failed permanently"]


def test_direct_call_gets_its_logged_failure_again_if_the_logs_are_read_twice(shop: Shop) -> None:
    carrier = Stub(decline, "shipped")

    def ship() -> None:
        with pytest.raises(EffectFailedError, match="no such address"):
            shop.j.effect("ship", run=carrier, permanent=PermissionError)

    shop.lose(ship)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    ship()
    assert (carrier.count, may_have_shipped(shop)) == (1, False)


@with_each_option
@pytest.mark.parametrize("lookup", [None, refuse])
def test_logged_permanent_failure_ends_the_open_attempt_in_the_backup(shop: Shop, options: Any, lookup: Any) -> None:
    def back_up_and_decline() -> None:
        shop.back_up()
        decline()

    carrier = Stub(back_up_and_decline, "shipped")
    work(shop, carrier, reconcile=lookup, **options)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert work(shop, carrier, reconcile=lookup, **options) is None

    assert (carrier.count, shop.sent) == (1, [])
    assert shop.j.admin.status().lost_effects == 0
    assert not list(shop.j.store.verify(deep=True))


@pytest.mark.parametrize(
    "first, on_uncertain, stop, is_in_doubt",
    [(time_out, None, "uncertain", True), (time_out, "continue", None, True), (refuse, None, None, False)],
)
@pytest.mark.parametrize("is_first_in_backup", [False, True])
def test_logged_permanent_failure_prevents_the_retry_of_an_idempotent_effect(
    shop: Shop,
    *,
    first: object,
    on_uncertain: str | None,
    stop: str | None,
    is_in_doubt: bool,
    is_first_in_backup: bool,
) -> None:
    carrier = Stub(first, decline, "shipped")
    ship = partial(work, shop, carrier, idempotent="forever", on_uncertain=on_uncertain)
    shop.back_up()
    ship()
    if is_first_in_backup:
        shop.back_up()
    ship()
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert ship() == stop

    assert (carrier.count, shop.sent, may_have_shipped(shop)) == (2, [], is_in_doubt)


def test_found_result_makes_a_logged_permanent_failure_uncertain(shop: Shop) -> None:
    carrier = Stub(decline, "shipped")
    lose_work(shop, carrier, idempotent=False)

    assert work(shop, carrier, reconcile=lambda: "parcel") == "uncertain"
    assert shop.doubt("ship") == ("found-after-refusal", "parcel")


@pytest.mark.parametrize("first_repeat", [decline, refuse, time_out])
@pytest.mark.parametrize("has_handler", [False, True])
def test_logged_success_does_not_become_a_permanent_failure(
    shop: Shop, first_repeat: object, has_handler: bool
) -> None:
    carrier = Stub("shipped", first_repeat, decline)
    refund = Stub([])
    options = {"idempotent": "forever", "on_permanent_failure": refund if has_handler else None}
    lose_work(shop, carrier, **options)

    assert work(shop, carrier, **options) is not None
    assert work(shop, carrier, **options) is not None

    assert [record.reason for record in shop.j.effects()] == ["refused"]
    assert (carrier.count, refund.count, may_have_shipped(shop)) == (3, 0, True)
