from collections.abc import Iterator

import pytest

from journal import Journal
from journal.admin import Admin
from tests.contract.conftest import Facade, SyncFacade


@pytest.fixture
def facade() -> Facade:
    """Use only the sync API, which `Admin` needs."""
    return SyncFacade()


@pytest.fixture
def admin(j: Journal) -> Iterator[Admin]:
    """Provide an `Admin`, and verify its journal afterwards."""
    yield j.admin
    assert list(j.store.verify()) == []
