import pytest

from tests.contract.sagas.shop import Shop


@pytest.fixture
def shop(open_journal, clock):
    return Shop(open_journal, clock)
