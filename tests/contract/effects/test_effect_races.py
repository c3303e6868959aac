"""Records that change, and commits that fail, in the middle of a call."""

import asyncio
import contextlib
import gc
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Accepted, EffectUnresolvedError, Intent, Journal, NotPerformed, Uncertain
from journal._base.storage import OwnerStatus, Pending, StoredRow, Write
from journal.errors import CorruptRecordError, EffectConflictError, EffectInFlightError, JournalFullError
from tests.support.journals import accept, leave_failed, leave_open, phases
from tests.support.stubs import Boom, Clock, Stub, unused
from tests.support.threads import BackgroundCall, wait_until

FULL = JournalFullError("journal", "no space")


@pytest.fixture
def j(clock: Clock) -> Iterator[Journal]:
    with journal.open(":memory:", clock=clock, grace=0) as j:
        yield j


def plan_commits(j: Any, *errors: BaseException | None) -> None:
    """Make each of the next commits raise an error, or succeed for `None`."""
    commit = j._store.commit
    j._store.commit = Stub(*[error or commit for error in errors], commit)


def leave_unreleased(j: Journal, **options: Any) -> None:
    plan_commits(j, None, FULL)
    leave_open(j, "k", **options)


@pytest.mark.parametrize("method", ["run_effect", "step"])
def test_recorded_result_that_does_not_decode_runs_nothing(j: Any, method: str) -> None:
    call = getattr(j, method)
    call("k", Stub("text"))

    with pytest.raises(TypeError, match="returns="):
        call("k", unused(), returns=int)
    j._store._log[-1] = replace(j._store._log[-1], **{"value" if method == "step" else "proof": b"{"})
    with pytest.raises(CorruptRecordError):
        call("k", unused())


@pytest.mark.parametrize("answer", [Boom(), object(), None], ids=["error", "rejected", "too early"])
def test_inconclusive_reconcile_returns_an_outcome_that_was_recorded_meanwhile(j: Journal, answer: Any) -> None:
    leave_open(j, "k", grace=60)

    def reconcile() -> Any:
        j.admin.resolve("k", Accepted("id"), expected_position=2, actor="ann", reason="checked")
        return Stub(answer)()

    assert j.effect("k", run=unused(), reconcile=reconcile) == Accepted("id", "resolve")


def test_open_intent_is_reconciled_although_the_writer_lock_was_busy(j: Journal) -> None:
    leave_open(j, "k")
    plan_commits(j, journal.errors.JournalBusyError("journal", 1))

    assert j.effect("k", run=unused(), reconcile=Stub("id")) == Accepted("id", "reconcile")


def test_failure_does_not_overwrite_a_newer_attempt(j: Any) -> None:
    def run() -> None:
        newer = replace(j._store._log[0], previous=1, owner=2, attempts=2)
        j._store.commit(lambda: [Pending(Write(records=[newer]))], 0)
        raise Boom

    with pytest.raises(EffectUnresolvedError):
        j.run_effect("k", run)

    assert phases(j, "k") == ["intent", "intent"]


def test_release_is_sent_to_a_remote_store_after_an_outage(j: Any) -> None:
    j._store.is_remote = True
    outage = journal.errors.JournalUnavailableError("journal", "no connection", may_have_committed=False)
    plan_commits(j, outage, None, outage)

    with pytest.raises(journal.errors.JournalUnavailableError):
        j.effect("k", run=unused())
    leave_open(j, "k")

    assert j.effect("k", run=unused()) == Uncertain()
    assert phases(j, "k") == ["intent", "released", "uncertain"]


def test_success_is_recorded_if_a_failover_lost_the_intent_of_a_retry(j: Any) -> None:
    leave_failed(j, "k")
    standby = {name: getattr(j._store, name).copy() for name in ("_log", "_rows", "_sorted_keys")}

    j.effect("k", run=lambda: vars(j._store).update(standby))

    assert (phases(j, "k"), list(j.store.verify())) == (["intent", "failed", "intent", "accepted"], [])


def test_stream_row_with_a_corrupt_key_length_is_reported(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    with journal.open(tmp_path, create=True) as j:
        monkeypatch.setattr(j._store, "scan", Stub([StoredRow(b"?" * 300, 0, problem="wrong checksum")], []))

        with pytest.raises(CorruptRecordError):
            j.streams()


def test_invalid_record_with_a_valid_checksum_is_reported_as_corrupt(j: Any) -> None:
    accept(j, "k")
    j.append("s", 1, op_id="1")
    log = j._store._log
    log[1:] = replace(log[1], previous=2), replace(log[2], payload=b'"\xff"')

    for read in (lambda: j.store.history("k"), lambda: list(j.read())):
        with pytest.raises(CorruptRecordError):
            read()
    assert list(j.store.log())[2].kind == "corrupt"


def test_effect_cannot_be_cleared_during_reconcile(j: Journal) -> None:
    leave_open(j, "k")

    def reconcile() -> str:
        return type(BackgroundCall(lambda: j.clear_effect("k", reason="r")).error()).__name__

    assert j.effect("k", run=unused(), reconcile=reconcile) == Accepted(EffectInFlightError.__name__, "reconcile")


def test_proof_from_reconcile_that_cannot_be_committed_leaves_the_intent_open(j: Journal) -> None:
    leave_open(j, "k")
    plan_commits(j, None, FULL)  # The first commit assumes that the key is new, and writes nothing.

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=unused(), reconcile=Stub("id"))

    assert (caught.value.reason, j.head()) == ("outcome-unrecorded", 2)


