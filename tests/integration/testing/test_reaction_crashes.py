"""`crash_points` with a reaction."""

from dataclasses import dataclass

import pytest

from journal import App, Committed, current_attempt
from journal.testing import FakeProvider, ManualClock, crash_points, fast_forward


@dataclass
class Placed:
    cents: int


@pytest.mark.slow
def test_no_crash_loses_or_repeats_the_job_of_an_event() -> None:
    mailer = FakeProvider()

    def scenario(path: str) -> None:
        clock = ManualClock()
        with app.override(path, clock=clock, concurrency=1):
            app.journal.append("order-1", Placed(5), op_id="placed")
            fast_forward(app, clock)
            assert [job.id for job in app.jobs()] == ["order-1/1/placed"]

    app = App("unused.journal", events=Placed)

    @app.effect
    def send(event: Committed[Placed]) -> None:
        mailer.deliver(current_attempt().key)

    @app.reaction(Placed)
    def mail(event: Committed[Placed]) -> None:
        send(event)

    crash_points(scenario, mailer, points_max=6).check()
