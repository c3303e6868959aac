from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from journal import Journal
from journal.testing import ManualClock


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def j(tmp_path: Path, clock: ManualClock) -> Iterator[Journal]:
    with journal.open(tmp_path / "journal", create=True, clock=clock) as j:
        yield j
