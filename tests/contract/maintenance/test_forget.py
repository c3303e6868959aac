"""Tests for `forget_events`: what it deletes, each reason to keep an event, and changes that race with a batch."""

import contextlib
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed
from journal._ops.retention import compaction
from journal._ops.retention.deletion import Deletion
from journal.errors import CompactedCursorError, EffectPrunedError, JournalError, JournalFullError, JournalUsageError
from journal.values import ForgottenEvents
from tests.contract.conftest import FACADES, Facade
from tests.contract.maintenance.forgetting import DAY, LONGER, PERIOD, catch_up, forget, why_kept
from tests.support.consumers import run_projection
from tests.support.incident import report_success_late
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain, sum_reducer
from tests.support.operators import BY
from tests.support.races import Races
from tests.support.stubs import Boom, Clock, RecordingLogger, Stub
from tests.support.threads import BackgroundCall
from tests.support.usernames import SERVICE, register

Open = Callable[..., Journal]

both_apis = pytest.mark.parametrize("facade", FACADES, indirect=True)


class DeclinedError(Exception):
    pass


def add(j: Journal, op_id: str = "1", stream: str = "mail/a") -> Committed:
    j.append(stream, {"n": 1}, op_id=op_id)
    return list(j.read(stream, after=j.store.floor(stream)))[-1]


def send(j: Journal, answer: Any = "sent", *, name: str | int = "mailer", key: Any = None, **options: Any) -> None:
    """Run an effect for each unread event. It returns or raises `answer`."""

    def intents(event: Committed) -> list[Intent]:
        return [Intent(key or event.effect_key("send"), Stub(answer), idempotent="forever", permanent=DeclinedError)]

    with contextlib.suppress(JournalError):
        j.recover(name, intents=intents, start="beginning" if name else None, **options)


@pytest.fixture
def facade(request: pytest.FixtureRequest) -> Iterator[Facade]:
    """Use the sync API, which `Admin` needs, unless a test is marked with `both_apis`."""
    with contextlib.closing(FACADES[getattr(request, "param", "sync")]()) as instance:
        yield instance


@pytest.fixture
def old(j: Journal, clock: Clock) -> Committed:
    """Store an event that is older than the period, and that nothing needs."""
    event = add(j)
    send(j)
    clock.advance(LONGER)
    return event


# What is deleted


@pytest.mark.slow
@pytest.mark.parametrize("stem", ["", "x" * 250], ids=["short", "long"])
@both_apis
def test_old_event_goes_with_its_id_effects_and_steps(j: Journal, clock: Clock, stem: str) -> None:
    stream = f"mail/{stem}"
    first = add(j, f"{stem}1", stream)
    ledger = add(j, stream="ledger")
    send(j)
    j.step(first.effect_key("draw"), lambda: "old")
    accept(j, "another key")
    clock.advance(LONGER)
    young = add(j, f"{stem}10", stream)
    send(j)

    assert forget(j) == ForgottenEvents(1, {})

    assert {each.key for each in j.effects()} == {"another key", ledger.effect_key("send"), young.effect_key("send")}
    assert j.step(first.effect_key("draw"), lambda: "new") == "new"
    assert list(j.read(after=j.store.floor())) == [ledger, young]
    assert add(j, first.op_id, stream).sequence == 3
    with pytest.raises(CompactedCursorError):
        list(j.read(stream))


def test_effect_that_ran_for_another_event_stays(j: Journal, clock: Clock) -> None:
    key = add(j).effect_key("refund")
    add(j, stream="refunds")
    send(j, key=key, stream="refunds")
    catch_up(j)
    clock.advance(LONGER)

    assert forget(j).events == 1
    assert j.get_effect(key) is not None


