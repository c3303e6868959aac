import os
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Journal
from journal.testing import ManualClock
from tests.support.apps import Service
from tests.support.async_adapter import AsyncFacade


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(tmp_path: Path, clock: ManualClock) -> Iterator[App]:
    app = App(tmp_path / "journal", clock=clock)
    yield app
    app.close()


@pytest.fixture
def bank(tmp_path: Path) -> Path:
    """Provide a file with one line for each refund."""
    (path := tmp_path / "bank").touch()
    return path


@pytest.fixture
def fatal_refund(bank: Path) -> Callable[[int], str]:
    """Provide a tool that makes a refund and then, in a child process, gets SIGKILL."""
    parent = os.getpid()

    def refund(order: int) -> str:
        """Refund an order."""
        with bank.open("a") as file:
            print(f"re_{order}", file=file)
        if os.getpid() != parent:
            os.kill(os.getpid(), signal.Signals["SIGKILL"])
        return f"re_{order}"

    return refund


@pytest.fixture(params=["sync", "async"])
def service(
    request: pytest.FixtureRequest, new_journal_location: Callable[[], str], clock: ManualClock
) -> Iterator[Service]:
    service = Service(new_journal_location(), clock, request.param == "async")
    with closing(service.app):
        yield service


@pytest.fixture(params=["sync", "async"])
def j(request: pytest.FixtureRequest, new_journal_location: Callable[[], Any], clock: ManualClock) -> Iterator[Journal]:
    with closing(AsyncFacade()) as facade:
        open_journal: Any = facade.open if request.param == "async" else journal.open
        with closing(open_journal(new_journal_location(), clock=clock, grace=0)) as j:
            yield j
