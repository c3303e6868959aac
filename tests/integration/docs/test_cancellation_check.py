"""The condition with which the guide to failures avoids charging a customer who has left."""

import asyncio
from typing import Any

import pytest

import journal
from tests.integration.docs.pages import ROOT
from tests.support.postgres import connect
from tests.support.threads import BlockingStub, wait_until


def define(function: str, end: str, **names: object) -> Any:
    """Return a function of the guide, whose listing stops before the text `end`."""
    page = (ROOT / "docs/guides/failures.md").read_text(encoding="utf-8")
    start = page.index(f"def {function}(")
    guide = {**vars(journal), "journal": journal, "find_charge": lambda: None, **names}
    exec(page[start : page.index(end, start)], guide)
    return guide[function]


@pytest.mark.postgres
def test_cancellation_enqueued_during_a_backlog_stops_the_charge(postgres_url: str) -> None:
    charge = BlockingStub("receipt")
    with journal.open(postgres_url, create=True) as j, connect(postgres_url) as connection:
        renewals = define("renewals", "due = ", j=j, charge=charge)
        j.append("bob", "due", op_id="2026-01")
        renewal = j.append("ann", "due", op_id="2026-01")

        with j.consumer("renewals", intents=renewals, start="beginning"):
            charge.wait_until_entered()
            with connection.transaction():
                j.enqueue(connection, "ann", "cancelled", op_id="cancellation")
            charge.open()
            wait_until(lambda: j.cursor("renewals") >= renewal.position)

        assert len(list(j.effects(phase="accepted"))) == 1


def test_async_condition_spares_only_the_renewal_before_the_cancellation() -> None:
    def renew(j: journal.AsyncJournal, event: journal.Committed) -> journal.Intent:
        async def has_cancelled() -> bool:
            later = j.read(event.stream, after=event.position)
            return "cancelled" in [each.data async for each in later]

        key = event.effect_key("renew")
        return journal.Intent(key, lambda: "receipt", reconcile=lambda: None, give_up_if=has_cancelled)

    async def main() -> list[str | None]:
        async with journal.open_async(":memory:") as j:
            first = await j.append("ann", "due", op_id="2026-01")
            await j.append("ann", "cancelled", op_id="cancellation")
            after_return = await j.append("ann", "due", op_id="2026-06")
            settled = await j.recover(0, intents=lambda event: [renew(j, event)] if event.data == "due" else [])
            assert settled.ran == 1
            records = [await j.get_effect(event.effect_key("renew")) for event in (first, after_return)]
            return [record.gave_up for record in records if record]

    assert asyncio.run(main()) == ["Unwanted", None]
