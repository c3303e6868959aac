"""The service in the tests of an operator's answers."""

from typing import Any

from journal import Committed, Journal, NotPerformed
from tests.support.async_adapter import blocking
from tests.support.payouts import Payouts

BY: dict[str, Any] = {"actor": "eve", "reason": "the account is open"}
REMAINING = ["pay ann", "mail ann"]


class Desk(Payouts):
    def __init__(self, j: Journal) -> None:
        super().__init__(j)
        self.admin = j.admin

    def answer(self, event: Committed, *, resend: bool = False) -> None:
        record = blocking(self.j).get_effect(event.effect_key("pay"))
        assert record
        self.admin.resolve(record.key, NotPerformed("refused"), expected_position=record.position, resend=resend, **BY)

    def reopen(self, event: Committed) -> None:
        self.closed.clear()
        self.answer(event)

    def retry(self, event: Committed) -> bool:
        return self.admin.retry_consumer("payouts", position=event.position, **BY)

    def resend(self, event: Committed) -> None:
        self.answer(event, resend=True)

    def dismiss(self, event: Committed) -> bool:
        return self.admin.dismiss_event("payouts", event.position, **BY)

    def queue(self, *sellers: str) -> list[Committed]:
        """Let some payouts be refused, and then resend them, last first."""
        events = list(map(self.refuse, sellers))
        self.closed.clear()
        for event in reversed(events):
            self.resend(event)
        return events

    def awaited(self) -> list[int | None]:
        return [each.waits_for for each in self.admin.status().cursors[0].parked]

    def parked(self) -> list[str]:
        return [each.action for cursor in self.admin.status().cursors for each in cursor.parked]
