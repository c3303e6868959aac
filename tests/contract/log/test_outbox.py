"""Draining, on a local journal that holds entries as a backup of a PostgreSQL journal does."""

import json
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal._base.format.packing import encode, pack_u64
from journal._base.format.records import OutboxRow
from journal._base.format.tables import OUTBOX
from journal._base.storage import Pending, StoredRow, Write
from journal._engine.log import outbox, outbox_entries
from journal.testing import ManualClock
from tests.support.cli import json_logger, run

SUM = journal.Reducer(initial=lambda: 0, apply=lambda total, number: total + number, type=int)


def open_with_entries(directory: Path, *items: tuple[str, Any], **options: Any) -> journal.Journal:
    with journal.open(directory, create=True) as j:
        entries = [encode(j._run(outbox.new_entry(j._ctx, j._handle.hooks, "s", item, ""))) for item in items]
        j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(n), one) for n, one in enumerate(entries, 1)]))])
    return journal.open(directory, **options)


def test_enqueue_on_a_local_journal_names_the_alternatives(tmp_path: Path) -> None:
    with (
        journal.open(tmp_path, create=True) as j,
        pytest.raises(TypeError, match=r"postgresql://.*without a connection"),
    ):
        j.enqueue(object(), "s", 1, op_id="a")


def test_refused_entries_are_kept_until_retried_or_discarded(tmp_path: Path) -> None:
    items = [("a", 1), ("a", 1), ("a", 2), ("b", -5), ("c", "text"), ("d", 9)]
    options = {"events": int, "state": SUM, "authorize": lambda _, number, total: total + number >= 0}
    with open_with_entries(tmp_path, *items, **options) as j:
        assert not j.admin.discard_outbox(1, actor="ann", reason="obsolete")
        assert j.drain() == 2
        assert [(entry.id, str(entry.reason).partition(":")[0]) for entry in j.admin.outbox()] == [
            (3, "IdentityConflictError"),
            (4, "OperationRefusedError"),
            (5, "TypeMismatchError"),
        ]
        assert j.admin.discard_outbox(3, actor="ann", reason="obsolete")
        assert j.admin.retry_outbox(4, actor="ann", reason="fixed")
        assert (j.store.stats().outbox_waiting, j.store.stats().outbox_refused) == (1, 1)
        assert j.drain() == 1
        assert [entry.id for entry in j.admin.outbox()] == [5]
        assert [one.op_id for one in j.read()] == ["a", "d", "b"]
        assert j.load("s").state == 5


@pytest.mark.parametrize("command", ["retry", "discard"])
def test_change_to_a_refused_entry_logs_its_actor_and_reason(tmp_path: Path, command: str) -> None:
    path, log = tmp_path / "journal", tmp_path / "operator.log"
    with open_with_entries(path, ("a", "text"), ("b", 1), events=int, logger=json_logger(log)) as j:
        j.drain()

    assert run("store", "outbox", command, path, 1, "--reason=").exit_code == 2
    assert run("store", "outbox", command, path, 1, "--actor=ann", "--reason=checked", "--log", log).exit_code == 0

    lines = map(json.loads, log.read_text().splitlines())
    (logged,) = (line for line in lines if line["event"] == "operator_action")
    expected = {"action": f"{command}_outbox", "entry_id": 1, "actor": "ann", "reason": "checked", "result": True}
    assert expected.items() <= logged.items()
    assert run("audit", "logs", path, log).exit_code == 0


def test_entry_that_a_reducer_refuses_does_not_hold_up_the_others(tmp_path: Path) -> None:
    def apply(total: int, number: int) -> int:
        if total + number < 0:
            raise journal.Refused("no funds")
        return total + number

    with open_with_entries(tmp_path, ("a", 1), ("b", -5), ("c", 2), state=journal.Reducer(int, apply, int)) as j:
        assert j.drain() == 2
        assert [(entry.op_id, entry.reason) for entry in j.admin.outbox()] == [("b", "Refused: no funds")]


def test_append_to_a_local_copy_goes_after_its_entries(tmp_path: Path) -> None:
    with open_with_entries(tmp_path, ("placed", 1)) as j:
        j.append("s", 2, op_id="cancelled")
        assert [event.op_id for event in j.read("s")] == ["placed", "cancelled"]


def charge(j: journal.Journal) -> list[str]:
    """Run the effects of the new events, and return the IDs of those events."""
    charged: list[str] = []

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("charge"), lambda: charged.append(event.op_id))]

    j.recover("charges", intents=intents, start="beginning")
    return charged


@pytest.mark.parametrize("removal", ["reset", "compact", "forget_events"])
def test_repeat_that_was_enqueued_before_its_event_is_removed_has_no_effect(tmp_path: Path, removal: str) -> None:
    clock = ManualClock()
    with journal.open(tmp_path, create=True, clock=clock) as j:
        j.append("s", 1, op_id="placed")
        assert charge(j) == ["placed"]
    clock.advance(timedelta(days=2))

    with open_with_entries(tmp_path, ("placed", 1), clock=clock) as j:
        if removal == "reset":
            assert j.store.reset("s") == 2
        elif removal == "compact":
            assert j.store.compact("s", through=1) == 1
        else:
            (reason,) = j.store.forget_events("s", older_than=timedelta(days=1)).kept
            assert "waits in the outbox" in reason

        assert charge(j) == []
        assert j.store.forget_events("s", older_than=timedelta(days=1)).events == 1


