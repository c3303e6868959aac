"""Tests for `prune_effects`."""

import threading
import time
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

import journal
from journal import Accepted, Intent, Journal, NotPerformed, Uncertain
from journal.errors import EffectConflictError, EffectPrunedError, JournalFullError, JournalUsageError
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain, phases
from tests.support.peer import Peer
from tests.support.stubs import Boom, Clock, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub, start_together

DAY = 86_400 * 10**9
KEYS: list[Any] = ["k", "k1", ("k",), ("k", 1), "x" * 600 + "1", "x" * 600 + "2"]


def state_of(j: Journal) -> Any:
    keys = [record.key for record in j.effects()]
    return (
        list(j.effects()),
        j.unfinished(),
        [j.store.history(key) for key in keys],
        list(j.read()),
        [list(j.read(after=after)) for after in range(j.head() + 1)],
        j.streams(),
        j.head(),
        j.cursor("reader"),
    )


# Selection of effects


def test_old_effects_are_pruned_and_cannot_run_again(j: Journal, clock: Clock) -> None:
    for key in KEYS:
        accept(j, key)
    clock.advance(DAY)
    accept(j, "young")

    assert j.store.prune_effects(older_than=timedelta(days=1)) == len(KEYS)

    assert [record.key for record in j.effects()] == ["young"]
    for key in KEYS:
        with pytest.raises(EffectPrunedError) as caught:
            accept(j, key)
        assert caught.value.key == key
    assert accept(j, ("k", 2)) == Accepted("proof", "run")
    assert list(j.store.verify()) == []
    stats = j.store.stats()
    assert (stats.effects, stats.pruned) == (2, len(KEYS))


@pytest.mark.parametrize("leave", [leave_open, leave_failed, leave_uncertain])
def test_unaccepted_effects_are_not_pruned(j: Journal, clock: Clock, leave: Callable[..., None]) -> None:
    leave(j, "k")
    before = state_of(j)

    assert j.store.prune_effects(older_than=timedelta(0)) == 0
    assert state_of(j) == before


def test_age_counts_from_the_last_record(j: Journal, clock: Clock) -> None:
    leave_open(j, "k")
    clock.advance(DAY)
    assert j.effect("k", run=unused(), reconcile=lambda: "found") == Accepted("found", "reconcile")

    clock.advance(DAY - 1)
    assert j.store.prune_effects(older_than=timedelta(days=1)) == 0
    clock.advance(1)
    assert j.store.prune_effects(older_than=timedelta(days=1)) == 1


@pytest.mark.slow
def test_prune_does_not_affect_other_records(j: Journal, clock: Clock) -> None:
    for number in range(5):
        j.append("s", number, op_id=str(number))
        accept(j, ("old", number))
        leave_failed(j, ("failed", number))
        clock.advance(1)
        j.step(("step", number), lambda: 1)
        clock.advance(-1)
        j.append("t", number, op_id=str(number))
    leave_uncertain(j, "uncertain")
    accept(j, "kept")
    j.save_cursor("reader", j.head())
    before = state_of(j)

    assert j.store.prune_effects(older_than=timedelta(0), keep=lambda record: record.key == "kept") == 5

    records, *rest = before
    after_records, *after_rest = state_of(j)
    gone = {("old", number) for number in range(5)}
    assert after_records == [record for record in records if record.key not in gone]
    assert after_rest[0] == rest[0]
    assert after_rest[1] == [events for events in rest[1] if events[0].key not in gone]
    assert after_rest[2:] == rest[2:]
    assert [j.step(("step", number), unused()) for number in range(5)] == [1] * 5
    assert list(j.store.verify()) == []


