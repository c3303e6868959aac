"""`consumer` and `wait_for_cursor`."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Retry, errors
from journal._engine.consumers import loop
from tests.support.consumers import run_consumer
from tests.support.cursors import delete_running_cursor
from tests.support.peer import Peer
from tests.support.postgres import Cluster, connect, sql
from tests.support.races import Races
from tests.support.stubs import Boom, RecordingLogger, Stub, raising
from tests.support.threads import BackgroundCall, BlockingStub, start_together, wait_until

Open = Callable[..., Journal]
NO_RETRY = Retry(initial=3600)


def mail(send: Callable[[str], object], effect: str = "mail") -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key(effect), lambda: send(event.op_id), idempotent="forever")]


def consume(j: Journal, send: Callable[[str], object], name: str = "mail", **options: Any) -> BackgroundCall[None]:
    options = {"intents": mail(send, name), "start": "beginning", **options}
    call = BackgroundCall(lambda: run_consumer(j, name, **options))
    j.wait_for_cursor(name, 0)
    return call


def order(j: Journal, op_id: str) -> int:
    return j.append("orders", 1, op_id=op_id).position


@pytest.mark.parametrize("start,expected", [("beginning", ["old", "new", "later"]), ("end", ["new", "later"])])
def test_start_applies_only_to_a_new_name(open_journal: Open, start: str, expected: list[str]) -> None:
    sent: list[str] = []
    with open_journal() as j:
        order(j, "old")
        call = consume(j, sent.append, start=start)
        j.wait_for_cursor("mail", order(j, "new"))
    assert call.result() is None

    j = open_journal()
    later = order(j, "later")
    consume(j, sent.append, start="end")
    j.wait_for_cursor("mail", later)

    assert sent == expected


def test_invalid_call_raises_and_saves_no_cursor(open_journal: Open) -> None:
    mistakes: list[tuple[dict[str, Any], str]] = [
        ({"start": None}, "events already"),
        ({"start": "now"}, "start must be"),
        ({"name": "audit"}, "belongs to stream 'users'"),
        ({"retry": 3}, "retry must be"),
        ({"intents": None}, "intents must be"),
    ]
    valid: dict[str, Any] = {"name": "mail", "intents": mail(print), "start": "beginning"}
    with open_journal() as j:
        j.save_cursor("audit", 0, stream="users")
        j.store.compact("orders", order(j, "1"))
        for mistake, message in mistakes:
            with pytest.raises((TypeError, ValueError), match=message):
                run_consumer(j, **valid | mistake)
        with pytest.raises(errors.CompactedCursorError):
            run_consumer(j, **valid)
        assert [saved.name for saved in j.admin.consumers()] == ["audit"]
    with pytest.raises(errors.JournalUsageError):
        run_consumer(open_journal(readonly=True), **valid)


def test_name_cannot_run_twice_in_one_process(j: Journal) -> None:
    consume(j, str, start=None)

    with pytest.raises(ValueError, match="already running"):
        run_consumer(j, "mail", intents=mail(print))
    j.wait_for_cursor("mail", order(j, "1"))


def test_stuck_consumer_keeps_retrying_and_progress_resets_the_count(open_journal: Open) -> None:
    j = open_journal(logger=(log := RecordingLogger()))
    order(j, "1")
    last = order(j, "2")
    send = Stub(Boom(), Boom(), Boom(), "sent", Boom(), "sent")

    consume(j, send, retry=Retry(stuck_after=2, initial=0.001))
    j.wait_for_cursor("mail", last)

    assert send.calls == [("1",)] * 4 + [("2",)] * 2
    assert [line.values["attempt"] for line in log.named("consumer_failed")] == [1, 1]
    assert [line.values["attempt"] for line in log.named("consumer_stuck")] == [2, 3]


def test_saving_the_same_cursor_or_closing_ends_a_delay(open_journal: Open) -> None:
    j = open_journal(logger=(log := RecordingLogger()))
    order(j, "1")
    call = consume(j, send := Stub(Boom()), retry=NO_RETRY)
    wait_until(lambda: log.named("consumer_failed"))

    j.save_cursor("mail", 0)
    wait_until(lambda: len(log.named("consumer_failed")) == 2)
    j.close()

    assert (call.result(), send.count) == (None, 2)


def test_saving_the_same_cursor_wins_over_a_running_round(j: Journal) -> None:
    position = order(j, "1")
    consume(j, str, intents=(intents := BlockingStub([])))
    intents.wait_until_entered()

    j.save_cursor("mail", 0)
    intents.open()
    j.wait_for_cursor("mail", position)

    assert intents.count == 2


def test_deleting_the_cursor_ends_the_consumer_with_an_error(j: Journal) -> None:
    j.save_cursor("mail", order(j, "old"))
    call = consume(j, send := Stub("sent"))
    j.wait_for_cursor("mail", order(j, "new"))

    delete_running_cursor(j, "mail")

    assert isinstance(call.error(), ValueError)
    assert (send.calls, j.admin.consumers()) == ([("new",)], [])


def test_event_that_does_not_decode_blocks_until_it_is_parked(open_journal: Open) -> None:
    with open_journal() as untyped:
        first, invalid, last = untyped.append_all("orders", [("1", 1), ("2", "two"), ("3", 3)])
    j = open_journal(events=int)
    consume(j, send := Stub("sent"), retry=NO_RETRY)

    j.wait_for_cursor("mail", first.position)
    with pytest.raises(TimeoutError):
        j.wait_for_cursor("mail", invalid.position, timeout=0)
    j.save_cursor("mail", invalid.position)
    j.wait_for_cursor("mail", last.position)

    assert send.calls == [("1",), ("3",)]


@pytest.mark.lmdb
def test_stored_error_is_redacted_and_does_not_outlive_erasure(open_journal: Open, path: Path) -> None:
    log = RecordingLogger()
    with open_journal(logger=log, redact=lambda text: text.replace("hunter2", "***")) as j:
        position = order(j, "1")
        consume(j, str, intents=raising(Boom("Annabel hunter2")), retry=NO_RETRY)
        wait_until(lambda: log.named("consumer_failed"))
    assert b"Annabel ***" in (path / "data.mdb").read_bytes()
    assert "hunter2" not in repr(log.lines)

    with journal.open(path) as j:
        j.save_cursor("mail", position)
        j.admin.erase_stream("orders", actor="operator", reason="request")
        j.store.vacuum()
    assert b"Annabel" not in (path / "data.mdb").read_bytes()


def test_failed_effect_is_orphaned_for_others_only_once_its_cursor_is_deleted(open_journal: Open) -> None:
    j = open_journal(logger=(log := RecordingLogger()))
    position = order(j, "1")
    consume(j, raising(Boom()), retry=NO_RETRY)
    wait_until(lambda: log.named("consumer_failed"))

    consume(j, str, "index")
    j.wait_for_cursor("index", position)
    delete_running_cursor(j, "mail")
    stop = j.recover(0, intents=mail(str, "index")).stopped

    assert stop is not None
    assert stop.reason == "orphaned"


@pytest.mark.slow
@pytest.mark.usefixtures("no_timed_work")
def test_backlog_costs_two_commits_per_event_and_waiting_costs_none(
    j: Journal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.consumers.progress.positions.SKIP_RECORDS", 150)
    *_, last = j.append_all("orders", [(str(number), 1) for number in range(60)])
    before = j.store.stats().commits
    consume(j, send := Stub("sent"))
    j.wait_for_cursor("mail", last.position)
    assert send.count == 60
    assert j.store.stats().commits - before <= 2 * 60 + 6  # The consumer also takes its cursor, and saves it.

    j.step("unrelated", int)
    before = j.store.stats().commits
    time.sleep(0.3)  # Give the idle consumer time to commit something.
    assert j.store.stats().commits == before

    for number in range(20):
        j.run_effect(("unrelated", number), int)
    wait_until(lambda: j.cursor("mail") >= last.position + 150)


@pytest.mark.slow
@pytest.mark.lmdb
def test_long_round_saves_its_progress(j: Journal) -> None:
    first = order(j, "1")
    order(j, "2")
    slow, blocked = BlockingStub(), BlockingStub()
    consume(j, Stub(slow, blocked))
    slow.wait_until_entered()
    with pytest.raises(TimeoutError):
        j.wait_for_cursor("mail", first, timeout=1.1)

    slow.open()
    j.wait_for_cursor("mail", first)
    blocked.open()


def test_all_waiting_calls_return_once_no_event_of_the_stream_is_unread(j: Journal) -> None:
    position = order(j, "1")
    other = j.append("users", 1, op_id="1").position
    calls = start_together(8, lambda: j.wait_for_cursor("mail", other))
    with pytest.raises(TimeoutError):
        j.wait_for_cursor("mail", other, timeout=0.02)

    j.save_cursor("mail", position, stream="orders")

    assert [call.result() for call in calls] == [None] * 8
    with pytest.raises(errors.InvalidCursorError):
        j.wait_for_cursor("mail", other + 1)


@pytest.mark.slow
def test_standby_takes_over_when_the_owner_is_killed(j: Journal, start_peer: Callable[..., Peer]) -> None:
    owner = start_peer("consume")
    j.wait_for_cursor("mail", order(j, "1"))
    consume(j, send := Stub("sent"))
    j.wait_for_cursor("mail", order(j, "2"))

    owner.kill()
    j.wait_for_cursor("mail", order(j, "3"), timeout=60)

    assert send.calls == [("3",)]


@pytest.mark.slow
@pytest.mark.postgres
def test_standby_takes_over_from_a_silent_owner_which_repeats_nothing(postgres_url: str) -> None:
    send_late, send = Stub("sent"), Stub("sent")
    frozen = BlockingStub()

    def intents(event: Committed) -> list[Intent]:
        frozen()
        return mail(send_late)(event)

    with journal.open(postgres_url, create=True) as owner:
        order(owner, "1")
        consume(owner, send_late, intents=intents)
        frozen.wait_until_entered()
        with journal.open(postgres_url) as standby:
            consume(standby, send)

            sql(postgres_url, "UPDATE header SET silent_after = '0'")
            standby.wait_for_cursor("mail", order(standby, "2"))
        frozen.open()
        owner.wait_for_cursor("mail", order(owner, "3"))

    assert (send.calls, send_late.calls) == ([("1",), ("2",)], [("3",)])


@pytest.mark.slow
@pytest.mark.parametrize("interrupt", [KeyboardInterrupt, asyncio.CancelledError])
@pytest.mark.lmdb
def test_interrupted_consumer_is_taken_over_while_its_journal_is_open(
    path: Path, start_peer: Callable[..., Peer], interrupt: type[BaseException]
) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            position = (await j.append("orders", 1, op_id="1")).position
            if interrupt is KeyboardInterrupt:
                call = BackgroundCall(
                    lambda: run_consumer(j.sync, "mail", intents=raising(interrupt()), start="beginning")
                )
                assert isinstance(call.error(), interrupt)
            else:
                async with j.consumer("mail", intents=mail(str), start="beginning") as task:
                    await j.wait_for_cursor("mail", position)
                    task.cancel()
                    with pytest.raises(interrupt):
                        await task
            await j.append("orders", 1, op_id="2")

            start_peer("consume").expect("sent")

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.postgres
def test_idle_consumer_handles_an_event_from_the_outbox(empty_postgres_journal: str) -> None:

    with journal.open(empty_postgres_journal) as j:
        consume(j, send := Stub("sent"))
        j.wait_for_cursor("mail", order(j, "1"))
        with connect(empty_postgres_journal) as connection, connection.transaction():
            j.enqueue(connection, "orders", 1, op_id="2")

        wait_until(lambda: send.calls == [("1",), ("2",)])


@pytest.mark.slow
@pytest.mark.postgres
def test_consumer_outlasts_an_outage(new_cluster: Callable[..., Cluster]) -> None:
    server = new_cluster()
    with journal.open(server.url, create=True, wait_timeout=1, logger=(log := RecordingLogger())) as j:
        consume(j, send := Stub("sent"))
        j.wait_for_cursor("mail", order(j, "1"))
        server.stop()
        wait_until(lambda: log.named("consumer_failed"))
        with pytest.raises(errors.JournalUnavailableError), j.consumer("new", intents=mail(print), start="end"):
            pytest.fail("the block has started without a cursor")
        server.start()

        with journal.open(server.url) as other:
            other.wait_for_cursor("mail", order(other, "2"))

    assert send.calls == [("1",), ("2",)]


def test_erased_event_does_not_keep_its_stream_from_being_reset() -> None:
    with journal.open(":memory:") as j:
        order(j, "1")
        j.admin.erase_stream("orders", actor="ann", reason="request")
        j.save_cursor("view", 0)  # as in a rebuild

        assert j.store.reset("orders") == 2


def test_cursor_that_is_moved_into_unsaved_progress_is_followed(j: Journal) -> None:
    first, _, last = j.append_all("orders", [("1", {}), ("2", {}), ("3", {})])
    seen = []

    def intents(event: Committed) -> list[Intent]:
        seen.append(event.op_id)
        move = Intent("move", run=lambda: j.save_cursor("mail", first.position), idempotent=False)
        return [move] if event.op_id == last.op_id else []

    BackgroundCall(lambda: run_consumer(j, "mail", intents=intents, start="beginning"))
    j.wait_for_cursor("mail", last.position)

    assert seen == ["1", "2", "3", "2", "3"]


def test_event_that_arrives_during_the_last_search_wakes_an_idle_consumer(j: Journal, races: Races) -> None:
    sent: list[str] = []
    order(j, "first")
    races.after(loop, "has_unread", lambda: order(j, "second"))

    consume(j, sent.append)

    wait_until(lambda: sent == ["first", "second"])


@pytest.mark.postgres  # One process can open such a journal twice.
@pytest.mark.slow
def test_former_owner_that_stops_leaves_the_cursor_to_the_new_one(postgres_url: str) -> None:
    old_send, new_send = BlockingStub(), BlockingStub()
    with (
        journal.open(postgres_url, create=True) as old,
        journal.open(postgres_url) as new,
        contextlib.ExitStack() as new_consumer,
    ):
        first = order(old, "first")
        order(old, "second")
        with old.consumer("mail", intents=mail(old_send), start="beginning"):
            old_send.wait_until_entered()
            old.save_cursor("mail", first)  # This frees the cursor.
            new_consumer.enter_context(new.consumer("mail", intents=mail(new_send)))
            new_send.wait_until_entered()
            old_send.open()
        (cursor,) = new.admin.status().cursors
        new_send.open()

    assert cursor.is_running