def test_reset_waits_until_a_cursor_has_read_the_enqueued_event(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        assert charge(j) == []
    with open_with_entries(tmp_path, ("placed", 1)) as j:
        with pytest.raises(journal.errors.InvalidCompactionError, match="charges"):
            j.store.reset("s")
        assert charge(j) == ["placed"]
        assert j.store.reset("s") == 2


def test_erasure_raises_while_an_entry_of_its_stream_waits(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.append_across([("s", "stored", "secret"), ("other", "stored", "secret")])
    with open_with_entries(tmp_path, ("waiting", "secret")) as j:
        admin = j.admin
        assert admin.erase_stream("other", actor="eve", reason="asked") == 1
        with pytest.raises(journal.errors.InvalidCompactionError, match="waits in the outbox"):
            admin.erase_stream("s", actor="eve", reason="asked")
        j.drain()
        assert admin.erase_stream("s", actor="eve", reason="asked") == 2


def test_deeply_nested_entry_is_refused_without_being_decoded(tmp_path: Path) -> None:
    entry = OutboxRow("s", "deep", "", 0, b"[" * 100_000 + b"]" * 100_000)
    with open_with_entries(tmp_path, ("replaced", 1), ("next", 2)) as j:
        j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(1), encode(entry))]))])

        assert j.drain() == 1
        (refused,) = j.admin.outbox()

    assert (refused.op_id, refused.data) == ("deep", None)
    assert "nested deeper" in str(refused.reason)


def test_recover_drains_every_page_in_order(tmp_path: Path) -> None:
    with open_with_entries(tmp_path, *((str(n), n) for n in range(600))) as j:
        assert j.recover(0, intents=lambda _: []) == 600
        assert [one.data for one in j.read()] == list(range(600))
        assert j.admin.outbox() == []


@pytest.mark.parametrize("after", [0, 1])
def test_follow_drains_even_if_it_has_events_to_read(tmp_path: Path, after: int) -> None:
    with open_with_entries(tmp_path, ("a", 1)) as j:
        j.append("s", 0, op_id="direct")
        next(j.follow(after=after))

        assert j.head() == 2


def test_drain_keeps_fields_that_its_type_lacks(tmp_path: Path) -> None:
    with open_with_entries(tmp_path, ("a", {"new": 1}), events=msgspec.defstruct("Old", [])) as j:
        j.drain()
    with journal.open(tmp_path) as j:
        assert [one.data for one in j.read()] == [{"new": 1}]


def test_entry_that_another_drainer_took_is_not_appended_after_a_reset(tmp_path: Path) -> None:
    def clock() -> int:
        while rivals:
            rivals.pop().drain()
            j.store.reset("s")
        return 1

    rivals: list[journal.Journal] = []
    with open_with_entries(tmp_path, ("a", 1), clock=clock) as j:
        rivals.append(j)
        assert j.drain() == 0
        assert j.store.stats().operations == 1


def test_entry_whose_id_is_reused_during_a_drain_is_not_lost(tmp_path: Path) -> None:
    """A failover can lose an entry that a drainer has read, and give its ID to another."""

    def clock() -> int:
        while replacements:
            j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(1), replacements.pop())]))])
        return 1

    replacements: list[bytes] = []
    with open_with_entries(tmp_path, ("old", 1), clock=clock) as j:
        replacements.append(encode(j._run(outbox.new_entry(j._ctx, j._handle.hooks, "s", ("new", 2), ""))))
        j.drain()
        assert [one.op_id for one in j.read()] == ["new"]


def test_malformed_entry_is_reported_and_stays_refused(tmp_path: Path) -> None:
    with open_with_entries(tmp_path, ("replaced", 1), ("next", 2)) as j:
        j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(1), b"junk")]))])
        assert len(list(outbox.find_malformed(j._store))) == 1
        assert j.drain() == 1
        assert j.admin.retry_outbox(1, actor="ann", reason="fixed")

        assert j.drain() == 0
        assert ["malformed" in str(entry.reason) for entry in j.admin.outbox()] == [True]


def test_corrupt_entry_is_not_mistaken_for_a_malformed_one() -> None:
    with pytest.raises(journal.errors.CorruptRecordError):
        outbox_entries.entry_of(StoredRow(OUTBOX + pack_u64(1), 0, problem="bad checksum"))


@pytest.mark.parametrize("metadata", [b"{", b'{"a":1}', b' {"a":"b"}', b'{"$imported":"1"}', b'{"a":"\xff"}'])
def test_entry_with_forged_metadata_is_refused(tmp_path: Path, metadata: bytes) -> None:
    entry = OutboxRow("s", "forged", "", 0, b"1", metadata=metadata)
    with open_with_entries(tmp_path, ("replaced", 1), ("next", 2)) as j:
        j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(1), encode(entry))]))])

        assert j.drain() == 1
        assert [each.op_id for each in j.admin.outbox() if each.reason] == ["forged"]
