"""The service in the tests of an operator's actions on consumers."""

from functools import partial
from typing import Any

from journal import Committed, Intent, Journal, NotPerformed, Retry
from journal.admin import CursorStatus
from tests.support.consumers import run_consumer
from tests.support.threads import BackgroundCall, wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "wrong address"}
NO_RETRY = Retry(initial=3600)


class Shop:
    """Books an order, mails its receipt and ships it. The mail server refuses the address "gone"."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.admin = j.admin
        self.done: list[str] = []
        self.errors: dict[str, Exception] = {"mail gone": NotPerformed("550")}

    def perform(self, what: str) -> None:
        if what in self.errors:
            raise self.errors[what]
        self.done.append(what)

    def intents(self, event: Committed) -> list[Intent]:
        return [
            Intent(event.effect_key(step), partial(self.perform, f"{step} {event.stream}"), idempotent=False)
            for step in ("book", "mail", "ship")
        ]

    def start(self, **options: Any) -> None:
        options = {"intents": self.intents, "start": "beginning", "retry": NO_RETRY, **options}
        BackgroundCall(lambda: run_consumer(self.j, "orders", **options))
        wait_until(lambda: any(each.is_running for each in self.admin.status().cursors))

    def order(self, customer: str) -> int:
        return self.j.append(customer, 1, op_id="order").position

    def serve(self, customer: str) -> None:
        self.j.wait_for_cursor("orders", self.order(customer))

    def get_stuck(self, **options: Any) -> int:
        position = self.order("gone")
        self.start(**options)
        wait_until(lambda: self.status().error)
        return position

    def status(self) -> CursorStatus:
        return self.admin.status().cursors[0]

    def retry(self, position: int) -> str:
        assert self.admin.retry_consumer("orders", position=position, **BY)
        wait_until(lambda: self.status().actions[-1].action != "retry")
        return self.status().actions[-1].action
