"""What an operator sees if an attempt succeeds after it was declared not performed."""

from collections.abc import Callable

import pytest
from starlette.testclient import TestClient

import journal
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from journal.ui import create_app
from tests.support.cli import printed_command, run


def test_late_success_is_reported_until_the_printed_command_records_it(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    clock = ManualClock()
    receipt = {"id": "ch-1", "name": "Zoë O'Hara"}

    def charge_slowly() -> dict[str, str]:
        clock.advance(600)
        for outcome in (journal.Uncertain(), journal.NotPerformed("no trace")):
            j.admin.resolve("charge", outcome, expected_position=j.head(), actor="ann", reason="it hangs")
        return receipt

    with journal.open(location, create=True, clock=clock, run_timeout=600) as j:
        with pytest.raises(journal.EffectFailedError):
            j.effect("charge", run=charge_slowly)
        with TestClient(create_app(j, authorize=lambda _: "ann"), base_url="http://localhost") as site:
            pages = [site.get("/").text, site.get("/effect", params={"key": '"charge"'}).text]
        metrics = {family.name: family.samples for family in JournalCollector(j).collect()}
    status = run("status", location)

    assert (status.exit_code, metrics["journal_known_duplicates"][0].value) == (1, 1)
    for text in (status.stdout, *pages):
        assert "succeeded after it was recorded as failed" in text

    assert run(*printed_command(status.stdout, "resolve")).exit_code == 0
    assert run("status", location).exit_code == 0
    with journal.open(location) as j:
        assert j.result("charge") == receipt
