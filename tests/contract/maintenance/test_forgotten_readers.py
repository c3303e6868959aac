"""No reader misses an event silently, and no effect runs again, because `forget_events` has deleted something."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal, Reducer, Tag
from journal._engine.log import past_states
from journal.errors import CompactedCursorError
from tests.support.consumers import run_projection
from tests.support.races import Races
from tests.support.stubs import Clock, Stub, unused
from tests.support.threads import BackgroundCall
from tests.support.usernames import Registered

Open = Callable[..., Journal]
Forget = Callable[..., int]


@pytest.fixture
def forget(j: Journal, clock: Clock) -> Forget:
    """Return a function that lets a period pass, forgets the users' events and returns their number."""

    def after_period(*, with_streams: bool = False) -> int:
        clock.advance(2 * 10**9)
        return j.store.forget_events("user-", older_than=timedelta(seconds=1), with_streams=with_streams).events

    return after_period


def add_handled(j: Journal, count: int = 1, stream: str = "user-1") -> int:
    first = j.sequence(stream)
    *_, last = j.append_all(stream, [(f"r{first + n}", {"type": "Registered", "name": "ann"}) for n in range(count)])
    j.save_cursor("mail", last.position)
    return last.position


def forget_all_but_one(j: Journal, clock: Clock) -> None:
    """Leave a recent event, because the last one of a stream would stay as a record that readers meet."""
    clock.advance(2 * 10**9)
    add_handled(j)
    assert j.store.forget_events("user-", older_than=timedelta(seconds=1)).events


def mails(send: Stub, event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("mail"), partial(send, event.op_id), idempotent="forever")]


@pytest.mark.parametrize("from_cursor", [0, "mail"])
def test_slow_recover_does_not_repeat_a_forgotten_effect(j: Journal, forget: Forget, from_cursor: int | str) -> None:
    j.append("user-1", 1, op_id="a")
    send = Stub("sent")

    def overtaken(event: Committed) -> list[Intent]:
        j.recover("mail", intents=partial(mails, send))
        assert forget() == 1
        return mails(send, event)

    if isinstance(from_cursor, str):
        assert j.recover(from_cursor, intents=overtaken).stopped is None
    else:
        with pytest.raises(CompactedCursorError, match="position 1 was deleted after this call had read it"):
            j.recover(from_cursor, intents=overtaken)

    assert j.recover("mail", intents=Stub()).stopped is None
    assert send.calls == [("a",)]


def test_intent_that_shares_the_previous_outcomes_commit_needs_its_event_too(j: Journal, forget: Forget) -> None:
    j.append("other", 1, op_id="kept")
    j.append("user-1", 1, op_id="a")
    send = Stub("sent")

    def overtaken(event: Committed) -> list[Intent]:
        if event.op_id == "kept":
            j.recover("mail", stream="user-1", intents=partial(mails, send))
            assert forget() == 1
        return mails(send, event)

    with pytest.raises(CompactedCursorError):
        j.recover(0, intents=overtaken)

    assert send.calls == [("a",), ("kept",)]


@pytest.mark.lmdb
def test_lookup_after_a_restore_records_nothing_for_a_forgotten_event(
    j: Journal, open_journal: Open, clock: Clock, tmp_path: Path
) -> None:
    add_handled(j)
    j.store.backup(tmp_path / "copy")
    copy = open_journal(tmp_path / "copy")
    copy.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")

    def overtaken(event: Committed) -> list[Intent]:
        forget_all_but_one(copy, clock)
        return [Intent(event.effect_key("mail"), unused, reconcile=lambda: "sent")]

    with pytest.raises(CompactedCursorError):
        copy.recover(0, intents=overtaken)

    assert list(copy.effects()) == []


@pytest.mark.slow
@pytest.mark.parametrize("stream", [None, "user-1"])
def test_slow_read_raises(j: Journal, clock: Clock, stream: str | None) -> None:
    add_handled(j, 300)
    events = j.read(stream)
    next(events)
    forget_all_but_one(j, clock)

    with pytest.raises(CompactedCursorError):
        list(events)


@pytest.mark.slow
def test_slow_backward_read_raises(j: Journal, clock: Clock) -> None:
    add_handled(j, 300)
    events = j.read("user-1", backwards=True)
    next(events)
    forget_all_but_one(j, clock)

    with pytest.raises(CompactedCursorError):
        list(events)


@pytest.mark.parametrize("stream", [None, "user-1"])
def test_slow_follower_raises(j: Journal, clock: Clock, stream: str | None) -> None:
    add_handled(j)
    events = j.follow(stream, after=0)
    next(events)
    add_handled(j)
    forget_all_but_one(j, clock)

    with pytest.raises(CompactedCursorError):
        next(events)


@pytest.mark.slow
def test_slow_recover_returns_no_cursor_beyond_events_that_it_has_missed(j: Journal, clock: Clock) -> None:
    add_handled(j, 300)

    def overtaken(event: Committed) -> list[Intent]:
        if event.sequence == 1:
            forget_all_but_one(j, clock)
        return []

    with pytest.raises(CompactedCursorError):
        j.recover(0, intents=overtaken)


