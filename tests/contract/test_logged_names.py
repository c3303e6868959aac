"""An event's log line names its class, and the command that has appended it."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Execute, Journal, Transaction
from journal._base.format.packing import encode, pack_u64
from journal._base.format.tables import OUTBOX
from journal._engine.log import outbox
from journal.testing import ManualClock
from tests.support.rows import commit
from tests.support.stubs import RecordingLogger


@dataclass
class Placed:
    pass


@dataclass
class Cancelled:
    pass


def replace_order(tx: Transaction, old: str, new: str) -> None:
    tx.append(old, Cancelled())
    tx.append(new, Placed())


def cancel(tx: Transaction, order: str) -> None:
    tx.append(order, Cancelled())


@pytest.fixture
def logger() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture(params=[{}, {"validate": lambda *_: None}], ids=["without-hooks", "with-hooks"])
def shop(request: pytest.FixtureRequest, open_journal: Callable[..., Journal], logger: RecordingLogger) -> Journal:
    return open_journal(events=Placed | Cancelled, logger=logger, **request.param)


def logged_names(logger: RecordingLogger) -> list[tuple[str, str | None, str | None]]:
    lines = [line.values for line in logger.named("operation_committed")]
    return [(line["stream"], line.get("event_type"), line.get("command")) for line in lines]


def test_each_event_of_a_command_has_its_own_class(shop: Journal, logger: RecordingLogger) -> None:
    shop.execute(replace_order, "a", "b", key="replace")

    assert logged_names(logger) == [("a", "Cancelled", "replace_order"), ("b", "Placed", "replace_order")]


def test_new_event_after_a_repeated_one_has_its_own_class(shop: Journal, logger: RecordingLogger) -> None:
    shop.append("a", Placed(), op_id="1")
    shop.append_all("a", [("1", Placed()), ("2", Cancelled())], replica="phone")

    assert logged_names(logger) == [("a", "Placed", None), ("a", "Cancelled", None)]


def test_execute_is_logged_with_the_name_of_its_function(shop: Journal, logger: RecordingLogger) -> None:
    def intents(event: Committed) -> list[Execute]:
        return [Execute(cancel, event.stream, name="undo")] if isinstance(event.data, Placed) else []

    shop.append("a", Placed(), op_id="1")
    shop.recover("orders", intents=intents, start="beginning")

    assert logged_names(logger) == [("a", "Placed", None), ("a", "Cancelled", "cancel")]


def test_timer_that_a_command_fires_does_not_get_its_name(
    shop: Journal, logger: RecordingLogger, clock: ManualClock
) -> None:
    shop.schedule("a", Placed(), op_id="later", after=timedelta(minutes=1))
    clock.advance(timedelta(minutes=2))
    shop.execute(cancel, "a", key="cancel")

    assert logged_names(logger) == [("a", "Placed", None), ("a", "Cancelled", "cancel")]


def test_imported_events_have_their_classes(shop: Journal, logger: RecordingLogger) -> None:
    events = {"a": Placed(), "b": Cancelled()}
    shop.store.import_events({"stream": name, "op_id": "1", "at": 10**18, "data": events[name]} for name in events)

    assert logged_names(logger) == [("a", "Placed", None), ("b", "Cancelled", None)]


@pytest.mark.parametrize("data", [{"type": "secret"}, ["secret"], "secret", 1, None])
def test_plain_json_has_no_type(open_journal: Callable[..., Journal], logger: RecordingLogger, data: Any) -> None:
    open_journal(logger=logger).append("a", data, op_id="1")

    assert "event_type" not in logger.only("operation_committed").values


def test_enqueued_events_have_their_classes(tmp_path: Path, logger: RecordingLogger) -> None:
    with journal.open(tmp_path, create=True, events=Placed | Cancelled, logger=logger) as j:
        items = [("1", Placed()), ("2", Cancelled())]
        entries = [j._run(outbox.new_entry(j._ctx, j._handle.hooks, "a", item, "")) for item in items]
        commit(j, rows=[(OUTBOX + pack_u64(number), encode(entry)) for number, entry in enumerate(entries, 1)])
    with journal.open(tmp_path, events=Placed | Cancelled, logger=logger) as j:
        j.drain()

    assert logged_names(logger) == [("a", "Placed", None), ("a", "Cancelled", None)]