@pytest.mark.parametrize("key", ["quote", "x" * 600], ids=["short", "long"])
def test_pruned_step_loses_its_result_and_never_runs_again(j: Journal, clock: Clock, key: str) -> None:
    j.step(key, lambda: "secret")
    assert [(entry.kind, entry.fields) for entry in j.store.log()] == [
        ("durability/step", {"key": key, "value": "secret"})
    ]
    body = unused()

    assert j.store.prune_effects(older_than=timedelta(0)) == 1

    with pytest.raises(EffectPrunedError):
        j.step(key, body)
    assert (body.count, j.store.stats().steps) == (0, 0)
    assert [(entry.kind, entry.fields) for entry in j.store.log()] == [("pruned", {"first": 1})]
    assert j.run_effect(key, lambda: "separate key space") == "separate key space"
    assert list(j.store.verify()) == []


def test_prune_is_idempotent(j: Journal, clock: Clock) -> None:
    for key in KEYS:
        accept(j, key)

    assert j.store.prune_effects(older_than=timedelta(0)) == len(KEYS)
    head, stats = j.head(), j.store.stats().pruned
    assert j.store.prune_effects(older_than=timedelta(0)) == 0
    assert (j.head(), j.store.stats().pruned) == (head, stats)


def test_cleared_key_is_pruned_without_tombstone(j: Journal, clock: Clock) -> None:
    accept(j, "k")
    j.clear_effect("k", reason="r")

    assert j.store.prune_effects(older_than=timedelta(0), keep=unused()) == 0

    assert (j.store.history("k"), j.get_effect("k"), j.store.stats().pruned) == ([], None, 0)
    assert accept(j, "k", "again") == Accepted("again", "run")
    assert phases(j, "k") == ["intent", "accepted"]
    assert list(j.store.verify()) == []


def test_pruning_survives_reopening(open_journal: Callable[..., Journal], clock: Clock) -> None:
    j = open_journal()
    accept(j, "k")
    j.store.prune_effects(older_than=timedelta(0))
    head = j.head()
    j.close()
    again = open_journal()

    with pytest.raises(EffectPrunedError):
        again.get_effect("k")
    assert again.head() == head
    assert again.append("s", 1, op_id="1").position == head + 1
    assert list(again.store.verify()) == []


@pytest.mark.slow
def test_prune_spans_multiple_transactions(j: Journal, clock: Clock) -> None:
    for number in range(300):
        accept(j, ("k", number))

    assert j.store.prune_effects(older_than=timedelta(0), keep=lambda record: record.key[1] % 100 == 0) == 297
    assert [record.key for record in j.effects()] == [("k", 0), ("k", 100), ("k", 200)]
    assert list(j.store.verify()) == []


# The predicate


def test_keep_predicate_retains_effects(j: Journal, clock: Clock) -> None:
    accept(j, "a", {"id": 1})
    accept(j, "b", {"id": 2})
    leave_failed(j, "c")
    seen: list[Any] = []

    def keep(record: journal.values.EffectRecord) -> bool:
        seen.append((record.key, record.proof, record.phase))
        return bool(record.proof["id"] == 2)

    assert j.store.prune_effects(older_than=timedelta(0), keep=keep) == 1
    assert seen == [("a", {"id": 1}, "accepted"), ("b", {"id": 2}, "accepted")]
    assert [record.key for record in j.effects(phase="accepted")] == ["b"]


def test_predicate_can_use_the_journal(j: Journal, clock: Clock) -> None:
    accept(j, "a")
    accept(j, "b")

    def keep(record: journal.values.EffectRecord) -> bool:
        if record.key == "a":
            j.clear_effect("b", reason="r")
        return len(j.store.history(record.key)) > 2

    assert j.store.prune_effects(older_than=timedelta(0), keep=keep) == 1
    assert j.store.history("b")[-1].phase == "cleared"


@pytest.mark.parametrize("error", [Boom("mine"), KeyError("mine")])
def test_predicate_exception_aborts_prune(j: Journal, clock: Clock, error: Exception) -> None:
    accept(j, "a")
    accept(j, "b")

    with pytest.raises(type(error)) as caught:
        j.store.prune_effects(older_than=timedelta(0), keep=Stub(False, error))

    assert caught.value is error
    assert [phases(j, key) for key in ("a", "b")] == [["intent", "accepted"]] * 2
    assert j.store.prune_effects(older_than=timedelta(0)) == 2


