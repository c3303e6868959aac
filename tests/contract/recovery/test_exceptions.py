"""An application's exception keeps its type, and the library's own failure is no attempt."""

import asyncio
import dataclasses
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal import Committed, EffectFailedError, EffectUnresolvedError, Intent, Journal, Retry
from journal._engine.runtime.threads import LoopWakeup, ThreadCall, ThreadPool
from journal.testing import fake_attempt
from tests.support.journals import leave_open
from tests.support.stubs import RecordingLogger, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, wait_until


@dataclasses.dataclass(frozen=True)
class DeclinedError(Exception):
    code: str


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_records_a_frozen_exception_as_a_refusal(j: Journal, concurrency: int) -> None:
    charge = Intent("charge", Stub(DeclinedError("expired")), permanent=DeclinedError, idempotent=False)

    with j.consumer("payments", intents=lambda _: [charge], concurrency=concurrency):
        event = j.append("orders", {}, op_id="7")
        j.wait_for_cursor("payments", event.position, timeout=TIMEOUT_SECONDS)

    assert j.store.history("charge")[-1].reason == "permanent"


def test_frozen_exception_of_intents_keeps_its_type(j: Journal) -> None:
    j.append("orders", 1, op_id="1")

    with pytest.raises(DeclinedError):
        j.recover(0, intents=Stub(DeclinedError("stolen")))


def test_frozen_exception_of_a_lookup_is_the_cause(j: Journal) -> None:
    leave_open(j, "charge")

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("charge", run=unused(), reconcile=Stub(DeclinedError("expired")))

    assert isinstance(caught.value.__cause__, DeclinedError)


def test_projection_logs_a_frozen_exception(open_journal: Callable[..., Journal]) -> None:
    log = RecordingLogger()
    j = open_journal(logger=log)
    j.append("orders", {}, op_id="7")

    def apply(events: list[Committed]) -> None:
        raise DeclinedError("expired")

    with j.projection("sales", apply=apply, checkpoint=lambda: 0, retry=Retry(initial=60)):
        wait_until(lambda: log.named("consumer_failed"))

    assert log.only("consumer_failed").values["error"] == "DeclinedError: expired"


@pytest.mark.parametrize("error", [DeclinedError("expired"), StopIteration()], ids=["frozen", "stop-iteration"])
def test_exception_leaves_a_fake_attempt_unchanged(error: Exception) -> None:
    with pytest.raises(type(error)) as caught, fake_attempt():
        raise error

    assert caught.value is error


def test_effect_that_gets_no_thread_is_neither_uncertain_nor_refused(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = ThreadPool.start

    def start_unless_awaited(pool: ThreadPool, call: ThreadCall) -> None:
        is_awaited = isinstance(getattr(call.on_done, "__self__", None), LoopWakeup)
        if is_awaited:
            raise RuntimeError("can't start new thread")
        start(pool, call)

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            with monkeypatch.context() as patch:
                patch.setattr(ThreadPool, "start", start_unless_awaited)
                with pytest.raises(EffectFailedError, match="can't start new thread"):
                    await j.effect("charge", run=unused())
                with pytest.raises(RuntimeError, match="can't start new thread"):
                    await j.run_effect("mail", unused(), permanent=RuntimeError)

            assert await j.effect("charge", run=lambda: "receipt") == journal.Accepted("receipt", "run")
            assert await j.run_effect("mail", lambda: "sent", retry_failed=True) == "sent"

    asyncio.run(main())


def test_repr_of_a_stop_is_masked(j: Journal) -> None:
    j.append("orders", {}, op_id="7")
    send = Intent("send", Stub(OSError("cannot reach https://ann:hunter2@example.com")), idempotent="forever")

    settled = j.recover(0, intents=lambda _: [send])

    assert "OSError: cannot reach https://" in repr(settled.stopped)
    assert "hunter2" not in repr(settled)
