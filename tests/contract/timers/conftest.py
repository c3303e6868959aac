import pytest

from journal import Journal
from journal.testing import ManualClock
from tests.contract.timers.shop import ORDERS, Opener
from tests.support.stubs import RecordingLogger


@pytest.fixture
def clock() -> ManualClock:
    """Return a clock that starts at 2026-01-01 00:00 UTC."""
    return ManualClock()


@pytest.fixture
def logger() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def j(open_journal: Opener, logger: RecordingLogger) -> Journal:
    """Return the service's journal, in which the streams of orders have a reducer."""
    return open_journal(state=ORDERS, logger=logger)