def test_async_predicate_is_rejected(j: Journal, clock: Clock) -> None:
    async def keep(record: journal.values.EffectRecord) -> bool:
        return False

    accept(j, "k")

    with pytest.raises(TypeError, match="keep"):
        j.store.prune_effects(older_than=timedelta(0), keep=keep)
    assert [record.key for record in j.effects()] == ["k"]


# Invalid arguments


@pytest.mark.parametrize("period", [None, True, 30, "1"])
@pytest.mark.invalid_input
def test_period_that_is_not_a_timedelta_is_rejected(j: Journal, period: Any) -> None:
    accept(j, "k")
    with pytest.raises(TypeError, match="older_than must be a timedelta"):
        j.store.prune_effects(older_than=period)
    assert phases(j, "k") == ["intent", "accepted"]


@pytest.mark.invalid_input
def test_negative_period_is_rejected(j: Journal) -> None:
    with pytest.raises(ValueError, match="older_than"):
        j.store.prune_effects(older_than=timedelta(days=-1))


def test_readonly_handle_rejects_prune_and_detects_pruned_keys(
    open_journal: Callable[..., Journal], clock: Clock
) -> None:
    j = open_journal()
    for key in ("a", "b"):
        accept(j, key)
    j.store.prune_effects(older_than=timedelta(0), keep=lambda record: record.key == "b")
    j.close()
    reader = open_journal(readonly=True)

    with pytest.raises(JournalUsageError):
        reader.store.prune_effects(older_than=timedelta(days=1), keep=unused())
    for call in (
        lambda: accept(reader, "a"),
        lambda: reader.run_effect("a", unused()),
        lambda: reader.get_effect("a"),
        lambda: reader.store.history("a"),
    ):
        with pytest.raises(EffectPrunedError):
            call()
    with pytest.raises(JournalUsageError):
        reader.clear_effect("a", reason="r")
    assert accept(reader, "b") == Accepted("proof", "run")


# Reuse of a pruned key


def test_effect_methods_raise_for_pruned_key(j: Journal, clock: Clock) -> None:
    accept(j, "k")
    position = j.head()
    accept(j, "other")
    j.store.prune_effects(older_than=timedelta(0))
    head = j.head()
    for call in (
        lambda: j.effect("k", run=unused(), reconcile=unused()),
        lambda: j.effect("k", run=unused(), reconcile=unused(), request={"amount": 1}),
        lambda: j.run_effect("k", unused()),
        lambda: j.get_effect("k"),
        lambda: j.store.history("k"),
        lambda: j.admin.resolve("k", NotPerformed("x"), expected_position=position, actor="ann", reason="r"),
    ):
        with pytest.raises(EffectPrunedError) as caught:
            call()
        assert (caught.value.key, caught.value.position) == ("k", position)
    assert j.head() == head
    assert j.step("k", lambda: "a step has a space of its own") == "a step has a space of its own"


def test_concurrent_calls_for_pruned_key_all_raise(j: Journal, clock: Clock) -> None:
    accept(j, "k")
    j.store.prune_effects(older_than=timedelta(0))

    calls = start_together(8, partial(j.effect, "k", run=unused(), reconcile=unused()))

    assert {type(call.error()) for call in calls} == {EffectPrunedError}


def test_pruned_key_can_be_cleared(j: Journal, clock: Clock) -> None:
    accept(j, "k")
    j.store.prune_effects(older_than=timedelta(0))

    j.clear_effect("k", reason="the letter came back")

    assert j.get_effect("k") is None
    assert j.run_effect("k", lambda: "again") == "again"
    assert (j.store.history("k")[0].attempt, j.store.history("k")[0].owner) == (0, "")
    assert [(event.phase, event.reason) for event in j.store.history("k")] == [
        ("cleared", "the letter came back"),
        ("intent", None),
        ("accepted", None),
    ]
    record = j.get_effect("k")
    assert record is not None
    assert record.attempts == 1
    assert j.store.stats().pruned == 0
    assert list(j.store.verify()) == []


