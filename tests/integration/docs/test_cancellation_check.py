"""The check with which the guide to effects avoids charging a customer who has left."""

from typing import Any

import pytest

import journal
from tests.integration.docs.pages import ROOT
from tests.support.postgres import connect
from tests.support.threads import BlockingStub, wait_until


def read_listing() -> str:
    page = (ROOT / "docs/guides/effects.md").read_text(encoding="utf-8")
    return page[page.index("class CustomerLeft") : page.index('j.append("ann", "due"')]


@pytest.mark.postgres
@pytest.mark.parametrize("drains", [True, False])
def test_cancellation_enqueued_during_a_backlog_stops_the_charge_only_with_drain(
    postgres_url: str, drains: bool
) -> None:
    listing = read_listing() if drains else read_listing().replace("j.drain()", "")
    charge = BlockingStub("receipt")
    with journal.open(postgres_url) as j, connect(postgres_url) as connection:
        guide: dict[str, Any] = {**vars(journal), "j": j, "charge": charge, "find_charge": lambda: None}
        exec(listing, guide)
        j.append("bob", "due", op_id="2026-01")
        renewal = j.append("ann", "due", op_id="2026-01")

        with j.consumer("renewals", intents=guide["renewals"], start="beginning"):
            charge.wait_until_entered()
            with connection.transaction():
                j.enqueue(connection, "ann", "cancelled", op_id="cancellation")
            charge.open()
            wait_until(lambda: j.cursor("renewals") >= renewal.position)

        assert len(list(j.effects(phase="accepted"))) == (1 if drains else 2)