def test_event_with_many_steps_loses_them_all(j: Journal, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("deletion", "forgetting"):
        monkeypatch.setattr(f"journal._ops.retention.{module}.ROWS_PER_PREFIX_MAX", 2)
    event = add(j)
    for number in range(3):
        j.step(event.effect_key(f"draw-{number}"), lambda: "old")
    catch_up(j)
    clock.advance(LONGER)

    assert forget(j).events == 1
    assert j.step(event.effect_key("draw-2"), lambda: "new") == "new"


@pytest.mark.lmdb
@pytest.mark.slow
def test_full_journal_makes_room(open_journal: Open, clock: Clock) -> None:
    j = open_journal(_map_size=2**20, max_size=4 * 2**20)
    catch_up(j)
    for size in (100_000, 1_000):
        with contextlib.suppress(JournalFullError):
            while True:
                j.append("mail/a", "x" * size, op_id=str(j.head()))
    catch_up(j)
    count = j.head()
    clock.advance(LONGER)

    assert forget(j).events == count
    assert add(j, "new").sequence == count + 1


# Readers that need an event


@pytest.mark.parametrize("is_reset", [False, True])
def test_event_without_a_cursor_stays_until_it_is_compacted_or_reset(j: Journal, clock: Clock, is_reset: bool) -> None:
    event = add(j)
    clock.advance(LONGER)
    assert "no saved cursor" in why_kept(j)

    if is_reset:
        j.store.reset("mail/a")
    else:
        j.store.compact("mail/a", event.position)
    assert forget(j).events == 1

    add(j, "2")
    catch_up(j)
    clock.advance(LONGER)
    assert forget(j).events == 1


def test_each_unread_event_names_its_own_cursor(j: Journal, clock: Clock) -> None:
    for name in "ab":
        add(j, stream=f"mail/{name}")
        j.save_cursor(name, 0, stream=f"mail/{name}")
    clock.advance(LONGER)

    assert [reason.partition(" has")[0] for reason in forget(j).kept] == ["saved cursor 'a'", "saved cursor 'b'"]


def test_reducer_keeps_its_streams_also_from_a_handle_without_it(open_journal: Open, clock: Clock) -> None:
    reducer = sum_reducer("total", prefix="mail/")
    with open_journal() as j:  # It saves no snapshots.
        compacted = add(j)
        add(j, stream="mail/b")
    j = open_journal(state=reducer)
    catch_up(j)
    clock.advance(LONGER)
    assert "a reducer needs them" in why_kept(j)

    j.store.compact("mail/a", compacted.position)
    j.close()
    j = open_journal()

    assert "a reducer needs them" in why_kept(j, "mail/b")
    assert forget(j).events == 1
    j.close()
    assert open_journal(state=reducer).load("mail/a").state.total == 1


def test_read_model_keeps_events_unless_it_is_passed(j: Journal, clock: Clock) -> None:
    with pytest.raises(KeyboardInterrupt):
        run_projection(j, "view", apply=Stub(), checkpoint=Stub(KeyboardInterrupt()))
    j.save_cursor("view", add(j).position)
    clock.advance(LONGER)

    assert "read model 'view'" in why_kept(j)
    assert forget(j, past_read_models=True).events == 1


def test_tag_keeps_events_from_a_handle_without_it(open_journal: Open, clock: Clock) -> None:
    with open_journal(**SERVICE) as service:
        service.execute(register, "1", "ann", key="1")
    j = open_journal()
    catch_up(j)
    clock.advance(LONGER)

    assert "tag 'username'" in why_kept(j, "user-")


def test_import_counts_from_the_time_of_the_import(j: Journal, clock: Clock) -> None:
    j.store.import_events([{"stream": "mail/a", "op_id": "1", "at": "2001-01-01T00:00:00Z", "data": {}}])
    catch_up(j)
    assert "imported within the period" in why_kept(j)

    clock.advance(LONGER)
    assert forget(j).events == 1


def test_unfinished_compaction_keeps_events(j: Journal, old: Committed, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compaction, "_drop_payloads", Stub(Boom()))
    with pytest.raises(Boom):
        j.store.compact("mail/a", old.position)

    assert "compaction of stream 'mail/a' is unfinished" in why_kept(j)


@pytest.mark.usefixtures("old")
def test_unconfirmed_restore_keeps_events(j: Journal, open_journal: Open, clock: Clock, tmp_path: Path) -> None:
    j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", tmp_path / "copy", clock=clock)
    copy = open_journal(tmp_path / "copy")
    assert "restore is not confirmed" in why_kept(copy)

    copy.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert forget(copy).events == 1


@pytest.mark.parametrize("waits", ["unread", "parked", "without a name"])
def test_period_counts_back_from_the_oldest_waiting_event(j: Journal, clock: Clock, waits: str) -> None:
    add(j, "long before")
    late_result = add(j, stream="mail/b")
    clock.advance(LONGER)
    add(j, "shortly before")
    accept(j, late_result.effect_key("pay"))
    clock.advance(DAY)
    parcel = add(j, stream="parcels")
    catch_up(j)
    send(j, NotPerformed("closed"), name=0 if waits == "without a name" else "ship", key="ship", stream="parcels")
    if waits == "parked":
        j.admin.park_event("ship", parcel.position, **BY)
    clock.advance(LONGER)

    result = forget(j)

    ((reason, count),) = result.kept.items()
    assert (result.events, count) == (1, 2)
    assert "'ship'" in reason


# Effects that need an event


@pytest.mark.parametrize(
    "leave, problem", [(leave_open, "is open"), (leave_uncertain, "is uncertain"), (leave_failed, "has failed")]
)
def test_unfinished_effect_keeps_the_rest_of_its_stream(j: Journal, clock: Clock, leave: Any, problem: str) -> None:
    key = add(j).effect_key("send")
    leave(j, key)
    last = add(j, "2")
    add(j, stream="mail/b")
    catch_up(j)
    clock.advance(LONGER)

    result = forget(j, past_failures=True)

    ((reason, count),) = result.kept.items()
    assert (result.events, count) == (1, 2)
    assert f"{key!r} {problem}" in reason
    j.store.compact("mail/a", last.position, past_effects=[key])
    assert forget(j).events == (2 if leave is leave_failed else 0)


def test_stream_is_still_kept_in_later_batches(j: Journal, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._ops.retention.forgetting.BATCH_ROWS_MAX", 1)
    leave_open(j, add(j, "first").effect_key("send"))
    j.append_all("mail/a", [(str(number), {}) for number in range(40)])
    catch_up(j)
    clock.advance(LONGER)

    assert "is open" in why_kept(j)


@pytest.mark.parametrize("key", [None, "another key"])
@pytest.mark.parametrize("is_dismissed", [False, True])
def test_refusal_keeps_its_event_until_it_is_given_up(j: Journal, clock: Clock, key: Any, is_dismissed: bool) -> None:
    event = add(j)
    clock.advance(LONGER)
    send(j, DeclinedError(), key=key)
    assert "failed permanently" in why_kept(j, past_failures=True)
    clock.advance(LONGER)
    assert "failed permanently" in why_kept(j)

    if is_dismissed:
        j.admin.dismiss_event("mailer", event.position, **BY)

    assert forget(j, past_failures=not is_dismissed).events == 1


def test_refusal_from_before_recover_had_a_name_can_be_dismissed(j: Journal, clock: Clock) -> None:
    event = add(j)
    send(j, DeclinedError(), name=0)
    send(j)
    clock.advance(LONGER)
    assert "dismiss it" in why_kept(j)

    j.admin.dismiss_event("mailer", event.position, **BY)

    assert forget(j).events == 1


@pytest.mark.parametrize("other", [0, "billing"])
def test_dismissal_does_not_give_up_the_refusal_of_another_reader(j: Journal, clock: Clock, other: str | int) -> None:
    event = add(j)
    send(j, DeclinedError())
    j.admin.dismiss_event("mailer", event.position, **BY)
    send(j, DeclinedError(), name=other, key="charge")
    clock.advance(LONGER)

    assert "'charge' failed permanently" in why_kept(j)


def test_effect_that_ended_within_the_period_keeps_its_event(j: Journal, old: Committed) -> None:
    accept(j, old.effect_key("remind"))

    assert "'remind') has ended within the period" in why_kept(j)


@pytest.mark.parametrize("is_own_key", [False, True])
def test_duplicate_keeps_its_event_until_it_is_acknowledged(j: Journal, clock: Clock, is_own_key: bool) -> None:
    event = add(j)
    key = event.effect_key("send") if is_own_key else "send"
    if is_own_key:
        leave_open(j, key)
    else:
        with pytest.raises(KeyboardInterrupt):
            j.recover(0, intents=lambda _: [Intent(key, Stub(KeyboardInterrupt()), reconcile=Stub())])
    j.admin.resolve(key, NotPerformed("not in the provider's log"), **BY)
    accept(j, key)
    catch_up(j)
    report_success_late(j, key, b'"first"')
    clock.advance(LONGER)
    assert "has happened twice" in why_kept(j)

    j.admin.acknowledge(key, **BY)
    assert forget(j).events == 1


# Reports


@pytest.mark.slow
@both_apis
def test_kept_is_bounded_and_kept_streams_cause_a_warning(open_journal: Open, clock: Clock) -> None:
    j = open_journal(logger=(logger := RecordingLogger()))
    j.append_across([(f"mail/{number}", "1", {}) for number in range(13)])
    send(j, DeclinedError())
    clock.advance(LONGER)

    assert list(forget(j).kept.values()) == [3] + [1] * 10
    forget(j, past_failures=True)

    lines = [line for line in logger.lines if line.event == "events_forgotten"]
    summaries = [(line.level, line.values["count"], line.values["streams_held"]) for line in lines]
    assert summaries == [("warning", 0, 13), ("info", 13, 0)]


def test_prune_effects_logs_the_cursor_that_blocks_it(open_journal: Open, clock: Clock) -> None:
    j = open_journal(logger=(logger := RecordingLogger()))
    catch_up(j)
    add(j)
    send(j)

    clock.advance()
    assert j.store.prune_effects(older_than=timedelta(0)) == 0

    (line,) = [line for line in logger.lines if line.event == "effects_pruned"]
    assert (line.level, line.values["held"], line.values["consumer"]) == ("warning", 1, "reader")


# Empty streams


def test_empty_stream_keeps_its_sequence_and_floor(j: Journal, old: Committed, clock: Clock) -> None:
    forget(j)
    clock.advance(LONGER)

    assert "with_streams=True" in why_kept(j)
    assert (j.store.floor("mail/a"), add(j).sequence) == (old.position, 2)
    assert forget(j) == ForgottenEvents(0, {})


@both_apis
def test_empty_stream_goes_after_another_period(j: Journal, old: Committed, clock: Clock) -> None:
    forget(j, with_streams=True)
    forget(j, with_streams=True)
    add(j, "2")  # The handle now remembers the stream's floor.
    send(j)
    for streams in (["mail/a"], []):
        clock.advance(LONGER)
        forget(j, with_streams=True)
        forget(j, with_streams=True)
        assert list(j.streams()) == streams

    with pytest.raises(CompactedCursorError):
        list(j.read(after=old.position))
    assert add(j).sequence == 1


@pytest.mark.parametrize("had", ["state", "cursor", "action", "reset", "erasure"])
def test_empty_stream_stays_if_more_than_its_events_needs_it(open_journal: Open, clock: Clock, had: str) -> None:
    j = open_journal(state=sum_reducer("total")) if had == "state" else open_journal()
    if had == "reset":
        add(j)
        j.store.reset("mail/a")
    event = add(j)
    send(j, DeclinedError(), stream="mail/a" if had == "cursor" else None)
    if had == "action":
        j.admin.dismiss_event("mailer", event.position, **BY)
    if had == "erasure":
        j.admin.erase_stream("mail/a", **BY)
    j.store.compact("mail/a", event.position, past_failures=True)
    clock.advance(LONGER)
    assert forget(j).events
    clock.advance(LONGER)

    assert "empty streams that have" in why_kept(j, with_streams=True)


# Changes between the plan of a batch and its commit


@pytest.mark.parametrize(
    "change, reason",
    [
        (lambda j, _: j.save_cursor("new", 0), "cursor 'new'"),
        (lambda j, _: j.save_cursor("mailer", 0), "cursor 'mailer'"),
        (lambda j, event: accept(j, event.effect_key("remind")), "within the period"),
        (lambda j, event: j.clear_effect(event.effect_key("send"), reason="again"), "within the period"),
        (lambda j, _: send(j, Boom(), name=0, key="another key"), "'another key'"),
    ],
    ids=["new cursor", "rewind", "new effect", "changed effect", "open effect"],
)
@both_apis
def test_batch_is_planned_again(j: Journal, old: Committed, races: Races, change: Any, reason: str) -> None:
    races.after(Deletion, "finish", partial(change, j, old))

    assert reason in why_kept(j)


def test_resend_during_a_batch_keeps_the_event(j: Journal, clock: Clock, races: Races) -> None:
    event = add(j)
    send(j, DeclinedError(), key="k")
    clock.advance(LONGER)
    races.after(Deletion, "finish", lambda: j.admin.resolve("k", journal.Accepted("by hand"), **BY))

    assert "cursor 'mailer'" in why_kept(j, past_failures=True)
    assert list(j.read()) == [event]


@pytest.mark.usefixtures("old")
@pytest.mark.slow
@pytest.mark.parametrize(
    "options, call, reason",
    [
        ("**SERVICE", "append('users', Registered('ann'), op_id='1')", "tag 'username'"),
        (
            "state=sum_reducer('total', snapshot_every=1)",
            "append('mail/a', {'n': 1}, op_id='2')",
            "a reducer needs them",
        ),
    ],
    ids=["tag", "reducer"],
)
def test_new_release_during_a_batch_keeps_the_event(
    j: Journal, path: Any, races: Races, *, options: str, call: str, reason: str
) -> None:
    program = f"""
import journal
from tests.support.journals import sum_reducer
from tests.support.usernames import SERVICE, Registered

with journal.open({str(path)!r}, create=True, {options}) as j:
    j.{call}
"""
    races.after(Deletion, "finish", lambda: subprocess.run([sys.executable, "-c", program], check=True))

    assert reason in why_kept(j)


def test_reset_during_a_batch_is_not_undone(j: Journal, old: Committed, races: Races) -> None:
    races.after(Deletion, "finish", lambda: j.store.reset("mail/a"))

    assert forget(j).events == 1
    assert add(j).epoch == old.epoch + 1


@pytest.mark.usefixtures("old")
def test_append_during_a_batch_keeps_the_stream(j: Journal, clock: Clock, races: Races) -> None:
    forget(j)
    clock.advance(LONGER)
    races.after(Deletion, "finish", lambda: add(j, "2"))

    forget(j, with_streams=True)

    assert add(j, "3").sequence == 3


@pytest.mark.usefixtures("old")
@pytest.mark.parametrize("was_empty", [False, True])
def test_two_calls_delete_a_record_once(j: Journal, races: Races, was_empty: bool) -> None:
    if was_empty:
        forget(j)
        add(j, "2")
    races.after(Deletion, "finish", lambda: forget(j))

    assert forget(j).events == 0


@pytest.mark.usefixtures("old")
@pytest.mark.slow
def test_call_ends_if_cursors_keep_appearing(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    finish = Deletion.finish

    def finish_after_new_cursor(deletion: Deletion) -> Any:
        BackgroundCall(lambda: j.save_cursor(f"reader-{len(j.admin.consumers())}", j.head())).result()
        return finish(deletion)

    monkeypatch.setattr(Deletion, "finish", finish_after_new_cursor)

    assert "call again" in why_kept(j)
    assert len(j.admin.consumers()) == 1 + 32


# Mistakes


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "arguments, error, message",
    [
        ({"prefix": "mail/", "older_than": 30}, TypeError, r"timedelta\(days=30\)"),
        ({"prefix": "mail/", "older_than": timedelta(0)}, ValueError, "older_than"),
        ({"prefix": "mail/", "older_than": -PERIOD}, ValueError, "older_than"),
        ({"older_than": PERIOD}, TypeError, "prefix"),
        ({"prefix": None, "older_than": PERIOD}, TypeError, "prefix"),
        ({"prefix": "mail/", "older_than": PERIOD, "past_failures": "no"}, TypeError, "past_failures"),
    ],
)
@both_apis
def test_bad_argument_deletes_nothing(j: Journal, old: Committed, arguments: Any, error: Any, message: str) -> None:
    with pytest.raises(error, match=message):
        j.store.forget_events(**arguments)

    assert list(j.read()) == [old]


@pytest.mark.parametrize("prefix", ["mail/", "no such stream"])
@both_apis
def test_read_only_handle_deletes_nothing(j: Journal, old: Committed, open_journal: Open, prefix: str) -> None:
    j.close()
    reader = open_journal(readonly=True)

    with pytest.raises(JournalUsageError, match="read-only"):
        forget(reader, prefix)

    assert list(reader.read()) == [old]


@pytest.mark.usefixtures("old")
def test_records_that_another_call_deletes_between_two_reads_are_left_out(j: Journal, races: Races) -> None:
    races.before(Deletion, "read_log", lambda: forget(j))

    assert forget(j).events == 0
    assert list(j.effects()) == []


def place_order(tx: journal.Transaction) -> None:
    tx.append("orders", {"n": 1})
    tx.append("mail/a", {"n": 1})


def test_retry_of_a_command_raises_if_some_of_its_events_were_forgotten(j: Journal, clock: Clock) -> None:
    j.execute(place_order, key="request-1")
    add(j, "later")  # A stream's last event would keep its ID.
    catch_up(j)
    clock.advance(LONGER)
    assert forget(j).events == 2

    with pytest.raises(EffectPrunedError):
        j.execute(place_order, key="request-1")

    assert j.sequence("orders") == 1
