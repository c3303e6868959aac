"""`forget_events` keeps what jobs need."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from journal import App
from journal.values import ForgottenEvents
from tests.contract.maintenance.forgetting import LONGER, catch_up, forget, why_kept
from tests.support.stubs import Clock
from tests.support.usernames import SERVICE, Registered, store


@pytest.fixture
def app(path: Any, clock: Clock) -> Iterator[App]:
    with contextlib.closing(App(path, clock=clock, **SERVICE | {"tags": []})) as opened:
        yield opened


def test_jobs_are_left_alone(app: App, clock: Clock) -> None:
    app.handler(name="work")(lambda: None).submit(id="1")
    app.recover()
    catch_up(app.journal)
    clock.advance(LONGER)

    assert forget(app.journal, "") == ForgottenEvents(0, {})


def test_job_of_a_reaction_keeps_its_event(app: App, clock: Clock) -> None:
    app.reaction(Registered, name="greet", start="beginning")(lambda event: None)
    app.journal.append("mail/a", Registered("ann"), op_id="1")
    app.recover()
    clock.advance(LONGER)

    assert "reaction 'greet'" in why_kept(app.journal)


def test_unfinished_job_keeps_the_event_of_its_command(app: App, clock: Clock) -> None:
    @app.handler
    def work() -> None:
        app.journal.execute(store, "mail/a", Registered("ann"))
        app.sleep("rest", 60)

    work.submit(id="7")
    app.recover()
    catch_up(app.journal)
    clock.advance(LONGER)
    assert "job '7'" in why_kept(app.journal)

    app.recover()
    assert forget(app.journal).events == 1


def test_effect_that_a_job_has_called_keeps_its_event(app: App, clock: Clock) -> None:
    key = app.journal.append("mail/a", Registered("ann"), op_id="1").effect_key("send")

    @app.effect(key=lambda: key, idempotent="forever")
    def greet() -> None: ...

    @app.handler
    def work() -> None:
        greet()

    work.submit(id="1")
    app.recover()
    catch_up(app.journal)
    clock.advance(LONGER)

    assert "was called by a job" in why_kept(app.journal)
