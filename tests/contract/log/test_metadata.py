"""The metadata of events."""

import dataclasses
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import AlreadyCommitted, Committed, IdentityConflictError, Intent, Journal
from journal._ops.locations import move
from tests.support.stubs import RecordingLogger

IDS = {"correlation_id": "request-7", "traceparent": "00-ab-cd-01"}
METADATA = IDS | {"address": "zoë@example.org"}
OpenJournal = Callable[..., Journal]


@dataclasses.dataclass
class Order:
    cents: int


def stored(j: Journal, stream: str | None = None) -> list[dict[str, str]]:
    return [event.metadata for event in j.read(stream)]


def test_each_append_stores_metadata(j: Journal) -> None:
    with journal.open(":memory:") as memory:
        for each in (j, memory):
            results = [
                each.append("a", 1, op_id="1", metadata=METADATA),
                *each.append_all("a", [("2", 2), ("3", 3)], metadata=METADATA),
                *each.append_across([("a", "4", 4), ("b", "4", 4)], metadata=METADATA),
                each.append("a", 5, op_id="5"),
            ]
            assert stored(each) == [METADATA] * 5 + [{}]
            assert set(each.read()) == set(results)
            assert [entry.fields.get("metadata") for entry in each.store.log()] == [METADATA] * 5 + [None]
            assert list(each.store.verify(deep=True)) == []


def test_repeat_returns_the_first_metadata(j: Journal) -> None:
    j.append("a", 1, op_id="1", metadata=METADATA)
    repeat = j.append("a", 1, op_id="1", metadata={"other": "value"})
    assert isinstance(repeat, Committed)
    assert (repeat.repeated, repeat.metadata) == (True, METADATA)
    assert j.find("a", "1") == repeat


@pytest.mark.parametrize("metadata", ["text", {"a": None}, {1: "a"}, {"a": "\ud800"}, {"a": "x" * 16_384}])
@pytest.mark.invalid_input
def test_invalid_metadata_stores_nothing(j: Journal, metadata: Any) -> None:
    with pytest.raises((TypeError, ValueError), match=r"^metadata "):
        j.append("a", 1, op_id="1", metadata=metadata)
    assert stored(j) == []


def test_step_that_returns_an_event_keeps_its_metadata(j: Journal) -> None:
    event = j.append("a", 1, op_id="1", metadata=METADATA)
    assert j.step("load", lambda: event, returns=Committed) == event


@pytest.mark.parametrize("removal", ["compact", "erase", "compact and erase"])
def test_removal_drops_metadata_and_still_recognizes_a_repeat(
    open_journal: OpenJournal, path: Path, tmp_path: Path, removal: str
) -> None:
    typed = open_journal(events=Order)
    event = typed.append("a", Order(5), op_id="1", metadata=METADATA)
    if "compact" in removal:
        typed.store.compact("a", event.position)
    typed.close()
    with journal.open(path) as j:
        if "erase" in removal:
            j.admin.erase_stream("a", actor="ann", reason="request")

        assert isinstance(j.append("a", {"cents": 5}, op_id="1", metadata=IDS), AlreadyCommitted)
        with pytest.raises(IdentityConflictError):
            j.append("a", {"cents": 6}, op_id="1", metadata=METADATA)
        assert list(j.store.verify()) == []
        j.store.backup(tmp_path / "backup")
    assert b"example.org" not in (tmp_path / "backup" / "data.mdb").read_bytes()


@pytest.mark.slow
def test_reindex_restore_and_move_keep_metadata(new_journal_location: Callable[[], str], tmp_path: Path) -> None:
    source, restored, moved = new_journal_location(), new_journal_location(), new_journal_location()
    with journal.open(source, create=True) as j:
        j.append("a", 1, op_id="1", metadata=METADATA)
        if not source.startswith("postgresql:"):
            j.store.reindex()
        j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", restored)
    move(source, moved)
    for location in (restored, moved):
        with journal.open(location) as j:
            assert (stored(j), list(j.store.verify())) == ([METADATA], [])


@pytest.mark.parametrize("concurrency", [1, 3])
def test_effects_pass_on_the_ids_of_their_own_event(open_journal: OpenJournal, concurrency: int) -> None:
    logger = RecordingLogger()
    j = open_journal(logger=logger)
    j.append("orders", 1, op_id="a", metadata=METADATA)
    j.append("orders", 2, op_id="b")
    j.append("orders", 3, op_id="c", metadata={"correlation_id": "other"})
    expected = {"a": IDS, "b": {}, "c": {"correlation_id": "other"}}

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.op_id, run=lambda: j.append("mails", 1, op_id=event.op_id).position)]

    j.recover(0, intents=intents, concurrency=concurrency)
    j.append("later", 1, op_id="b")

    assert {event.op_id: event.metadata for event in j.read("mails")} == expected
    assert stored(j, "later") == [{}]
    for name in ("operation_committed", "effect_intended", "effect_accepted"):
        assert logger.named(name)
        for line in logger.named(name):
            logged = {key: value for key, value in line.values.items() if key in METADATA}
            assert logged == expected[line.values.get("op_id") or line.values["key"]]


def test_own_metadata_takes_precedence_over_inherited_ids(j: Journal) -> None:
    largest = {"a": "x" * 16_376}

    def run() -> None:
        j.append("mails", 1, op_id="1", metadata={"traceparent": "own"})
        j.append("mails", 2, op_id="2", metadata=largest)

    j.append("orders", 1, op_id="1", metadata=METADATA)
    j.recover(0, intents=lambda event: [Intent("mail", run=run)])

    assert stored(j, "mails") == [IDS | {"traceparent": "own"}, largest]


def test_line_is_logged_if_a_record_factory_sets_one_of_its_fields(
    j: Journal, caplog: pytest.LogCaptureFixture
) -> None:
    default = logging.getLogRecordFactory()

    def with_request_id(*arguments: Any, **keywords: Any) -> logging.LogRecord:
        record = default(*arguments, **keywords)
        record.correlation_id = "from-the-framework"
        return record

    logging.setLogRecordFactory(with_request_id)
    try:
        with caplog.at_level(logging.INFO, "journal"):
            j.append("orders", 1, op_id="1", metadata={"correlation_id": "request-7"})
    finally:
        logging.setLogRecordFactory(default)

    assert "request-7" in caplog.text