def test_pruning_cleared_key_does_not_restore_tombstone(j: Journal, clock: Clock) -> None:
    accept(j, "k")
    j.store.prune_effects(older_than=timedelta(0))
    j.clear_effect("k", reason="r")
    assert j.store.prune_effects(older_than=timedelta(0)) == 0

    assert j.store.history("k") == []
    assert list(j.store.verify()) == []
    assert accept(j, "k", "again") == Accepted("again", "run")


def test_unknown_key_is_not_reported_as_pruned(j: Journal, clock: Clock) -> None:
    accept(j, "k")
    j.store.prune_effects(older_than=timedelta(0))

    assert (j.get_effect("never"), j.store.history("never")) == (None, [])
    with pytest.raises(EffectConflictError):
        j.admin.resolve("never", Uncertain(), expected_position=1, actor="ann", reason="r")
    head = j.head()
    j.clear_effect("never", reason="r")
    assert j.head() == head


# Recovery


@pytest.mark.parametrize("concurrency", [1, 3])
def test_recovery_counts_pruned_effects_as_reused(j: Journal, clock: Clock, concurrency: int) -> None:
    for number in range(4):
        j.append("s", number, op_id=str(number))

    def intents(committed: journal.Committed) -> Iterator[Intent]:
        yield Intent(committed.effect_key("mail"), run=lambda: "m", reconcile=unused())
        yield Intent(committed.effect_key("charge"), run=lambda: "c")

    assert j.recover(0, intents=intents).ran == 8
    assert j.store.prune_effects(older_than=timedelta(0), keep=lambda r: r.key[2] == "1") == 6
    j.append("s", 4, op_id="4")

    settled = j.recover(0, intents=intents, on_unresolved="retry", concurrency=concurrency)

    assert (settled.stopped, settled.ran, settled.reused) == (None, 2, 8)
    assert int(settled) == j.head() - 4
    assert j.recover(0, intents=intents, on_unresolved="skip").reused == 10


def test_recovery_reuses_pruned_effect_with_different_guarantee(j: Journal, clock: Clock) -> None:
    j.append("s", 1, op_id="1")
    accept(j, "k")
    j.store.prune_effects(older_than=timedelta(0))

    settled = j.recover(0, intents=lambda committed: [Intent("k", run=unused())])

    assert (settled.stopped, settled.reused, settled.ran) == (None, 1, 0)


# A full journal


