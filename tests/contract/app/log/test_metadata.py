"""Metadata in the streams of handlers."""

import contextlib
from pathlib import Path
from typing import Any

import journal
from journal import AlreadyCommitted, Journal
from journal.testing import ManualClock

IDS = {"correlation_id": "request-7", "traceparent": "00-ab-cd-01"}
METADATA = IDS | {"address": "zoë@example.org"}


def stored(j: Journal, stream: str | None = None) -> list[dict[str, str]]:
    return [event.metadata for event in j.read(stream)]


def test_repeat_is_recognized_after_retention(path: Path) -> None:
    clock = ManualClock()
    with contextlib.closing(journal.App(path, clock=clock, retention=60)) as app:
        app.handler(name="ship")(lambda order: None)
        orders = [("1", 1), ("2", 2)]
        app.journal.append_all("ship", orders, metadata=METADATA)
        assert app.recover().completed == 2
        clock.advance(86_400)
        app.recover()

        assert [type(each) for each in app.journal.append_all("ship", orders)] == [AlreadyCommitted] * 2
        assert list(app.journal.verify()) == []


def test_private_stream_stores_no_metadata(path: Path) -> None:
    with contextlib.closing(journal.App(path)) as app:
        ship: Any = app.handler(name="ship")(lambda order: None)
        app.journal.append_across([("orders", "1", 1), (ship, "1", 1)], metadata=METADATA)
        assert (stored(app.journal, "orders"), stored(app.journal, "ship")) == ([METADATA], [{}])
