"""Interleavings that the simulation and the random handlers have found."""

from journal import App
from tests.support.rows import before_call


def other_process(app: App) -> App:
    """Return an app without declarations that uses the same journal. One process cannot open a journal twice."""
    journal, other = app.journal, App(":memory:")
    other._sessions._open_journal = lambda: journal
    return other


def test_handler_that_another_process_saves_meanwhile_is_accepted(app: App) -> None:
    def greet(name: str) -> str:
        return name

    other = other_process(app)
    before_call(app.journal, "get", lambda: other.handler(greet).submit("ann", id="1"))
    job = app.handler(greet).job("1")
    app.recover()

    assert job.result(0) == "ann"
