"""A restore that brings back a result which was replaced after the backup holds that effect's stream."""

from collections.abc import Callable
from typing import Any

import pytest

from journal import Accepted, Committed, Intent, Uncertain
from journal._base import storage
from tests.support.cli import run_json
from tests.support.restores import Placed, Shop
from tests.support.stubs import Stub

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}
KEY = ("booking", 7)


def book(shop: Shop, run: Callable[[], str]) -> None:
    shop.j.append("trip", Placed(), op_id="book")
    shop.j.recover(0, intents=lambda _: [Intent(KEY, run, idempotent=False)])


def resolve(shop: Shop, result: str) -> None:
    record = shop.j.get_effect(KEY)
    assert record is not None
    shop.j.admin.resolve(KEY, Accepted(result), expected_position=record.position, **BY)


def confirm(shop: Shop) -> int:
    """Confirm the restore, and return how many streams are held."""
    shop.j.admin.confirm_restored(logs=shop.logs, **BY)
    return shop.j.admin.status().held_streams


def cancel(shop: Shop) -> None:
    def intents(event: Committed) -> list[Intent]:
        intent = Intent("cancel", lambda: shop.send(f"cancel {shop.j.result(KEY)}"), idempotent=False)
        return [intent] if event.op_id == "cancel" else []

    shop.j.recover(0, intents=intents)


def lose_correction(shop: Shop) -> None:
    book(shop, Stub(TimeoutError()))
    resolve(shop, "wrong")
    shop.lose(lambda: resolve(shop, "right"))


def test_wrong_booking_is_not_cancelled_while_its_correction_is_lost(shop: Shop) -> None:
    lose_correction(shop)
    shop.j.append("trip", Placed(), op_id="cancel")

    assert confirm(shop) == 1
    assert shop.j.admin.release(give_up=True, **BY).count == 0
    cancel(shop)
    assert shop.sent == []

    resolve(shop, "right")
    shop.j.admin.release(["trip"], **BY)
    cancel(shop)
    assert (shop.sent, shop.j.admin.status().missing_effects) == (["cancel right"], 0)


@pytest.mark.slow
def test_preview_and_status_name_the_stream_and_the_key(shop: Shop) -> None:
    lose_correction(shop)
    shop.j.append("trip", Placed(), op_id="cancel")  # This is no lost request under a new ID.
    shop.close()
    preview = run_json("store", "confirm-restored", shop.location, "--logs", *shop.logs, "--dry-run")
    confirm(shop)

    (held,) = [problem for problem in shop.j.admin.status().problems if problem.reason == "held"]
    assert [(row["held"], row["lost"], row["op_id"]) for row in held.rows] == [
        ("trip", "correction of a result", '["booking",7]')
    ]
    assert "journal resolve --accepted" in held.advice
    assert "correction of a result" in str(preview)


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
def test_correction_is_found_behind_several_pages_of_other_results(shop: Shop) -> None:
    def work() -> None:
        for number in range(3 * storage.PAGE_RECORDS):
            shop.j.effect(("mail", number), shop.send)
        resolve(shop, "right")

    book(shop, Stub(TimeoutError()))
    resolve(shop, "wrong")
    shop.lose(work)

    assert confirm(shop) == 1


def test_correction_that_was_repeated_before_the_confirmation_holds_nothing(shop: Shop) -> None:
    lose_correction(shop)
    resolve(shop, "right")

    assert (confirm(shop), shop.j.admin.status().missing_effects) == (0, 0)


def test_released_stream_is_not_held_again_by_the_same_logs(shop: Shop) -> None:
    lose_correction(shop)
    assert confirm(shop) == 1
    shop.j.admin.release(["trip"], **BY)

    assert confirm(shop) == 0


@pytest.mark.parametrize("is_in_backup", [True, False])
def test_nothing_is_held_if_the_backup_has_both_results_or_neither(shop: Shop, is_in_backup: bool) -> None:
    def resolve_twice() -> None:
        resolve(shop, "wrong")
        resolve(shop, "right")

    book(shop, Stub(TimeoutError()))
    shop.j.admin.resolve(KEY, Uncertain(), expected_position=shop.j.get_effect(KEY).position, **BY)
    if is_in_backup:
        resolve_twice()
        shop.lose()
    else:
        shop.lose(resolve_twice)

    assert confirm(shop) == 0


def test_result_that_a_second_run_had_replaced_holds_its_stream_until_it_is_cleared_again(shop: Shop) -> None:
    def book_again() -> None:
        shop.j.clear_effect(KEY, reason="the hotel has lost it")
        intent = Intent(KEY, lambda: shop.send("second"), reconcile=lambda: shop.sent[-1], idempotent=False)
        shop.j.recover(0, intents=lambda _: [intent], stream="trip")

    book(shop, lambda: shop.send("first"))
    shop.lose(book_again)

    assert confirm(shop) == 1
    book_again()
    assert (shop.j.result(KEY), shop.sent) == ("second", ["first", "second"])


def test_direct_call_that_ran_again_holds_nothing(shop: Shop) -> None:
    def run_again() -> None:
        shop.j.clear_effect(KEY, reason="the hotel has lost it")
        shop.j.effect(KEY, shop.send)

    shop.j.effect(KEY, shop.send)
    shop.lose(run_again)

    assert confirm(shop) == 0
