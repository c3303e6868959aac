"""A worker pauses its relay or read model only after another has done the round, and then continues by itself.

`recover()` plays the other worker. It does one round and no more, like a worker that is then killed or frozen.
"""

import sqlite3
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from journal import App
from journal.app._engine.model.declarations import POLL_SECONDS
from journal.app._engine.queue.relay import Relay
from journal.app.read_models.projection import Projection
from journal.app.worker import projection_thread, services
from tests.support.races import Races
from tests.support.threads import wait_for, wait_until

TAKEOVER_SECONDS = 0.2


@dataclass
class Sold:
    pass


@pytest.fixture
def app(path: Any) -> Iterator[App]:
    app = App(path, events=Sold)
    yield app
    app.close()


def sell(app: App, op_id: str) -> int:
    return app.journal.append("till", Sold(), op_id=op_id).position


def test_relay_pauses_only_after_losing_a_round(app: App, races: Races, monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0
    monkeypatch.setattr(services, "time", SimpleNamespace(monotonic=lambda: now))
    seen: list[str] = []
    app.reaction(Sold, name="mail")(lambda event: seen.append(event.op_id))
    other_job = app.handler(name="other")(lambda: None)
    overtaken = threading.Event()

    def overtake() -> None:
        sell(app, "lost")
        app.recover()
        overtaken.set()

    with app.worker():
        sell(app, "first")
        wait_until(lambda: "first" in seen)
        sell(app, "second")
        wait_until(lambda: "second" in seen)

        races.before(Relay, "advance", overtake)
        wait_for(overtaken)
        other_job.submit(id="after the lost round").result()
        position = sell(app, "left")
        other_job.submit(id="during the pause").result()
        assert app.journal.cursor("on/mail") < position

        now += TAKEOVER_SECONDS - POLL_SECONDS  # An idle worker looks at the clock once for each poll.
        wait_until(lambda: "left" in seen)
    assert seen == ["first", "second", "lost", "left"]


def test_read_model_pauses_only_after_losing_a_round(
    app: App, races: Races, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    pauses: list[Any] = []

    class RecordingEvent(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            pauses.append(timeout)
            return super().wait(timeout)

    monkeypatch.setattr(projection_thread, "threading", SimpleNamespace(Event=RecordingEvent, Thread=threading.Thread))

    @app.read_model(lambda: sqlite3.connect(tmp_path / "shop.db"), reset=["CREATE TABLE sales (id UNIQUE)"])
    def sales(db: sqlite3.Connection, event: Any) -> None:
        db.execute("INSERT INTO sales VALUES (?)", [event.op_id])

    sold = threading.Event()

    def overtake() -> None:
        wait_for(sold)
        sell(app, "lost")
        app.recover()

    sell(app, "before the start")
    app.recover()
    with app.worker():
        sales.wait(sell(app, "first"))
        sales.wait(sell(app, "second"))
        assert pauses == []

        races.before(Projection, "attempt", overtake)
        sell(app, "wakes the worker")
        sold.set()
        wait_until(lambda: pauses)
        sales.wait(sell(app, "left"))
        sales.wait(sell(app, "last"))
    (pause,) = pauses
    assert pause <= TAKEOVER_SECONDS
