"""A cancellation reads before it takes the writer lock, so a job can act in between."""

import contextlib
import threading
from typing import Any

import pytest

from journal import App
from journal._format.records import Cancellation
from journal.app._engine.changes import cancelling
from tests.support.threads import TIMEOUT_SECONDS, wait_until


def test_child_that_is_submitted_during_a_cancellation_is_cancelled(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_submit, has_submitted = threading.Event(), threading.Event()

    def declare(app: App) -> Any:
        @app.handler
        def insurance(_: int) -> None:
            app.wait_for("nothing")

        @app.handler(cleanup=[])
        def trip(_: int) -> None:
            assert may_submit.wait(TIMEOUT_SECONDS)
            insurance.submit(1, id="1")
            has_submitted.set()
            assert is_cancelled.wait(TIMEOUT_SECONDS)

        return trip, insurance

    def let_job_submit(*fields: Any) -> Cancellation:
        may_submit.set()
        assert has_submitted.wait(TIMEOUT_SECONDS)
        return Cancellation(*fields)

    is_cancelled = threading.Event()
    monkeypatch.setattr(cancelling, "Cancellation", let_job_submit)
    with contextlib.closing(App(postgres_url)) as service, contextlib.closing(App(postgres_url)) as client:
        declare(service)
        trip, insurance = declare(client)
        job = trip.submit(1, id="1")
        with service.worker():
            wait_until(lambda: job.info().status == "running")
            job.cancel(children=True)
            is_cancelled.set()
            assert insurance.job("1").info().status == "cancelled"
