"""`App.check` finds the stored events whose meaning has changed."""

from contextlib import closing
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from typing import Any

from journal import App


@dataclass
class Paid:
    cents: int


def test_check_reads_the_events_but_not_as_jobs(path: Path) -> None:
    def release(operation: Any) -> tuple[App, Any]:
        app = App(path, events=operation)

        @app.handler
        def welcome(name: str) -> None:
            pass

        return app, welcome

    old, welcome = release(Paid)
    with closing(old):
        welcome.submit("Ann", id="1")
        old.journal.append("ann", Paid(5), op_id="1")
        assert list(old.check()) == []

    new, _ = release(make_dataclass("Paid", [("amount", int, 0)]))
    assert [finding.kind for finding in new.check()] == ["misread", "dropped"]
    assert [finding.kind for finding in new.check(events=False)] == ["misread"]
