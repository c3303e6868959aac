"""Reconciliation with synchronous and asynchronous callbacks on an event loop."""

import asyncio
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import (
    Accepted,
    AsyncJournal,
    Committed,
    EffectFailedError,
    EffectUnresolvedError,
    Found,
    Intent,
    NotPerformed,
    Uncertain,
    current_attempt,
)
from tests.support.stubs import START_TIME, Boom, Clock, unused
from tests.support.tasks import run_async
from tests.support.threads import wait_for


async def failing() -> None:
    raise Boom


async def leave_open(a: AsyncJournal, key: Any = "k") -> None:
    with pytest.raises(EffectUnresolvedError):
        await a.effect(key, run=failing, reconcile=unused())


def styled(style: str, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap `function` as the kind of callable that `style` names."""

    async def coroutine(*args: Any) -> Any:
        await asyncio.sleep(0)
        return function(*args)

    class Callee:
        async def __call__(self, *args: Any) -> Any:
            return await coroutine(*args)

    def awaitable(*args: Any) -> Any:
        return coroutine(*args)

    styles: dict[str, Callable[..., Any]] = {"plain": function, "coroutine": coroutine, "awaitable": awaitable}
    return Callee() if style == "object" else styles[style]


each_style = pytest.mark.parametrize("style", ["plain", "coroutine", "awaitable", "object"])


@each_style
@pytest.mark.parametrize(
    "answer", ["proof", None, Found(None), NotPerformed("no")], ids=["proof", "none", "found", "absent"]
)
def test_reconcile_result_is_recorded(path: Path, style: str, answer: Any) -> None:

    def reconcile() -> Any:
        if isinstance(answer, NotPerformed):
            raise answer
        return answer

    async def main() -> None:
        async with journal.open_async(path, create=True, grace=0) as a:
            await leave_open(a)
            outcome = await a.effect("k", run=styled(style, lambda: "retried"), reconcile=styled(style, reconcile))
            phases = [event.phase for event in await asyncio.to_thread(a.store.history, "k")][2:]

            if answer is None:
                assert (outcome, phases) == (Uncertain(), ["uncertain"])
            elif isinstance(answer, NotPerformed):
                assert (outcome, phases) == (Accepted("retried", "run"), ["failed", "intent", "accepted"])
            else:
                assert (outcome, phases) == (
                    Accepted(None if isinstance(answer, Found) else answer, "reconcile"),
                    ["accepted"],
                )

    run_async(main())


@each_style
def test_signal_has_key_attempt_and_deadline(path: Path, style: str) -> None:
    seen: list[Any] = []

    async def main() -> None:
        async with journal.open_async(path, create=True, clock=Clock()) as a:
            await leave_open(a, ("k", 1))
            before = time.monotonic()
            await a.effect(
                ("k", 1),
                run=unused(),
                reconcile=styled(style, lambda: seen.append(current_attempt())),
                reconcile_timeout=50,
            )
            (attempt,) = seen
            signal = attempt.signal
            assert (attempt.key, attempt.attempt, signal.first_at) == (("k", 1), 1, START_TIME)
            assert before + 50 <= signal.deadline <= time.monotonic() + 50
            assert signal.cancelled is True

    run_async(main())


def test_async_reconcile_is_signalled_on_timeout(path: Path) -> None:
    late: list[Any] = []

    async def reconcile() -> str:
        late.append(await current_attempt().signal.wait(60))
        return "late"

    async def in_time() -> str:
        assert not current_attempt().signal.cancelled
        assert await current_attempt().signal.wait(0.001) is False
        return "in time"

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await leave_open(a)
            with pytest.raises(EffectUnresolvedError) as caught:
                await a.effect("k", run=unused(), reconcile=reconcile, reconcile_timeout=0.05)
            assert caught.value.reason == "reconcile-timeout"
            while not late:  # noqa: ASYNC110 - there is no event to await
                await asyncio.sleep(0)
            assert late == [True]
            assert [event.phase for event in await asyncio.to_thread(a.store.history, "k")] == ["intent", "released"]
            again = await a.effect("k", run=unused(), reconcile=in_time)
            assert again == Accepted("in time", "reconcile")

    run_async(main())


@pytest.mark.parametrize("style", ["plain", "awaitable"])
def test_sync_reconcile_is_signalled_on_timeout(path: Path, style: str) -> None:
    signalled = threading.Event()

    def reconcile() -> Any:
        assert current_attempt().signal.wait(60)
        signalled.set()
        return "late"

    async def coroutine() -> Any:
        while not current_attempt().signal.cancelled:  # noqa: ASYNC110 - this signal has only a blocking wait
            await asyncio.sleep(0.001)
        signalled.set()
        return "late"

    function = reconcile if style == "plain" else lambda: coroutine()  # noqa: PLW0108 - must not be a coroutine function

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await leave_open(a)
            with pytest.raises(EffectUnresolvedError) as caught:
                await a.effect("k", run=unused(), reconcile=function, reconcile_timeout=0.05)
            assert caught.value.reason == "reconcile-timeout"
            await asyncio.to_thread(wait_for, signalled)
            again = await a.effect("k", run=unused(), reconcile=lambda: "in time")
            assert again == Accepted("in time", "reconcile")

    run_async(main())


@pytest.mark.slow
def test_reconcile_ignoring_deadline_is_cancelled_after_grace_period(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await leave_open(a)
            stopped = asyncio.Event()

            async def reconcile() -> None:
                try:
                    await asyncio.Event().wait()
                finally:
                    stopped.set()

            with pytest.raises(EffectUnresolvedError):
                await a.effect("k", run=unused(), reconcile=reconcile, reconcile_timeout=0.01)
            assert not stopped.is_set()
            await stopped.wait()

    run_async(main())


@each_style
def test_reconcile_that_raises_records_nothing(path: Path, style: str) -> None:
    error = Boom("503")

    def reconcile() -> None:
        raise error

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await leave_open(a)
            with pytest.raises(EffectUnresolvedError) as caught:
                await a.effect("k", run=unused(), reconcile=styled(style, reconcile))
            assert caught.value.reason == "reconcile-failed"
            assert caught.value.__cause__ is error
            assert [event.phase for event in await asyncio.to_thread(a.store.history, "k")] == ["intent", "released"]

    run_async(main())


@each_style
def test_reconcile_continues_after_caller_is_cancelled(path: Path, style: str) -> None:
    entered, proceed = threading.Event(), threading.Event()

    def reconcile() -> str:
        return "found"

    def plain() -> str:
        entered.set()
        wait_for(proceed)
        return reconcile()

    async def coroutine() -> str:
        return await asyncio.to_thread(plain)

    def awaitable() -> Any:
        return coroutine()

    function = {"plain": plain, "coroutine": coroutine, "awaitable": awaitable, "object": coroutine}[style]

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await leave_open(a)
            owner = asyncio.get_running_loop().create_task(a.effect("k", run=unused(), reconcile=function))
            await asyncio.to_thread(wait_for, entered)
            owner.cancel()
            with pytest.raises(asyncio.CancelledError):
                await owner
            proceed.set()
            again = await a.effect("k", run=unused(), reconcile=unused())
            assert again == Accepted("found", "reconcile")

    run_async(main())


@each_style
def test_all_callbacks_can_be_sync_or_async(path: Path, style: str) -> None:
    seen: set[str] = set()

    def make_callback(name: str, answer: Any) -> Callable[..., Any]:
        def function(*_: Any) -> Any:
            seen.add(name)
            if isinstance(answer, BaseException):
                raise answer
            return answer

        return styled(style, function)

    def intents(c: Committed) -> Any:
        seen.add("intents")
        return [
            Intent((c.op_id, "new"), run=make_callback("run", "proof"), reconcile=make_callback("reconcile", None)),
            Intent("uncertain", run=unused(), reconcile=make_callback("reconcile", None), on_uncertain="continue"),
        ]

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await a.append("s", 1, op_id="1")
            await leave_open(a, "uncertain")
            assert await a.step("step", make_callback("body", "value")) == "value"
            with pytest.raises(EffectFailedError):
                await a.effect("failed", run=make_callback("run", NotPerformed("no")), reconcile=unused())
            with pytest.raises(Boom):
                await a.run_effect("again", make_callback("run", Boom()))
            with pytest.raises(EffectFailedError):
                await a.run_effect("again", unused(), retry_failed=make_callback("retry_failed", answer=False))
            settled = await a.recover(
                0,
                intents=styled(style, intents),
                on_unresolved=make_callback("on_unresolved", "retry"),
            )
            assert (settled, settled.stopped, settled.ran, settled.uncertain) == (1, None, 1, 1)

    run_async(main())

    assert seen == {"run", "reconcile", "body", "intents", "on_unresolved", "retry_failed"}


def test_sync_api_rejects_coroutine_functions(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            for call in (
                lambda: a.sync.effect("k", run=failing, reconcile=unused()),
                lambda: a.sync.effect("k", run=unused(), reconcile=failing),
                lambda: a.sync.run_effect("k", failing),
                lambda: a.sync.step("k", failing),
                lambda: a.sync.recover(0, intents=failing),
            ):
                with pytest.raises(TypeError):
                    await asyncio.to_thread(call)
            assert await a.head() == 0

    run_async(main())


@each_style
def test_intents_are_called_once_for_each_operation_in_order(path: Path, style: str) -> None:
    planned: list[int] = []

    def intents(committed: Committed) -> list[Intent]:
        planned.append(committed.data)
        return [Intent(committed.effect_key("mail"), lambda: "sent")]

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.append_all("orders", [(str(number), number) for number in range(5)])
            assert (await j.recover(0, intents=styled(style, intents))).ran == 5

    asyncio.run(main())

    assert planned == [0, 1, 2, 3, 4]
