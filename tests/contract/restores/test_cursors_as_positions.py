"""A `Cursor` or a `Settled` works wherever an operator passes a position, although neither is a plain `int`."""

from typing import Any

import pytest

from journal import Intent, Settled
from journal.values import Cursor
from tests.support.restores import Placed, Shop, refuse

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}

pytestmark = pytest.mark.parametrize("kind", [Cursor, Settled])


def test_confirmation_takes_it_as_the_limit_of_allowed_changes(shop: Shop, kind: type[int]) -> None:
    shop.lose()

    assert shop.j.admin.confirm_restored(logs=shop.logs, ignore_changes=["event"], through=kind(shop.j.head()), **BY)


def test_actions_log_it_as_a_number_that_a_restore_can_read(shop: Shop, kind: type[int]) -> None:
    def act() -> None:
        shop.j.admin.park_event("mails", kind(position), **BY)
        shop.j.admin.dismiss_event("mails", kind(position), **BY)
        shop.j.admin.retry_consumer("mails", position=kind(position), **BY)

    position = shop.j.append("trip", Placed(), op_id="book").position
    shop.j.recover("mails", intents=lambda _: [Intent("mail", refuse, idempotent=False)], start="beginning")
    shop.lose(act)
    shop.j.admin.confirm_restored(logs=shop.logs, **BY)

    assert shop.j.admin.status().held_streams == 1
    assert kind.__name__ not in shop.logs[0].read_text()