def test_unreleased_intent_of_this_handle_can_be_resolved(j: Journal) -> None:
    leave_unreleased(j)

    j.admin.resolve("k", NotPerformed(), expected_position=1, actor="ann", reason="checked")

    assert accept(j, "k") == Accepted("proof", "run")


@pytest.mark.parametrize("action", ["resolve", "clear"])
def test_operator_decides_again_after_losing_a_race(j: Any, action: str) -> None:
    leave_open(j, "k")

    def other_operator() -> int:  # The clock is read between the read and the write.
        j.admin.resolve("k", Uncertain(), expected_position=2, actor="ann", reason="first")
        return 1

    j._ctx.now = Stub(other_operator, 1)
    with pytest.raises(EffectConflictError) if action == "resolve" else contextlib.nullcontext():
        if action == "resolve":
            j.admin.resolve("k", NotPerformed(), expected_position=2, actor="ann", reason="second")
        j.clear_effect("k", reason="second")

    assert phases(j, "k")[2:] == (["uncertain"] if action == "resolve" else ["uncertain", "cleared"])


def test_blank_reason_is_rejected(j: Journal) -> None:
    with pytest.raises(ValueError, match="reason"):
        j.clear_effect("k", reason=" ")


@pytest.mark.parametrize("run_timeout, reason", [(None, "owner-silent"), (5, "too-early")])
def test_attempt_of_a_silent_owner_is_not_repeated(j: Any, run_timeout: int | None, reason: str) -> None:
    leave_unreleased(j, run_timeout=run_timeout)
    j._ctx.unrecorded.clear()
    j._store.owner, j._store.owner_status = 2, Stub(OwnerStatus(1, is_silent=True))

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=unused(), reconcile=Stub(NotPerformed()))

    assert caught.value.reason == reason


def test_outcome_is_recorded_if_the_next_intent_does_not_fit(j: Journal) -> None:
    j.append("s", 1, op_id="1")
    plan_commits(j, None, FULL, None, FULL)

    with pytest.raises(JournalFullError):
        j.recover(0, intents=lambda _: [Intent("a", Stub("id")), Intent("b", unused())])

    assert (phases(j, "a"), phases(j, "b")) == (["intent", "accepted"], [])


def test_interrupt_propagates_if_the_release_fails_too(j: Journal) -> None:
    plan_commits(j, KeyboardInterrupt(), FULL)

    with pytest.raises(KeyboardInterrupt):
        j.effect("k", run=unused())

    assert accept(j, "k") == Accepted("proof", "run")


def test_intent_is_not_committed_ahead_of_an_iterator(j: Journal) -> None:
    j.append_all("s", [(name, 1) for name in "abc"])
    containers: dict[str, Callable[..., Any]] = {"a": list, "b": iter, "c": list}

    j.recover(0, intents=lambda c: containers[c.op_id]([Intent(c.op_id, Stub("id"))]))

    assert [entry.fields["key"] for entry in j.store.log(after=3)] == list("aabbcc")


def test_recovery_ends_if_one_of_its_tasks_is_cancelled_before_it_starts() -> None:
    async def main() -> None:
        def create(loop: Any, coroutine: Any, **options: Any) -> Any:
            tasks.append(task := asyncio.Task(coroutine, loop=loop, **options))
            if len(tasks) == 2:
                task.cancel()
            return task

        tasks: list[Any] = []
        async with journal.open_async(":memory:") as a:
            await a.append("s", 1, op_id="1")
            asyncio.get_running_loop().set_task_factory(create)
            with pytest.raises(asyncio.CancelledError):
                await a.recover(0, intents=lambda _: [Intent("k", unused())], concurrency=2)

            assert await a.head() == 1

    asyncio.run(main())


def test_recovery_on_a_closed_loop_is_collected_without_errors() -> None:
    async def run() -> None:
        asyncio.get_running_loop().stop()
        await asyncio.Future()

    async def main() -> None:
        a = await journal.open_async(":memory:")
        await a.append("s", 1, op_id="1")
        await a.recover(0, intents=lambda _: [Intent("k", run)])

    loop, report = asyncio.new_event_loop(), Stub(None)
    loop.set_exception_handler(lambda _, context: report(context["message"]))
    with pytest.raises(RuntimeError, match="stopped"):
        loop.run_until_complete(main())
    loop.close()
    del loop

    def is_collected() -> bool:
        gc.collect()  # A thread of the journal may refer to the task for a moment longer.
        return bool(report.calls)

    wait_until(is_collected)
    assert set(report.calls) == {("Task was destroyed but it is pending!",)}
