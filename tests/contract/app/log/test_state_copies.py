"""`App.check` applies the reducers."""

from collections.abc import Callable
from typing import Any

from journal import App, Journal, Reducer

Open = Callable[..., Journal]


def store(j: Journal, *events: Any) -> None:
    j.append_all("s", [(str(number), event) for number, event in enumerate(events, j.sequence("s"))])


def store_unchecked(open_journal: Open, *events: Any) -> None:
    with open_journal() as without_reducer:
        store(without_reducer, *events)


def last_number(state: float | str, event: Any) -> float | str:
    return str(state) if event == "format" else event


def test_check_applies_the_events_of_a_stream_without_a_snapshot(open_journal: Open, path: Any) -> None:
    store_unchecked(open_journal, 1, "format")
    app = App(path, state=Reducer(float, last_number, float | str, copy=False))
    try:
        (finding,) = app.check()
    finally:
        app.close()

    assert "would read back as 'float'" in finding.problem
