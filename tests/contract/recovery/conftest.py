from collections.abc import Callable, Iterator

import pytest

from journal import Journal
from tests.contract.recovery.payroll import Payroll
from tests.support.stubs import RecordingLogger
from tests.support.threads import TIMEOUT_SECONDS


@pytest.fixture
def payroll(open_journal: Callable[..., Journal], monkeypatch: pytest.MonkeyPatch) -> Iterator[Payroll]:
    monkeypatch.setattr("journal._engine.consumers.control._STOP_SECONDS", TIMEOUT_SECONDS)
    log = RecordingLogger()
    payroll = Payroll(open_journal(logger=log), log)
    yield payroll
    for slow in payroll.slow_calls:
        slow.open()
