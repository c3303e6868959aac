"""Events in the inputs, calls and results of jobs keep their stored form."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from journal import App, Committed, Envelope
from journal.admin import Admin
from journal.testing import ManualClock

EVENT = Committed("orders", sequence=1, position=3, op_id="1", actor="ann", at=9, data=5)
ENVELOPE = Envelope(5, sequence=1, op_id="1", actor="ann", at=9)


@pytest.fixture
def app(tmp_path: Path) -> Iterator[App]:
    with contextlib.closing(App(tmp_path, clock=ManualClock())) as app:
        yield app


def test_effects_that_get_events_keep_their_keys(app: App) -> None:
    @app.effect(name="mail")
    def mail(value: Committed[int]) -> None:
        pass

    @app.effect(name="archive")
    def archive(value: Envelope[int]) -> None:
        pass

    @app.handler(name="fulfil")
    def fulfil() -> None:
        mail(EVENT)
        archive(ENVELOPE)

    fulfil.submit(id="1")
    app.recover()

    assert {effect.key for effect in app.journal.effects()} == {
        ("fulfil", 1, "1", "mail", "ef03914012432d1f", 1),
        ("fulfil", 1, "1", "archive", "c83591c6b354e018", 1),
    }


def test_events_in_inputs_and_results_keep_their_stored_form(app: App) -> None:
    @app.step
    def load() -> Committed[int]:
        return EVENT

    @app.effect
    def archive() -> Envelope[int]:
        return ENVELOPE

    @app.handler(name="fulfil")
    def fulfil(submitted: Committed[int]) -> tuple[Committed[int], Envelope[int]]:
        loaded, archived = load(), archive()
        app.wait_for("approval")
        assert submitted == loaded
        return loaded, archived

    job = fulfil.submit(EVENT, id="1")
    app.recover()
    job.deliver("approval")
    app.recover()

    assert job.result(0) == (EVENT, ENVELOPE)
    assert Admin(app.journal).job("fulfil", "1").job.result == [
        ["orders", 1, 3, "1", "ann", 9, 5, False, 1],
        {"operation": 5, "sequence": 1, "op_id": "1", "actor": "ann", "at": 9},
    ]