def test_slow_load_does_not_take_a_forgotten_past_for_an_empty_one(path: Path, clock: Clock, races: Races) -> None:
    counter = Reducer(type=int, initial=lambda: 0, apply=lambda count, _: count + 1)

    def overtake() -> None:
        j.store.compact("user-1", position)
        forget_all_but_one(j, clock)

    races.before(past_states, "_last_sequence", overtake)
    with journal.open(path, create=True, state=counter, clock=clock) as j:
        position = add_handled(j, 2)
        with pytest.raises(CompactedCursorError):
            j.load("user-1", before=position)


def test_cursor_that_a_compaction_has_passed_keeps_the_records_that_stop_it(j: Journal, forget: Forget) -> None:
    """Idle consumers rely on this instead of reading the floor."""
    j.save_cursor("late", 0)
    j.store.compact("user-1", add_handled(j, 2), past_cursors=["late"])

    assert forget() == 0


@pytest.mark.parametrize("readonly", [False, True])
@pytest.mark.parametrize("past_compacted", [[], ["other"]])
def test_new_tag_needs_the_forgotten_streams(
    j: Journal, open_journal: Open, forget: Forget, past_compacted: list[str], readonly: bool
) -> None:
    add_handled(j)
    forget()
    forget(with_streams=True)
    j.close()
    tag = Tag("name", Registered, lambda event: event.name, past_compacted=past_compacted)

    with pytest.raises(CompactedCursorError, match=r"stream 'user-\*' is compacted"):
        list(open_journal(events=Registered, tags=[tag], readonly=readonly).read(tag("ann")))


@pytest.mark.slow
def test_limited_scan_for_a_tag_raises_before_it_reaches_the_floor(
    j: Journal, open_journal: Open, clock: Clock
) -> None:
    add_handled(j)
    add_handled(j, 1100, "other")
    add_handled(j)
    forget_all_but_one(j, clock)
    j.close()
    tag = Tag("name", Registered, lambda event: event.name, past_compacted=["other"])

    with pytest.raises(CompactedCursorError):
        list(open_journal(events=Registered, tags=[tag], readonly=True).read(tag("ann"), limit=1))


def test_tag_remembers_that_it_was_built_without_forgotten_events(j: Journal, open_journal: Open, clock: Clock) -> None:
    add_handled(j)
    forget_all_but_one(j, clock)
    j.close()
    recent = Tag("name", Registered, lambda event: event.name, past_compacted=["user-"])
    whole = Tag("name", Registered, lambda event: event.name)

    j = open_journal(events=Registered, tags=[recent])
    assert [each.op_id for each in j.read(recent("ann"))] == ["r1"]
    j.close()
    with pytest.raises(CompactedCursorError):
        list(open_journal(events=Registered, tags=[whole]).read(whole("ann")))


def test_new_name_needs_start_even_if_no_event_is_left(j: Journal, forget: Forget) -> None:
    add_handled(j)
    forget()
    forget(with_streams=True)

    with pytest.raises(ValueError, match="'new' is new, but there are events already"):
        j.recover("new", intents=Stub())

    assert j.recover("new", intents=Stub(), start="end").stopped is None


@pytest.mark.parametrize("stream, arguments", [(None, "'new', 1"), ("user-1", "'new', 1, stream='user-1'")])
def test_new_name_is_told_how_to_begin_at_the_floor(
    j: Journal, clock: Clock, stream: str | None, arguments: str
) -> None:
    add_handled(j)
    forget_all_but_one(j, clock)
    send = Stub("sent")

    with pytest.raises(CompactedCursorError, match=rf"first call save_cursor\({arguments}\)"):
        j.recover("new", stream=stream, intents=Stub(), start="beginning")
    j.save_cursor("new", 1, stream=stream)
    j.recover("new", stream=stream, intents=partial(mails, send))

    assert send.calls == [("r1",)]


@pytest.mark.parametrize("stream", [None, "user-1"])
def test_new_projection_that_needs_forgotten_events_raises_and_holds_up_nothing(
    j: Journal, forget: Forget, stream: str | None
) -> None:
    add_handled(j)
    forget()

    with pytest.raises(CompactedCursorError):
        run_projection(j, "new", stream=stream, apply=Stub(), checkpoint=lambda: 0)

    add_handled(j)
    assert forget() == 1


@pytest.mark.parametrize("stream, checkpoint", [(None, 1), ("other", 0)])
def test_new_projection_that_needs_no_forgotten_event_starts(
    j: Journal, forget: Forget, stream: str | None, checkpoint: int
) -> None:
    add_handled(j)
    forget()
    position = add_handled(j, stream="other")
    applied = [checkpoint]

    def apply(events: list[Committed]) -> None:
        applied.extend(event.position for event in events)

    running = BackgroundCall(
        lambda: run_projection(j, "new", stream=stream, apply=apply, checkpoint=lambda: applied[-1])
    )
    j.wait_for_cursor("new", position)
    j.close()
    running.result()

    assert applied == [checkpoint, position]
