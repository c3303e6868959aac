"""Effects that only the old logs have: their alarm, their acknowledgement, and a repeat after that."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Committed, EffectFailedError, Intent, NotPerformed, Reducer, Refused, Transaction
from journal.errors import EffectUnresolvedError
from tests.support.cli import printed_command, run, run_json
from tests.support.operators import BY
from tests.support.restores import Placed, Shop, deny
from tests.support.stubs import Stub

SEATS = Reducer(initial=str, apply=lambda _, holder: holder, type=str)
LATE_REPEAT = ("acknowledged-lost", None)


class DeclinedError(Exception):
    pass


def health(shop: Shop) -> str:
    return "alarm" if shop.j.admin.status().needs_operator else "clear"


def order(shop: Shop, **options: Any) -> None:
    """Take an order, charge for it with the effect `k`, and ship it."""
    shop.j.append("sales", Placed(), op_id="7")
    charge = Intent("k", lambda: shop.send("charge"), on_uncertain="continue", **{"idempotent": "forever", **options})
    ship = Intent("ship", lambda: shop.send("ship"), idempotent="forever", on_uncertain="continue")
    shop.j.recover("sales", stream="sales", intents=lambda _: [charge, ship])


def mail(shop: Shop) -> None:
    shop.j.effect("k", run=shop.send, reconcile=shop.find)


def lose_mail(shop: Shop) -> None:
    shop.lose(lambda: mail(shop))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")


def sell(tx: Transaction, customer: str) -> None:
    is_taken = tx.load("seat")
    if is_taken:
        raise Refused("the seat is taken")
    tx.append("seat", customer)


@pytest.mark.parametrize("ending", ["redone", "acknowledged"])
@pytest.mark.slow
def test_customer_who_paid_and_has_no_seat_raises_the_alarm(targets: list[Any], tmp_path: Path, ending: str) -> None:
    def payments(event: Committed) -> Iterator[Intent]:
        def charge() -> str:
            if event.data == "ann":
                raise DeclinedError
            return shop.send(event.data)

        def free_seat() -> None:
            shop.j.append("seat", "", op_id=f"free-{event.op_id}")

        if event.data:
            free = Intent(event.effect_key("free"), free_seat, idempotent="forever")
            yield Intent(
                event.effect_key("charge"),
                charge,
                reconcile=lambda: "paid" if event.data in shop.sent else None,
                permanent=DeclinedError,
                on_permanent_failure=lambda _: [free],
            )

    def buy(customer: str) -> None:
        shop.j.execute(sell, customer, key=customer)
        shop.j.recover("payments", intents=payments)

    with contextlib.ExitStack() as stack:
        shop = Shop(tmp_path, stack, targets, events=str, state=SEATS)
        shop.j.append("seat", "", op_id="opened")
        shop.back_up()
        buy("ann")
        buy("bob")
        shop.restore()
        buy("ann")
        with pytest.raises(Refused):
            buy("bob")
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        shop.j.recover("payments", intents=payments)
        shop.j.recover("payments", intents=payments)  # The seat's release is a new event.
        shop.j.admin.release(give_up=True, **BY)

        assert health(shop) == "alarm"
        shop.close()
        status = run("status", shop.location)
        assert status.exit_code == 1
        assert "Missing since the restore (1)" in status.stdout
        if ending == "redone":
            buy("bob")
        else:
            assert run(*printed_command(status.stdout, "effects acknowledge")).exit_code == 0

        shop.close()
        assert (run("status", shop.location).exit_code, shop.sent) == (0, ["bob"])


def test_effect_of_the_branch_that_a_lost_step_had_chosen_raises_the_alarm(shop: Shop) -> None:
    def ship(cheapest: str) -> None:
        def intents(event: Committed) -> list[Intent]:
            carrier = shop.j.step(event.effect_key("carrier"), lambda: cheapest)
            return [Intent(carrier, lambda: shop.send(carrier), idempotent=False)]

        shop.j.recover("shipping", intents=intents)

    shop.lose(lambda: ship("post"))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    ship("courier")
    shop.close()

    (status,) = run_json("status", shop.location)
    assert (status["needs_operator"], [each["key"] for each in status["not_redone"]]) == (True, ["post"])


@pytest.mark.parametrize(
    "error, expected", [(TimeoutError, "alarm"), (NotPerformed, "clear"), (DeclinedError, "clear")]
)
def test_failed_effect_is_missing_only_if_it_may_have_happened(
    shop: Shop, error: type[Exception], expected: str
) -> None:
    def fail() -> None:
        with pytest.raises((EffectFailedError, EffectUnresolvedError)):
            shop.j.effect("k", run=Stub(error("no")), reconcile=shop.find, permanent=DeclinedError)

    shop.lose(fail)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert health(shop) == expected


def test_missing_effects_are_acknowledged_only_after_the_confirmation(shop: Shop) -> None:
    shop.lose(lambda: mail(shop))
    with pytest.raises(ValueError, match="unconfirmed"):
        shop.j.admin.acknowledge_lost(**BY)

    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert health(shop) == "alarm"
    assert (shop.j.admin.acknowledge_lost(**BY), health(shop)) == (1, "clear")


def bill(shop: Shop, *, has_own_keys: bool = False) -> None:
    def charges(event: Committed) -> list[Intent]:
        key = f"charge-{event.op_id}" if has_own_keys else event.effect_key("charge")
        sale = event.op_id
        return [Intent(key, lambda: shop.send(sale), reconcile=lambda: sale if sale in shop.sent else None)]

    shop.j.recover("billing", intents=charges)


def sell_and_lose(shop: Shop, *, has_own_keys: bool = False) -> None:
    """Charge for a sale, and lose both in a restore."""
    bill(shop)
    shop.back_up()
    shop.j.append("sales", Placed(), op_id="7")
    bill(shop, has_own_keys=has_own_keys)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, **BY)


def check_acknowledgement_waits_for_billing(shop: Shop) -> None:
    with pytest.raises(ValueError, match=r"'billing' hasn't caught up.*Let it catch up, and try again"):
        shop.j.admin.acknowledge_lost(**BY)
    shop.close()
    status = run("status", shop.location).stdout
    assert ("may still redo" in status, "--lost" in status) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize("sale", ["in the backup", "resubmitted", "resubmitted after the release"])
def test_effect_that_a_consumer_will_redo_cannot_be_acknowledged_as_lost(shop: Shop, sale: str) -> None:
    has_own_keys = sale != "resubmitted after the release"
    if sale == "in the backup":
        bill(shop)
        shop.j.append("sales", Placed(), op_id="7")
        shop.back_up()
        bill(shop, has_own_keys=True)
        shop.restore()
        shop.j.admin.confirm_restored(logs=shop.logs, **BY)
    else:
        sell_and_lose(shop, has_own_keys=has_own_keys)
    if sale == "resubmitted after the release":
        shop.j.admin.release(give_up=True, **BY)
    shop.j.append("sales", Placed(), op_id="7")
    shop.j.admin.release(**BY)

    check_acknowledgement_waits_for_billing(shop)
    bill(shop, has_own_keys=has_own_keys)

    assert (shop.j.admin.acknowledge_lost(**BY), shop.sent, health(shop)) == (0, ["7"], "clear")


def test_consumer_that_fails_at_a_new_event_blocks_the_acknowledgement(shop: Shop) -> None:
    sell_and_lose(shop)
    shop.j.admin.release(give_up=True, **BY)
    shop.j.append("other sales", Placed(), op_id="8")
    with pytest.raises(KeyError):
        shop.j.recover("billing", intents=Stub(KeyError("address")))

    check_acknowledgement_waits_for_billing(shop)
    bill(shop)

    assert (shop.j.admin.acknowledge_lost(**BY), shop.sent) == (1, ["7", "8"])


def test_new_event_that_waits_for_the_next_scheduled_run_does_not_block_the_acknowledgement(shop: Shop) -> None:
    sell_and_lose(shop)
    shop.j.admin.release(give_up=True, **BY)
    shop.j.append("sales", Placed(), op_id="8")
    shop.clock.advance(3_000)

    assert shop.j.admin.acknowledge_lost(**BY) == 1
    bill(shop)
    assert shop.sent == ["7", "8"]


def test_one_effect_is_acknowledged_by_its_key(shop: Shop) -> None:
    shop.lose(lambda: [shop.j.effect(("mail", number), run=shop.send) for number in (1, 2)])
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.close()
    command = ("effects", "acknowledge", shop.location, "--reason", "kept", "--actor", "ann")

    assert [run(*command, *more).exit_code for more in ([], ["k", "--lost"], ["--lost", "--at", "1"])] == [2, 2, 2]
    assert [run(*command, '["mail",1]').exit_code for _ in range(2)] == [0, 1]

    (status,) = run_json("status", shop.location)
    notes = {each["key"]: each["acknowledgement"] for each in status["not_redone"]}
    assert (status["missing_effects"], notes) == (1, {'["mail",1]': "kept (by ann)", '["mail",2]': ""})
    assert list(shop.j.store.verify()) == []


@pytest.mark.parametrize(
    "options", [{}, {"idempotent": False, "reconcile": lambda: "paid"}], ids=["idempotent", "lookup"]
)
def test_late_repeat_of_a_refunded_charge_ships_nothing(shop: Shop, options: dict[str, Any]) -> None:
    shop.lose(lambda: order(shop, **options))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    admin = shop.j.admin
    admin.release(give_up=True, **BY)
    assert admin.acknowledge_lost(**BY) == 2
    shop.sent.clear()

    order(shop, **options)
    assert (shop.doubt(), shop.j.get_effect("ship"), health(shop)) == (LATE_REPEAT, None, "alarm")

    position = admin.status().cursors[0].position
    assert position is not None
    admin.park_event("sales", position, force=True, **BY)
    admin.resolve("k", NotPerformed("refunded"), **BY)
    admin.dismiss_event("sales", position, **BY)
    order(shop, **options)
    assert (shop.sent, health(shop)) == ([], "clear")


def test_acknowledged_attempt_that_is_open_in_the_backup_is_not_retried(shop: Shop) -> None:
    shop.j.run_effect("k", shop.back_up)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.admin.acknowledge("k", **BY)

    with pytest.raises(EffectUnresolvedError):
        shop.j.run_effect("k", shop.send)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert (shop.doubt(), shop.sent, shop.j.admin.status().lost_effects) == (LATE_REPEAT, [], 0)


def test_acknowledgement_during_a_lookup_makes_the_effect_uncertain(shop: Shop) -> None:
    def find_while_it_is_acknowledged() -> str:
        shop.j.admin.acknowledge("k", **BY)
        return "mail"

    lose_mail(shop)
    shop.j.effect("k", run=shop.send, reconcile=find_while_it_is_acknowledged)

    assert shop.doubt() == LATE_REPEAT


def test_further_logs_keep_an_acknowledgement_and_raise_the_alarm_for_other_effects(shop: Shop) -> None:
    shop.j.append("orders", Placed(), op_id="saved")
    shop.back_up()
    first = shop.j.run_effect("k", lambda: str(shop.rotate_log("first.log")))
    shop.j.effect("other", run=shop.send)
    shop.restore()
    shop.j.admin.confirm_restored(logs=[first], actor="ann", reason="restored")
    shop.j.admin.acknowledge_lost(**BY)

    shop.j.admin.confirm_restored(logs=[first, *shop.logs], actor="ann", reason="restored")

    assert shop.j.admin.status().missing_effects == 1
    mail(shop)
    assert shop.doubt() == LATE_REPEAT


@pytest.mark.parametrize("backup", ["the same", "before the acknowledgement", "after it"])
@pytest.mark.parametrize("was_repeated", [False, True])
def test_acknowledgement_survives_a_second_restore(shop: Shop, backup: str, was_repeated: bool) -> None:
    lose_mail(shop)
    shop.j.append("orders", Placed(), op_id="8")
    if backup == "before the acknowledgement":
        shop.back_up()
    shop.j.admin.acknowledge("k", **BY)
    if backup == "after it":
        shop.back_up()
    if was_repeated:
        mail(shop)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.admin.release(give_up=True, **BY)
    assert health(shop) == "clear"

    mail(shop)

    assert (shop.doubt(), shop.sent) == (LATE_REPEAT, ["mail"])


@pytest.mark.slow
@pytest.mark.parametrize("is_resent", [False, True])
def test_effect_that_succeeded_after_its_acknowledgement_can_go_missing_again(shop: Shop, is_resent: bool) -> None:
    lose_mail(shop)
    shop.j.admin.acknowledge("k", **BY)
    shop.back_up()
    mail(shop)
    if is_resent:
        deny(shop)
        mail(shop)
    else:
        shop.j.admin.resolve("k", Accepted("mail"), **BY)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert (health(shop), len(shop.sent)) == ("alarm", 1 + is_resent)
