"""A permanent failure that can't be recorded as handled at once is handled later, without another request."""

from collections.abc import Callable

import pytest

import journal
from journal._engine.effects import ledger
from journal.errors import JournalBusyError
from tests.support.cli import run
from tests.support.trips import COMPENSATED, Agency


def test_declined_charge_waits_for_its_record_and_survives_a_restart(
    new_journal_location: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise JournalBusyError(location, None)

    location = new_journal_location()
    with journal.open(location, create=True) as j, monkeypatch.context() as patch:
        agency = Agency(j)
        agency.order()
        agency.decline()
        patch.setattr(ledger, "conclude", refuse)
        assert "is busy" in str(agency.recover(stream="trip-1").stopped)
    assert agency.handled == []
    assert "could not be recorded as handled yet" in run("status", location).stdout

    with journal.open(location) as agency.j:
        assert agency.stop_reason(stream="trip-1") is None

    assert (agency.requests, agency.lookups) == (COMPENSATED, [])
    assert [error.reason for error in agency.handled] == ["Declined: no funds"]
