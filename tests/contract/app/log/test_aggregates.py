"""An app with several reducers."""

import contextlib
from typing import Any

import msgspec

from journal import App, Committed, Reducer
from journal.testing import ManualClock


class Paid(msgspec.Struct, tag="paid"):
    cents: int


class Named(msgspec.Struct, tag="named"):
    name: str


TOTALS = Reducer[int](int, lambda total, paid: total + paid.cents, int, snapshot_every=1, prefix="total:", events=Paid)
NAMES = Reducer[str](str, lambda _, named: named.name, str, snapshot_every=1, prefix="name:", events=Named)


def test_jobs_need_no_reducer(path: Any) -> None:
    clock = ManualClock()
    done: list[str] = []
    with contextlib.closing(App(path, state=TOTALS, clock=clock)) as app:

        @app.handler
        def note(text: str) -> None:
            done.append(text)

        @app.reaction(Paid)
        def thank(event: Committed[Paid]) -> None:
            note.submit("child", id="child")

        @app.schedule("* * * * *")
        def tidy() -> None:
            done.append("tick")

        app.journal.append_across([("total:1", "1", Paid(5)), (note, "1", "submitted")])
        app.recover()
        clock.advance(60)
        app.recover()

    assert set(done) == {"submitted", "child", "tick"}


def test_app_takes_several_reducers() -> None:
    app = App(":memory:", state=[TOTALS, NAMES])
    app.journal.append(NAMES.stream("1"), Named("Ann"), op_id="1")

    assert app.journal.load(NAMES.stream("1")).state == "Ann"
    app.close()