@pytest.mark.lmdb
@pytest.mark.slow
def test_prune_frees_space_in_full_journal(open_journal: Callable[..., Journal], clock: Clock) -> None:
    j = open_journal(max_size=2**20)
    count = 0
    with pytest.raises(JournalFullError):
        while True:
            accept(j, ("k", count), "p" * 1_000)
            count += 1

    assert j.store.prune_effects(older_than=timedelta(0)) == count

    for number in range(count // 4):
        accept(j, ("new", number), "p" * 1_000)
    assert j.store.stats().pruned == count
    assert list(j.store.verify()) == []


# Concurrency


@pytest.mark.slow
def test_prune_during_listing_skips_no_retained_effect(j: Journal, clock: Clock) -> None:
    for number in range(600):
        accept(j, ("k", number))
    listing = iter(j.effects())
    first = next(listing)

    j.store.prune_effects(older_than=timedelta(0), keep=lambda record: record.key[1] % 2 == 0)

    numbers = [int(record.key[1]) for record in (first, *listing)]
    assert numbers == sorted(set(numbers))
    assert set(range(0, 600, 2)) <= set(numbers)
    assert all(number % 2 == 0 for number in numbers if number > 256), "past the page that was read before"


@pytest.mark.slow
def test_prune_during_read_skips_no_operation(j: Journal, clock: Clock) -> None:
    for number in range(300):
        j.append("s", number, op_id=str(number))
        accept(j, number_key(number))
    reading = iter(j.read())
    first = next(reading)

    j.store.prune_effects(older_than=timedelta(0))

    assert [first.data, *(committed.data for committed in reading)] == list(range(300))


def number_key(number: int) -> Any:
    return ("k", number)


def test_effect_in_flight_is_not_pruned(j: Journal, clock: Clock) -> None:
    blocker = BlockingStub("m")
    owner = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()

    assert j.store.prune_effects(older_than=timedelta(0)) == 0
    blocker.open()

    assert owner.result() == Accepted("m", "run")
    assert j.store.prune_effects(older_than=timedelta(0)) == 1


@pytest.mark.slow
def test_concurrent_prunes_count_each_effect_once(j: Journal, clock: Clock) -> None:
    for number in range(400):
        accept(j, number_key(number))

    calls = start_together(4, lambda: j.store.prune_effects(older_than=timedelta(0)))

    assert sum(call.result() for call in calls) == 400
    assert j.store.stats().pruned == 400
    assert list(j.store.verify()) == []


@pytest.mark.slow
def test_effects_run_once_while_processes_prune(j: Journal, clock: Clock, start_peer: Callable[..., Peer]) -> None:
    peers = [start_peer("prune", name=name, count=150) for name in ("a", "b")]
    for peer in peers:
        peer.expect("opened")
    for peer in peers:
        peer.send("go")
    pruned = 0
    ended = threading.Event()

    def wait_for_peers() -> list[Any]:
        reports = [peer.expect("ended") for peer in peers]
        ended.set()
        return reports

    waiting = BackgroundCall(wait_for_peers)
    while not ended.is_set():
        clock.now = time.time_ns()  # The peers use the real clock.
        pruned += j.store.prune_effects(older_than=timedelta(0))
        assert list(j.store.verify()) == []
    reports = waiting.result()
    clock.now = time.time_ns()
    pruned += j.store.prune_effects(older_than=timedelta(0)) + sum(report["pruned"] for report in reports)

    # For each key, one peer ran the effect and the other found it accepted or pruned.
    assert sum(report["ran"] for report in reports) == 150
    assert sum(report["skipped"] for report in reports) == 150
    assert pruned == j.store.stats().pruned == 150
    assert list(j.effects()) == []
    assert [committed.data for committed in j.read("a")] == list(range(150))
    assert list(j.store.verify()) == []
    for peer in peers:
        peer.finish()


def test_result_is_kept_while_a_saved_cursor_has_not_passed_its_event(j: Journal, clock: Clock) -> None:
    mailed: list[str] = []
    is_mail_down = True

    def mail(parcel: str) -> None:
        if is_mail_down:
            raise NotPerformed("the mail server is down")
        mailed.append(parcel)

    def shipments(event: journal.Committed) -> Iterator[Intent]:
        yield Intent(event.effect_key("ship"), run=lambda: "parcel-1", idempotent=False)
        shipment = j.get_effect(event.effect_key("ship"))
        assert shipment is not None
        yield Intent(event.effect_key("mail"), run=partial(mail, shipment.proof), idempotent=False)

    j.save_cursor("idle", 0, stream="refunds")  # It has no unread event, so it keeps nothing.
    accept(j, "earlier")
    j.append("orders", {}, op_id="1")
    j.save_cursor("shipping", j.recover(0, intents=shipments))
    clock.advance(DAY)

    assert j.store.prune_effects(older_than=timedelta(0)) == 1

    is_mail_down = False
    j.save_cursor("shipping", j.recover(j.cursor("shipping"), intents=shipments))
    clock.advance(DAY)

    assert mailed == ["parcel-1"]
    assert j.store.prune_effects(older_than=timedelta(0)) == 2
