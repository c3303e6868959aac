import pytest

from tests.contract.rows.scripts import Payouts, Sync


@pytest.fixture
def payouts(open_journal, clock):
    return Payouts(open_journal, clock)


@pytest.fixture
def sync(open_journal, clock):
    return Sync(open_journal, clock)
