"""Tests for `compact`, `floor`, `reset` and `epoch`."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal import (
    Accepted,
    AlreadyCommitted,
    Committed,
    IdentityConflictError,
    Intent,
    Journal,
    NotPerformed,
    Reducer,
    SequenceConflictError,
    Uncertain,
)
from journal.errors import (
    CompactedCursorError,
    CorruptRecordError,
    InvalidCompactionError,
    InvalidCursorError,
    JournalUsageError,
)
from journal.values import Cursor
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain, sum_reducer
from tests.support.stubs import Boom, RecordingLogger, Stub, unused
from tests.support.threads import start_together


def fill(j: Journal, count: int = 5, stream: str = "s") -> list[Committed]:
    found = []
    for number in range(1, count + 1):
        committed = j.append(stream, {"n": number}, op_id=f"op-{number}", actor="ann")
        assert isinstance(committed, Committed)
        found.append(committed)
    return found


def no_intents(_: Committed) -> list[Intent]:
    return []


def positions(j: Journal, stream: str | None = None, after: int = 0) -> list[int]:
    return [c.position for c in j.read(stream, after=after)]


def assert_verifies(j: Journal) -> None:
    assert list(j.store.verify()) == []


# Compaction


def test_compact_drops_operations_through_position(j: Journal) -> None:
    fill(j)

    floor = j.store.compact("s", 3)

    assert (floor, j.store.floor("s"), j.store.floor()) == (3, 3, 3)
    assert {type(floor), type(j.store.floor("s")), type(j.store.floor())} == {Cursor}
    assert positions(j, "s", after=3) == positions(j, after=3) == [4, 5]
    assert [c.data for c in j.read("s", after=4)] == [{"n": 5}]
    assert_verifies(j)


def test_compact_writes_record_only_if_floor_advances(j: Journal) -> None:
    fill(j)

    assert j.store.compact("s", 3) == 3
    assert j.head() == 6
    assert [j.store.compact("s", through) for through in (1, 2, 3)] == [3, 3, 3]
    assert j.head() == 6
    assert j.store.compact("s", 5) == 5
    assert j.store.compact("s", int(j.head())) == 5
    assert j.head() == 7


@pytest.mark.parametrize("after", [0, 1, 2])
@pytest.mark.parametrize("stream", ["s", None])
def test_reading_below_the_floor_is_rejected(j: Journal, stream: str | None, after: int) -> None:
    fill(j)
    j.store.compact("s", 3)

    with pytest.raises(CompactedCursorError) as read:
        next(j.read(stream, after=after))
    with pytest.raises(CompactedCursorError) as recovered:
        j.recover(after, intents=unused(), stream=stream)
    with pytest.raises(CompactedCursorError) as recovered_concurrently:
        j.recover(after, intents=unused(), stream=stream, concurrency=4)

    for caught in (read, recovered, recovered_concurrently):
        assert (caught.value.cursor, caught.value.floor, caught.value.stream) == (after, 3, stream)


def test_out_of_range_cursor_is_checked_before_floor(j: Journal) -> None:
    fill(j)
    j.store.compact("s", 3)

    for after in (-1, 7):
        with pytest.raises(InvalidCursorError):
            next(j.read("s", after=after))
        with pytest.raises(InvalidCursorError):
            j.recover(after, intents=unused())


def test_compact_does_not_affect_other_streams(j: Journal) -> None:
    fill(j, 2, "a")
    fill(j, 2, "b")
    j.store.compact("b", 3)

    assert (j.store.floor("a"), j.store.floor("b"), j.store.floor("unknown"), j.store.floor()) == (0, 3, 0, 3)
    assert positions(j, "a") == [1, 2]
    assert j.recover(0, intents=no_intents, stream="a") == 2
    with pytest.raises(CompactedCursorError):
        next(j.read())
    assert positions(j, after=3) == [4]
    assert j.recover(3, intents=no_intents) == 4


def test_each_stream_recovers_from_its_own_floor(j: Journal) -> None:
    """Following the advice for a compacted cursor must not skip the events of other streams."""
    fill(j, 1, "returns")
    fill(j, 3, "orders")
    j.store.compact("orders", j.head())
    run = Stub("proof")

    def intents(c: Committed) -> list[Intent]:
        return [Intent(c.effect_key("mail"), run)]

    with pytest.raises(CompactedCursorError):
        j.recover(0, intents=intents)
    settled = [j.recover(j.store.floor(stream), intents=intents, stream=stream) for stream in j.streams()]

    assert settled == [4, 1]
    assert run.count == 1


def test_floor_past_last_operation_keeps_caught_up_cursor_valid(j: Journal) -> None:
    fill(j, 2)
    accept(j, "k")
    settled = j.recover(0, intents=no_intents)
    j.save_cursor("reader", settled)

    assert j.store.compact("s", j.head()) == 4
    assert j.store.floor("s") == 4
    assert j.recover(j.cursor("reader"), intents=no_intents) == 2
    assert positions(j, "s", after=2) == []
    with pytest.raises(CompactedCursorError):
        next(j.read("s", after=1))


@pytest.mark.slow
def test_compact_during_read_raises_at_next_page(j: Journal, start_peer: Callable[..., Any]) -> None:
    fill(j, 300)
    reader = iter(j.read("s"))
    visited: list[int] = []

    def intents(c: Committed) -> list[Intent]:
        if not visited:
            start_peer("compact", stream="s", through=299).expect("compacted")
        visited.append(c.position)
        return []

    first = next(reader)
    with pytest.raises(CompactedCursorError) as caught:
        j.recover(0, intents=intents)
    with pytest.raises(CompactedCursorError):
        list(reader)

    assert (caught.value.cursor, caught.value.floor) == (256, 299)
    assert first.position == 1
    assert visited == list(range(1, 257))
    assert_verifies(j)


def test_sequence_continues_after_full_compaction(j: Journal) -> None:
    fill(j)
    j.store.compact("s", 5)

    with pytest.raises(SequenceConflictError) as caught:
        j.append("s", "x", op_id="x", expected=0)
    committed = j.append("s", "x", op_id="x", expected=5)

    assert (caught.value.sequence, caught.value.expected) == (5, 0)
    assert (committed.sequence, committed.position, j.store.epoch("s")) == (6, 7, 1)
    assert positions(j, "s", after=5) == [7]
    assert j.streams() == ["s"]
    assert j.store.stats().operations == 6
    assert_verifies(j)


def test_resend_is_detected_after_compaction(j: Journal, open_journal: Callable[..., Journal]) -> None:
    fill(j)
    j.store.compact("s", 3)

    for _ in range(2):
        assert j.append("s", {"n": 2}, op_id="op-2", actor="ann", expected=99) == AlreadyCommitted(
            "s", 2, 2, "op-2", "ann"
        )
        for operation, actor in (({"n": 3}, "ann"), ({"n": 2}, "bob")):
            with pytest.raises(IdentityConflictError) as caught:
                j.append("s", operation, op_id="op-2", actor=actor, expected=99)
            assert (caught.value.op_id, caught.value.position) == ("op-2", 2)
        j.close()
        j = open_journal()
    answers = j.append_all("s", [("op-1", {"n": 1}), ("op-4", {"n": 4}), ("op-9", 9)], actor="ann")

    assert answers[0] == AlreadyCommitted("s", 1, 1, "op-1", "ann")
    assert answers[0].repeated
    assert isinstance(answers[1], Committed)
    assert (answers[1].data, answers[1].repeated) == ({"n": 4}, True)
    assert (answers[2].sequence, answers[2].position) == (6, 7)


def test_resend_after_compaction_has_same_effect_key(j: Journal) -> None:
    for epoch in (1, 2):
        first = j.append("s", {"n": 1}, op_id="op-1")
        accept(j, first.effect_key("charge"), f"receipt-{epoch}")
        j.store.compact("s", j.head())

        again = j.append("s", {"n": 1}, op_id="op-1")

        assert isinstance(again, AlreadyCommitted)
        assert again.effect_key("charge") == first.effect_key("charge") == ("s", epoch, "op-1", "charge")
        outcome = j.effect(again.effect_key("charge"), run=unused(), reconcile=unused())
        assert outcome == Accepted(f"receipt-{epoch}", "run")
        j.store.reset("s")


@pytest.mark.parametrize("through", [-1, 6])
def test_position_outside_the_log_is_rejected(j: Journal, through: int) -> None:
    fill(j)

    with pytest.raises(InvalidCompactionError, match=str(through)) as caught:
        j.store.compact("s", through)

    assert (caught.value.stream, j.head(), j.store.floor()) == ("s", 5, 0)


def test_compacting_unknown_stream_raises(j: Journal) -> None:
    fill(j)

    with pytest.raises(InvalidCompactionError) as caught:
        j.store.compact("none", 3)
    assert caught.value.stream == "none"
    with pytest.raises(ValueError):
        j.store.compact("", 3)


@pytest.mark.parametrize(
    "through,options",
    [
        (True, {}),
        ("3", {}),
        (3.0, {}),
        (3, {"past_cursors": "reader"}),
        (3, {"past_effects": "key"}),
        (3, {"past_failures": "no"}),
    ],
)
@pytest.mark.invalid_input
def test_wrong_argument_types_raise_type_error(j: Journal, through: Any, options: dict[str, Any]) -> None:
    fill(j)

    with pytest.raises(TypeError):
        j.store.compact("s", through, **options)

    assert j.head() == 5


def test_readonly_handle_rejects_compact_and_reset(j: Journal, open_journal: Callable[..., Journal]) -> None:
    fill(j)
    j.store.compact("s", 3)
    j.store.reset("s")
    j.append("s", 1, op_id="op-1")
    j.store.compact("s", 8)
    j.close()
    j = open_journal(readonly=True)

    calls: list[Callable[[], Any]] = [
        lambda: j.store.compact("s", 1),
        lambda: j.store.compact("s", 8),
        lambda: j.store.reset("s"),
        lambda: j.store.reset("none"),
    ]
    for call in calls:
        with pytest.raises(JournalUsageError):
            call()
    assert (j.store.floor("s"), j.store.floor(), j.store.epoch("s"), j.head()) == (8, 8, 2, 9)
    with pytest.raises(CompactedCursorError):
        next(j.read("s"))


def test_compact_accepts_latest_position_and_recovery_result(j: Journal) -> None:
    last = fill(j)[-1]

    assert j.store.compact("s", last.position) == 5
    fresh = j.append("s", 1, op_id="new")
    assert j.store.compact("s", j.recover(5, intents=no_intents)) == fresh.position


@pytest.mark.slow
def test_large_operations_are_compacted(j: Journal) -> None:
    for number in range(7):
        j.append("s", "x" * 1_000_000 + str(number), op_id=str(number))

    j.store.compact("s", 6)

    assert [c.data[-1] for c in j.read("s", after=6)] == ["6"]
    assert_verifies(j)


@pytest.mark.lmdb
@pytest.mark.slow
def test_compacted_pages_are_reused(j: Journal) -> None:
    big = "x" * 3_000
    j.append_all("s", [(str(n), f"{big}{n}") for n in range(2_000)])
    j.store.compact("s", 2_000)
    before = j.store.stats().used_bytes

    j.append_all("s", [(str(n), f"{big}{n}") for n in range(2_000, 3_000)])

    assert j.store.stats().used_bytes < before * 1.2
    assert_verifies(j)


@pytest.mark.lmdb
@pytest.mark.slow
@pytest.mark.parametrize("size", [300, 1_000, 1_900])
def test_space_of_small_compacted_operations_is_reused(j: Journal, size: int) -> None:
    used = []
    for number in range(4):
        j.append_all("s", [(f"{number}-{n}", "x" * size) for n in range(1_000)])
        j.store.compact("s", j.head())
        used.append(j.store.stats().used_bytes)

    assert used[-1] - used[1] < 2 * 500_000
    j.store.vacuum()
    assert j.store.stats().used_bytes < 4_000 * 250
    assert_verifies(j)


# Conditions that block compaction


@pytest.mark.parametrize("stream", ["s", None])
def test_saved_cursor_blocks_compaction_unless_overridden(j: Journal, stream: str | None) -> None:
    fill(j)
    j.save_cursor("reader", 2, stream=stream)
    j.save_cursor("another's", 0, stream="t")

    assert j.store.compact("s", 2) == 2
    with pytest.raises(InvalidCompactionError) as caught:
        j.store.compact("s", 4)
    assert caught.value.cursor == "reader"
    assert (j.store.floor("s"), j.head(), caught.value.stream) == (2, 6, "s")
    with pytest.raises(InvalidCompactionError):
        j.store.compact("s", 4, past_cursors=["other"])

    assert j.store.compact("s", 4, past_cursors=["reader"]) == 4
    assert j.cursor("reader") == 2
    with pytest.raises(CompactedCursorError):
        j.recover(j.cursor("reader"), intents=no_intents, stream=stream)


def test_advanced_cursor_does_not_block_compaction(j: Journal) -> None:
    fill(j)
    j.save_cursor("reader", 2)
    j.save_cursor("reader", 4)

    assert j.store.compact("s", 4) == 4


@pytest.mark.parametrize("leave", [leave_open, leave_failed])
def test_unfinished_effect_blocks_compaction_unless_overridden(j: Journal, leave: Any) -> None:
    committed = fill(j)[1]
    key = committed.effect_key("mail", 1)
    leave(j, key)
    head = j.head()

    assert j.store.compact("s", 1) == 1
    with pytest.raises(InvalidCompactionError) as caught:
        j.store.compact("s", 3)

    assert caught.value.key == key
    assert (j.store.floor("s"), j.head()) == (1, head + 1)
    with pytest.raises(InvalidCompactionError):
        j.store.compact("s", 3, past_effects=[committed.effect_key("mail", 2)])
    assert j.store.compact("s", 3, past_effects=[key]) == 3
    assert [record.key for record in j.unfinished()] == [key]
    assert j.store.compact("s", 5) == 5
    assert_verifies(j)


def test_settled_and_later_effects_do_not_block_compaction(j: Journal) -> None:
    one, two, three = fill(j, 3)
    accept(j, one.effect_key("mail"))
    leave_uncertain(j, two.effect_key("mail"))
    j.admin.resolve(two.effect_key("mail"), Uncertain(), expected_position=j.head(), actor="ann", reason="acknowledged")
    leave_open(j, three.effect_key("mail"))

    assert j.store.compact("s", 2) == 2
    record = j.get_effect(one.effect_key("mail"))
    assert record is not None
    assert record.phase == "accepted"
    assert [event.phase for event in j.store.history(two.effect_key("mail"))][-1] == "uncertain"


@pytest.mark.parametrize("stream, floor", [("s", 2), ("t", 0), ("unknown", 0)])
def test_compact_through_zero_does_nothing(j: Journal, stream: str, floor: int) -> None:
    fill(j, 2)
    fill(j, 1, "t")
    j.store.compact("s", 2)

    assert j.store.compact(stream, 0) == floor
    assert j.head() == 4


def test_unacknowledged_uncertain_effect_blocks_compaction(j: Journal) -> None:
    key = fill(j, 1)[0].effect_key("charge")
    leave_uncertain(j, key)

    with pytest.raises(InvalidCompactionError, match="uncertain") as caught:
        j.store.compact("s", 1)

    assert (caught.value.key, j.store.floor()) == (key, 0)
    assert j.store.compact("s", 1, past_effects=[key]) == 1


@pytest.mark.parametrize(
    "phase, error, rounds", [("intent", Boom, 1), ("failed", NotPerformed, 1), ("uncertain", Boom, 2)]
)
def test_effect_started_by_recover_blocks_compaction_under_any_key(
    j: Journal, phase: str, error: type[Exception], rounds: int
) -> None:
    fill(j, 3)
    fill(j, 1, "t")
    for _ in range(rounds):
        j.recover(1, intents=lambda _: [Intent("charge", Stub(error()), reconcile=Stub(None))])
    assert [record.phase for record in j.effects()] == [phase]

    with pytest.raises(InvalidCompactionError, match="through 1 at most") as caught:
        j.store.compact("s", 2)

    assert caught.value.key == "charge"
    assert (j.store.compact("t", 4), j.store.compact("s", 1)) == (4, 1)
    assert j.store.compact("s", 2, past_effects=["charge"]) == 2
    assert j.store.compact("s", 3) == 3


class Order(msgspec.Struct):
    prices: dict[str, Any]


@pytest.mark.parametrize("compactor_type", [Order, Any, int, None], ids=["same", "untyped", "other", "not-compacted"])
def test_resend_ignores_map_order_and_number_spelling(
    open_journal: Callable[..., Journal], compactor_type: Any
) -> None:
    first, equal = Order({"b": 1, "a": 2.0}), Order({"a": 2, "b": 1.0})
    with open_journal(events=Order) as j:
        assert [result.repeated for result in j.append_all("s", [("1", first), ("1", equal)])] == [False, True]
    if compactor_type is not None:
        with open_journal(events=compactor_type) as j:
            j.store.compact("s", 1)
    j = open_journal(events=Order)

    resent = j.append("s", equal, op_id="1")

    assert (resent.repeated, resent.position) == (True, 1)
    with pytest.raises(IdentityConflictError):
        j.append("s", Order({"b": True, "a": 2.0}), op_id="1")


SUM = Reducer(int, lambda total, entry: total + entry["n"], int, snapshot_every=3)


def test_compact_without_reducer_does_not_trust_the_snapshot_of_older_code(open_journal) -> None:
    doubled = Reducer(int, lambda total, entry: total + 2 * entry["n"], int, snapshot_every=3)
    with open_journal(state=SUM) as j:
        fill(j, 10)

    with open_journal() as j, pytest.raises(InvalidCompactionError, match="with that reducer in state="):
        j.store.compact("s", 9)

    with open_journal(state=doubled) as j:
        assert j.store.compact("s", 9) == 9
    assert open_journal(state=doubled).load("s").state == 110


def test_discarding_state_requires_past_state(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(state=SUM)
    fill(j, 2)
    j.close()
    j = open_journal()
    with pytest.raises(InvalidCompactionError):
        j.store.compact("s", 1)
    assert j.store.compact("s", 1, past_state=True) == 1
    j.close()
    logger = RecordingLogger()
    j = open_journal(state=SUM, logger=logger)

    with pytest.raises(CorruptRecordError) as caught:
        j.load("s")
    assert caught.value.stream == "s"
    assert logger.named("record_corrupt") == []
    assert list(j.store.verify()) == []
    j.store.reset("s")
    assert j.load("s").state == 0


def test_stateless_stream_compacts_without_reducer(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(state=SUM)
    fill(j, 2, "accounts")
    j.close()
    j = open_journal()
    fill(j, 2, "plain")

    assert j.store.compact("plain", 4) == 4


@pytest.mark.slow
def test_older_reducer_does_not_overwrite_compacted_snapshot(
    open_journal: Callable[..., Journal], start_peer: Callable[..., Any]
) -> None:
    newer = Reducer(int, lambda total, entry: total + entry["n"], int, snapshot_every=1, version=3)
    j = open_journal(state=newer)
    fill(j, 3)
    peer = start_peer("append_with_state", version=2, snapshot_every=1)
    peer.send("10")
    assert peer.expect("loaded")["state"] == -16
    assert j.store.compact("s", 4) == 4
    for number in (20, 30):
        peer.send(str(number))
        peer.expect("loaded")
    peer.finish()
    j.close()

    assert open_journal(state=newer).load("s").state == 66


@pytest.mark.slow
@pytest.mark.parametrize("snapshot_every", [1, 100])
def test_added_state_field_survives_rolling_deployment(
    open_journal: Callable[..., Journal], start_peer: Callable[..., Any], snapshot_every: int
) -> None:
    newer = sum_reducer("total", "more", snapshot_every=snapshot_every)
    older = {"fields": ["total"], "snapshot_every": snapshot_every}
    j = open_journal(state=newer)
    fill(j, 3)
    peers = [start_peer("tally", **older)]
    peers[0].send("10")
    assert peers[0].expect("loaded")["state"] == {"total": 16}
    j.store.compact("s", 4)
    peers.append(start_peer("tally", **older))

    total = 16
    for number in range(20, 26):
        peer = peers[number % 2]
        peer.send(str(number))
        total += number
        assert peer.expect("loaded")["state"] == {"total": total}
    j.close()
    j = open_journal(state=newer)

    assert msgspec.structs.astuple(j.load("s").state) == (total, total)
    j.append("s", {"n": 4}, op_id="new")
    assert j.store.compact("s", j.head()) == j.head() - 1
    for peer in peers:
        peer.finish()


@pytest.mark.slow
def test_compact_that_would_drop_newer_state_field_is_rejected(
    open_journal: Callable[..., Journal], start_peer: Callable[..., Any]
) -> None:
    newer = sum_reducer("total", "more", snapshot_every=1, version=2)
    j = open_journal(state=newer)
    fill(j, 3)
    peer = start_peer("tally", fields=["total"], snapshot_every=1)
    for command in ("10", "compact"):
        peer.send(command)
    assert peer.expect("loaded")["state"] == {"total": 16}
    assert peer.expect("raised")["error"] == "InvalidCompactionError"
    j.close()
    j = open_journal()
    with pytest.raises(InvalidCompactionError):
        j.store.compact("s", 4)
    j.close()
    j = open_journal(state=newer)

    assert j.store.compact("s", 4) == 4
    peer.send("compact")
    assert peer.expect("loaded")["state"] == {"total": 16}
    peer.send("20")
    peer.expect("loaded")
    peer.send("compact")
    peer.expect("raised")
    peer.finish()
    j.close()
    assert msgspec.structs.astuple(open_journal(state=newer).load("s").state) == (36, 36)


# Reset


def test_reset_begins_a_new_epoch(j: Journal) -> None:
    first = fill(j)
    fill(j, 1, "t")

    assert j.store.reset("s") == 2

    assert (j.store.epoch("s"), j.store.epoch("t"), j.store.epoch("unknown"), j.head()) == (2, 1, 1, 7)
    assert (positions(j, "s"), positions(j)) == ([], [6])
    assert j.streams() == ["s", "t"]
    with pytest.raises(SequenceConflictError):
        j.append("s", 1, op_id="op-1", expected=5)
    again = j.append("s", {"n": "other"}, op_id="op-1", expected=0)
    assert isinstance(again, Committed)
    assert (again.sequence, again.position, again.epoch, again.repeated) == (1, 8, 2, False)
    assert positions(j, "s") == positions(j, "s", after=3) == [8]
    assert positions(j) == [6, 8]
    repeated = j.append("s", {"n": "other"}, op_id="op-1")
    assert isinstance(repeated, Committed)
    assert repeated.repeated
    assert again.effect_key("mail") != first[0].effect_key("mail")
    assert_verifies(j)


def test_reset_stream_recovers_from_any_cursor(j: Journal) -> None:
    first = fill(j, 2)
    run = Stub("proof")

    def intents(c: Committed) -> list[Intent]:
        return [Intent(c.effect_key("mail"), run)]

    assert j.recover(0, intents=intents) == 2
    j.store.reset("s")
    j.save_cursor("reader", 1, stream="s")
    position = j.append("s", {"n": 1}, op_id="op-1").position

    assert j.recover(j.cursor("reader"), intents=intents, stream="s") == position
    assert j.recover(0, intents=intents) == position
    assert run.count == 3
    assert [event.phase for event in j.store.history(first[0].effect_key("mail"))] == ["intent", "accepted"]


def test_reset_clears_floor(j: Journal) -> None:
    fill(j)
    j.store.compact("s", 3)

    j.store.reset("s")

    assert (j.store.floor("s"), j.store.floor()) == (0, 0)
    assert positions(j, "s") == positions(j) == []
    assert j.recover(0, intents=no_intents) == 0
    j.append("s", 1, op_id="op-1")
    assert positions(j) == [8]
    assert_verifies(j)


def test_resetting_unknown_stream_writes_nothing(j: Journal) -> None:
    assert j.store.reset("s") == 1
    assert (j.head(), j.store.epoch("s"), j.streams()) == (0, 1, [])
    with pytest.raises(TypeError):
        j.store.reset(1)


@pytest.mark.parametrize("stream", [None, "cart"])
def test_reset_is_refused_until_saved_cursors_have_reached_the_last_operation(j: Journal, stream: str | None) -> None:
    j.save_cursor("mail", 0, stream=stream)
    j.save_cursor("unrelated", 0, stream="clicks")
    checkout = j.append("cart", "checked out", op_id="1")
    j.append("clicks", 1, op_id="1")

    with pytest.raises(InvalidCompactionError) as caught:
        j.store.reset("cart")
    assert caught.value.cursor == "mail"

    j.save_cursor("mail", checkout.position, stream=stream)
    assert j.store.reset("cart") == 2
    j.save_cursor("mail", 0, stream=stream)
    assert j.store.reset("cart") == 3  # No operation is left to read.


def test_each_reset_increments_epoch(j: Journal, open_journal: Callable[..., Journal]) -> None:
    fill(j, 1)
    assert [j.store.reset("s"), j.store.reset("s")] == [2, 3]
    j.close()

    j = open_journal()

    assert j.store.reset("s") == 4
    committed = j.append("s", 1, op_id="op-1")
    assert isinstance(committed, Committed)
    assert (committed.epoch, committed.sequence, committed.position) == (4, 1, 5)
    assert_verifies(j)


def test_earlier_epochs_do_not_block_compaction(j: Journal) -> None:
    committed = fill(j)
    j.store.reset("s")
    leave_open(j, committed[0].effect_key("mail"))
    j.save_cursor("reader", 0)
    size = j.head()

    assert j.store.compact("s", size) == size
    assert positions(j, "s") == positions(j) == []
    assert j.store.compact("s", size) == size
    assert j.head() == size + 1
    j.append("s", "new", op_id="op-1")
    assert positions(j, "s") == positions(j) == [size + 2]
    assert_verifies(j)


@pytest.mark.slow
def test_reset_during_read_continues_in_new_epoch(j: Journal) -> None:
    fill(j, 300)
    reader = iter(j.read("s"))
    first = next(reader)
    j.store.reset("s")
    last = j.append("s", "new", op_id="op-1")

    rest = list(reader)

    assert first.position == 1
    assert [c.position for c in rest if c.epoch == 2] == [last.position]
    assert len(rest) <= 256


def test_compaction_and_reset_advance_the_head(j: Journal) -> None:
    fill(j)

    j.store.compact("s", 3)
    assert j.head() == 6
    j.store.reset("s")
    assert j.head() == 7


# Logging and concurrency


def test_compact_and_reset_are_logged_once(open_journal: Callable[..., Journal]) -> None:
    logger = RecordingLogger()
    j = open_journal(logger=logger)
    fill(j)

    j.store.compact("s", 3)
    j.store.compact("s", 3)
    j.store.reset("s")

    (compacted,) = logger.named("stream_compacted")
    (reset,) = logger.named("stream_reset")
    assert (compacted.level, reset.level) == ("info", "info")
    assert compacted.values == {
        "journal_id": j.journal_id,
        "position": 6,
        "stream": "s",
        "floor": 3,
        "kind": "compaction",
    }
    assert reset.values == {"journal_id": j.journal_id, "position": 7, "stream": "s", "epoch": 2, "kind": "reset"}


@pytest.mark.slow
def test_concurrent_compactions_reach_highest_floor(j: Journal) -> None:
    fill(j, 200, "a")
    fill(j, 200, "b")
    throughs = iter([("a", 50), ("a", 150), ("b", 250), ("a", 100), ("b", 400), ("b", 300)])

    calls = start_together(6, lambda: (given := next(throughs), j.store.compact(*given)))

    assert all(floor >= through for (_, through), floor in (call.result() for call in calls))
    assert (j.store.floor("a"), j.store.floor("b")) == (150, 400)
    assert positions(j, "a", after=150) == list(range(151, 201))
    assert_verifies(j)


@pytest.mark.slow
def test_appends_succeed_during_compaction(j: Journal) -> None:
    fill(j, 1_500)
    compacting = start_together(1, lambda: j.store.compact("s", 1_400))
    appended = [j.append("s", n, op_id=f"new-{n}").sequence for n in range(50)]

    assert compacting[0].result() == 1_400
    assert appended == list(range(1_501, 1_551))
    assert len(positions(j, "s", after=1_400)) == 150
    assert_verifies(j)


@pytest.mark.slow
def test_compaction_is_visible_across_processes(j: Journal, path: Path, start_peer: Callable[..., Any]) -> None:
    fill(j)
    peer = start_peer("compact", stream="s", through=3)
    assert peer.expect("compacted")["floor"] == 3
    peer.finish()

    assert j.store.floor("s") == 3
    with pytest.raises(CompactedCursorError):
        next(j.read("s"))
    assert isinstance(j.append("s", {"n": 1}, op_id="op-1", actor="ann"), AlreadyCommitted)
    assert_verifies(j)


def test_retention_methods_raise_after_close(j: Journal) -> None:
    j.close()

    calls: list[Callable[[], Any]] = [
        lambda: j.store.compact("s", 1),
        j.store.floor,
        lambda: j.store.reset("s"),
        lambda: j.store.epoch("s"),
    ]
    for call in calls:
        with pytest.raises(journal.errors.JournalClosedError):
            call()


def test_floor_of_all_streams_follows_compactions_and_resets(j: Journal) -> None:
    fill(j, 2, "a")
    fill(j, 3, "b")
    j.store.compact("a", 5)
    j.store.compact("b", 3)
    j.store.compact("b", 4)

    assert (j.store.floor(), positions(j, after=4)) == (5, [5])
    with pytest.raises(CompactedCursorError):
        j.save_cursor("reader", 3)

    j.store.reset("b")
    assert (j.store.floor(), positions(j, after=2)) == (5, [])
    j.store.reset("a")
    assert (j.store.floor(), positions(j)) == (0, [])
    assert list(j.store.verify()) == []
