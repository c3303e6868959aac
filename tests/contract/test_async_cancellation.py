"""Task cancellation and event loop shutdown."""

import asyncio
import sys
import threading
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, AsyncJournal, Committed, EffectUnresolvedError, Intent, Uncertain
from journal._engine.runtime.async_driver import AsyncDriver
from journal.errors import EffectInFlightError, JournalClosedError
from tests.support.journals import wait_for_waiters
from tests.support.peer import Peer
from tests.support.provider import FileProvider
from tests.support.stubs import Boom, Clock, unused
from tests.support.tasks import AsyncBlockingStub, run_async
from tests.support.threads import BackgroundCall

each_style = pytest.mark.parametrize("style", ["plain", "coroutine", "awaitable"])


def spawn(coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    return asyncio.get_running_loop().create_task(coroutine)


async def cancel_and_wait(task: asyncio.Task[Any]) -> None:
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def phases(a: AsyncJournal, key: Any = "k") -> list[str]:
    return [event.phase for event in await asyncio.to_thread(a.store.history, key)]


def test_cancelled_end_of_block_still_waits_for_effects_and_closes(path: Path) -> None:
    async def main() -> None:
        started, may_end = asyncio.Event(), asyncio.Event()

        async def send() -> str:
            started.set()
            await may_end.wait()
            return "sent"

        with pytest.raises(TimeoutError):
            async with asyncio.timeout(None) as timeout, journal.open_async(path, create=True) as a:
                effect = spawn(a.run_effect("k", send))
                await started.wait()
                timeout.reschedule(0)
                asyncio.get_running_loop().call_later(0.01, may_end.set)
        assert effect.result() == "sent"
        with pytest.raises(JournalClosedError):
            await a.head()

    asyncio.run(main())


# Owners and waiters


@each_style
def test_run_continues_after_caller_is_cancelled(path: Path, style: str) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub(style)
            owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
            await blocker.wait_until_entered()
            await cancel_and_wait(owner)
            again = spawn(a.effect("k", run=unused(), reconcile=unused()))
            await asyncio.sleep(0)
            blocker.open()

            assert await again == Accepted("proof", "run")
            assert (blocker.count, blocker.cancelled_count) == (1, 0)
            assert await phases(a) == ["intent", "accepted"]

    run_async(main())


@each_style
def test_close_waits_for_run_of_cancelled_caller(path: Path, style: str) -> None:

    async def main() -> None:
        a = await journal.open_async(path, create=True)
        blocker = AsyncBlockingStub(style)
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        await cancel_and_wait(owner)
        closing = spawn(a.close())
        await asyncio.sleep(0.01)
        assert not closing.done()
        blocker.open()
        await closing
        async with journal.open_async(path) as again:
            assert await again.effect("k", run=unused(), reconcile=unused()) == Accepted("proof", "run")

    run_async(main())


@each_style
def test_cancelling_waiter_does_not_affect_other_callers(path: Path, style: str) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub(style)
            owner, cancelled_waiter, waiter = (spawn(a.run_effect("k", blocker.run)) for _ in range(3))
            await blocker.wait_until_entered()
            await cancel_and_wait(cancelled_waiter)
            blocker.open()

            assert (await owner, await waiter) == ("proof", "proof")
            assert (blocker.count, blocker.cancelled_count) == (1, 0)

    run_async(main())


@each_style
def test_thread_gets_outcome_after_owning_task_is_cancelled(path: Path, style: str) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub(style)
            owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
            await blocker.wait_until_entered()
            waiter = BackgroundCall(lambda: a.sync.effect("k", run=unused(), reconcile=unused()))
            await asyncio.to_thread(waiter.wait_until_blocked)
            await cancel_and_wait(owner)
            assert not waiter.is_done
            blocker.open()

            assert await asyncio.to_thread(waiter.result) == Accepted("proof", "run")

    run_async(main())


def test_task_shares_run_started_by_thread(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub("plain")
            owner = BackgroundCall(lambda: a.sync.effect("k", run=blocker.run, reconcile=unused()))
            await blocker.wait_until_entered()
            cancelled_waiter, waiter = (spawn(a.effect("k", run=unused(), reconcile=unused())) for _ in range(2))
            await asyncio.sleep(0)
            await cancel_and_wait(cancelled_waiter)
            blocker.open()

            assert await waiter == Accepted("proof", "run")
            assert owner.result() == Accepted("proof", "run")

    run_async(main())


def test_run_raising_cancelled_error_leaves_intent_open(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub(answer=asyncio.CancelledError())
            owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
            await blocker.wait_until_entered()
            waiter = spawn(a.effect("k", run=unused(), reconcile=unused()))
            thread = BackgroundCall(lambda: a.sync.effect("k", run=unused(), reconcile=unused()))
            await asyncio.to_thread(wait_for_waiters, a.sync, 2)
            blocker.open()

            with pytest.raises(asyncio.CancelledError):
                await owner
            for error in (
                (await asyncio.gather(waiter, return_exceptions=True))[0],
                await asyncio.to_thread(thread.error),
            ):
                assert isinstance(error, EffectUnresolvedError)
                assert error.reason == "run-failed"
            assert await phases(a) == ["intent", "released"]

    run_async(main())


# Cancellation before the call


@pytest.mark.lmdb
def test_settled_effect_is_returned_without_suspending(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await a.effect("k", run=lambda: "proof", reconcile=unused())
            await a.run_effect("r", lambda: "result")
            await a.step("s", lambda: "value")

            async def read_settled() -> list[Any]:
                task = asyncio.current_task()
                assert task is not None
                task.cancel()
                results = [
                    await a.effect("k", run=unused(), reconcile=unused()),
                    await a.run_effect("r", unused()),
                    await a.step("s", unused()),
                ]
                with pytest.raises(asyncio.CancelledError):
                    await asyncio.sleep(0)
                return results

            assert await spawn(read_settled()) == [Accepted("proof", "run"), "result", "value"]
            coroutine = a.effect("k", run=unused(), reconcile=unused())
            with pytest.raises(StopIteration) as end:
                coroutine.send(None)
            assert end.value.value == Accepted("proof", "run")

    run_async(main())


CALLS: dict[str, Callable[[AsyncJournal], Coroutine[Any, Any, Any]]] = {
    "append": lambda a: a.append("s", 2, op_id="2"),
    "append_all": lambda a: a.append_all("s", [("2", 2)]),
    "effect": lambda a: a.effect("new", run=unused(), reconcile=unused()),
    "reconcile": lambda a: a.effect("open", run=unused(), reconcile=unused()),
    "run_effect": lambda a: a.run_effect("new", unused()),
    "step": lambda a: a.step("new", unused()),
    "clear_effect": lambda a: a.clear_effect("open", reason="r"),
    "recover": lambda a: a.recover(0, intents=lambda c: [Intent("new", run=unused())]),
    "save_cursor": lambda a: a.save_cursor("c", 1),
}


@pytest.mark.parametrize("name", CALLS)
def test_already_cancelled_caller_starts_nothing(path: Path, name: str) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await a.append("s", 1, op_id="1")
            with pytest.raises(EffectUnresolvedError):
                await a.effect("open", run=failing, reconcile=unused())
            head = await a.head()
            assert head == 3

            async def call() -> None:
                task = asyncio.current_task()
                assert task is not None
                task.cancel()
                await CALLS[name](a)

            with pytest.raises(asyncio.CancelledError):
                await spawn(call())

            assert await a.head() == head
            assert await a.cursor("c") == 0
            assert not a._handle.in_flight.unfinished()

    run_async(main())


async def failing() -> None:
    raise Boom


def test_task_can_run_effect_after_catching_cancellation(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:

            async def work() -> Any:
                try:
                    await asyncio.Event().wait()
                except asyncio.CancelledError:
                    return await a.effect("k", run=lambda: "proof", reconcile=unused())

            task = spawn(work())
            await asyncio.sleep(0)
            task.cancel()

            assert await task == Accepted("proof", "run")

    run_async(main())


# Cancellation while waiting


@pytest.mark.slow
def test_cancelled_wait_for_other_process_never_reconciles(
    path: Path, start_peer: Callable[..., Peer], provider: FileProvider
) -> None:
    peer = start_peer("call", key="k", run=["running", "listen"])
    peer.expect("opened")
    peer.expect("running")

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            waiting = spawn(a.effect("k", run=unused(), reconcile=unused()))
            waiter = spawn(a.effect("k", run=unused(), reconcile=unused()))
            await asyncio.sleep(0.02)
            await cancel_and_wait(waiter)
            await cancel_and_wait(waiting)
            peer.kill()
            await asyncio.gather(*a._runtime.tasks, return_exceptions=True)
            await asyncio.sleep(0)

            assert not a._runtime.tasks
            assert await phases(a) == ["intent"]
            assert await a.effect("k", run=unused(), reconcile=lambda: "found") == Accepted("found", "reconcile")

    run_async(main())


def test_asyncio_timeout_does_not_cancel_run(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub()

            async def run() -> Any:
                timeout.reschedule(asyncio.get_running_loop().time())
                return await blocker.run()

            with pytest.raises(TimeoutError):
                async with asyncio.timeout(None) as timeout:
                    await a.effect("k", run=run, reconcile=unused())
            blocker.open()

            assert await a.effect("k", run=unused(), reconcile=unused()) == Accepted("proof", "run")
            assert blocker.cancelled_count == 0

    run_async(main())


def test_task_group_failure_does_not_cancel_run(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub()

            async def fail() -> None:
                await blocker.wait_until_entered()
                raise Boom

            with pytest.raises(ExceptionGroup) as caught:
                async with asyncio.TaskGroup() as group:
                    group.create_task(a.effect("k", run=blocker.run, reconcile=unused()))
                    group.create_task(fail())
            blocker.open()

            assert caught.group_contains(Boom)
            assert await a.effect("k", run=unused(), reconcile=unused()) == Accepted("proof", "run")

    run_async(main())


@each_style
@pytest.mark.parametrize("as_list", [True, False])
def test_cancelled_recovery_starts_no_more_effects(path: Path, style: str, *, as_list: bool) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await a.append("s", 1, op_id="1")
            await a.append("s", 2, op_id="2")
            blocker = AsyncBlockingStub(style)

            def intents(c: Committed) -> Any:
                batch = [Intent(("k", c.op_id, n), run=blocker.run if n == 0 else unused()) for n in range(3)]
                return batch if as_list else iter(batch)

            recovery = spawn(a.recover(0, intents=intents))
            await blocker.wait_until_entered()
            await cancel_and_wait(recovery)
            blocker.open()
            await asyncio.gather(*a._runtime.tasks)

            assert [(r.key, r.phase) async for r in a.effects()] == [(("k", "1", 0), "accepted")]
            assert not a._handle.in_flight.unfinished()

    run_async(main())


def test_recovery_cancelled_during_intents_starts_no_more_effects(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await a.append("s", 1, op_id="1")
            await a.append("s", 2, op_id="2")
            blocker = AsyncBlockingStub()

            async def intents(c: Committed) -> Any:
                if c.op_id == "2":
                    await blocker.run()
                return iter([Intent(c.op_id, run=(lambda: "result") if c.op_id == "1" else unused())])

            recovery = spawn(a.recover(0, intents=intents))
            await blocker.wait_until_entered()
            await cancel_and_wait(recovery)
            blocker.open()
            await asyncio.gather(*a._runtime.tasks)

            assert [r.key async for r in a.effects()] == ["1"]
            assert not a._handle.in_flight.unfinished()

    run_async(main())


# Loop shutdown


def test_loop_shutdown_cancels_async_run_and_releases_intent(path: Path) -> None:
    blocker = AsyncBlockingStub()

    async def main() -> AsyncJournal:
        a = await journal.open_async(path, create=True)
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        await cancel_and_wait(owner)
        return a

    a: AsyncJournal = run_async(main())

    async def after() -> None:
        assert blocker.cancelled_count == 1
        assert await phases(a) == ["intent", "released"]
        assert await a.effect("k", run=unused(), reconcile=lambda: "found") == Accepted("found", "reconcile")
        await a.close()

    run_async(after())


def test_loop_shutdown_waits_for_sync_run(path: Path) -> None:
    blocker = AsyncBlockingStub("plain")

    async def main() -> AsyncJournal:
        a = await journal.open_async(path, create=True)
        spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        asyncio.get_running_loop().call_later(0.02, blocker.open)
        return a

    a: AsyncJournal = run_async(main())

    assert a.sync.effect("k", run=unused(), reconcile=unused()) == Accepted("proof", "run")
    a.sync.close()


def test_handle_works_on_successive_loops(path: Path) -> None:

    async def use(a: AsyncJournal, n: int) -> Any:
        await a.append("s", n, op_id=str(n))
        await a.effect(make_key(n), run=make_run(n), reconcile=unused())
        return [c.data async for c in a.read()]

    def make_key(n: int) -> Any:
        return ("k", n)

    def make_run(n: int) -> Callable[[], Any]:
        async def run() -> int:
            await asyncio.sleep(0)
            return n

        return run

    async def begin() -> AsyncJournal:
        return await journal.open_async(path, create=True)

    a: AsyncJournal = run_async(begin())
    assert run_async(use(a, 1)) == [1]
    assert run_async(use(a, 2)) == [1, 2]
    run_async(a.close())
    with pytest.raises(JournalClosedError):
        run_async(use(a, 3))


def test_path_can_be_opened_on_successive_loops(path: Path) -> None:

    async def main(n: int) -> int:
        async with journal.open_async(path, create=True) as a:
            await a.append("s", n, op_id=str(n))
            return await a.head()

    assert [run_async(main(n)) for n in (1, 2)] == [1, 2]


# BaseException


@pytest.mark.parametrize("error", [KeyboardInterrupt, SystemExit])
@pytest.mark.parametrize("callback", ["run", "reconcile", "intents", "body"])
@each_style
def test_system_exit_and_keyboard_interrupt_propagate(
    path: Path, error: type[BaseException], callback: str, style: str
) -> None:
    raised = error("now")
    seen: list[BaseException] = []
    blocker = AsyncBlockingStub(style, raised)
    blocker.open()

    async def main() -> None:
        a = await journal.open_async(path, create=True)
        handles.append(a)
        await a.append("s", 1, op_id="1")
        if callback == "reconcile":
            with pytest.raises(EffectUnresolvedError):
                await a.effect("k", run=failing, reconcile=unused())
        try:
            if callback == "run":
                await a.effect("k", run=blocker.run, reconcile=unused())
            elif callback == "reconcile":
                await a.effect("k", run=unused(), reconcile=blocker.run)
            elif callback == "body":
                await a.step("k", blocker.run)
            else:
                await a.recover(0, intents=blocker.run)
        except BaseException as caught:
            seen.append(caught)
            raise

    handles: list[AsyncJournal] = []
    with pytest.raises(error) as out:
        run_async(main())

    assert seen == [raised]
    assert out.value is raised
    j = handles[0].sync
    expected = {"run": ["intent", "released"], "reconcile": ["intent", "released"], "intents": [], "body": []}
    assert [event.phase for event in j.store.history("k")] == expected[callback]
    j.close()


@each_style
def test_system_exit_propagates_after_caller_is_cancelled(path: Path, style: str) -> None:
    raised = SystemExit(3)
    handles: list[AsyncJournal] = []

    async def main() -> None:
        a = await journal.open_async(path, create=True)
        handles.append(a)
        blocker = AsyncBlockingStub(style, raised)
        owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
        await blocker.wait_until_entered()
        await cancel_and_wait(owner)
        blocker.open()
        await asyncio.Event().wait()

    with pytest.raises(SystemExit) as out:
        run_async(main())

    assert out.value is raised
    handles[0].sync.close()


@each_style
@pytest.mark.parametrize("guarantee", ["effect", "run_effect"])
def test_generator_exit_from_run_propagates_and_releases_intent(path: Path, style: str, guarantee: str) -> None:
    raised = GeneratorExit("odd")

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            blocker = AsyncBlockingStub(style, raised)
            blocker.open()
            with pytest.raises(GeneratorExit) as caught:
                if guarantee == "effect":
                    await a.effect("k", run=blocker.run, reconcile=unused())
                else:
                    await a.run_effect("k", blocker.run)

            assert caught.value is raised
            assert await phases(a) == ["intent", "released"]

    run_async(main())


# Reentrant calls


@each_style
def test_reentrant_call_raises_in_flight_error(path: Path, style: str) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            errors: list[Any] = []

            async def call() -> None:
                try:
                    await a.effect("k", run=unused(), reconcile=unused())
                except EffectInFlightError as error:
                    errors.append(error)

            async def coroutine() -> str:
                await call()
                await spawn(call())
                return "proof"

            def plain() -> str:
                with pytest.raises(EffectInFlightError) as caught:
                    a.sync.effect("k", run=unused(), reconcile=unused())
                errors.append(caught.value)
                return "proof"

            run = {"plain": plain, "coroutine": coroutine, "awaitable": lambda: coroutine()}[style]  # noqa: PLW0108 - must not be a coroutine function
            assert await a.effect("k", run=run, reconcile=unused()) == Accepted("proof", "run")
            assert errors
            assert {type(error) for error in errors} == {EffectInFlightError}

    run_async(main())


def test_deadlock_between_runs_raises_in_one_of_them(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            both = asyncio.Barrier(2)

            def run(other: str) -> Callable[[], Any]:
                async def call() -> str:
                    await both.wait()
                    try:
                        await a.effect(other, run=unused(), reconcile=unused())
                    except EffectInFlightError:
                        return "refused"
                    return "waited"

                return call

            async with asyncio.timeout(30):
                one, two = await asyncio.gather(
                    a.effect("one", run=run("two"), reconcile=unused()),
                    a.effect("two", run=run("one"), reconcile=unused()),
                )

            assert sorted([one, two], key=repr) == [Accepted("refused", "run"), Accepted("waited", "run")]

    run_async(main())


def test_sync_api_on_loop_thread_raises(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            j = a.sync
            calls: list[Callable[[], Any]] = [
                lambda: j.append("s", 1, op_id="1"),
                lambda: j.append_all("s", []),
                j.read,
                j.streams,
                j.head,
                lambda: j.wait_for_cursor("c", 0),
                j.store.stats,
                j.store.verify,
                lambda: j.effect("k", run=unused(), reconcile=unused()),
                lambda: j.run_effect("k", unused()),
                lambda: j.step("k", unused()),
                lambda: j.get_effect("k"),
                lambda: j.store.history("k"),
                j.unfinished,
                j.effects,
                lambda: j.clear_effect("k", reason="r"),
                lambda: j.admin.resolve("k", Uncertain(), expected_position=1, actor="ann", reason="r"),
                lambda: j.recover(0, intents=unused()),
                lambda: j.save_cursor("c", 0),
                lambda: j.cursor("c"),
                j.close,
            ]
            for call in calls:
                with pytest.raises(RuntimeError):
                    call()
            assert await a.head() == 0
            assert (await asyncio.to_thread(lambda: j.append("s", 1, op_id="1"))).position == 1
            assert isinstance(j, journal.Journal)
            assert j.journal_id == a.journal_id

    run_async(main())


# Context, loggers and threads


def test_callbacks_inherit_context_variables(path: Path) -> None:
    import contextvars

    colour: contextvars.ContextVar[str] = contextvars.ContextVar("colour", default="none")
    seen: dict[str, str] = {}

    def make_callback(name: str) -> Callable[..., Any]:
        def plain(*_: Any) -> Any:
            seen[name] = colour.get()
            return [Intent("i", run=lambda: "result")] if name.startswith("intents") else name

        async def coroutine(*_: Any) -> Any:
            return plain()

        return coroutine if name.endswith("coroutine") else plain

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            await a.append("s", 1, op_id="1")
            colour.set("red")
            for kind in ("plain", "coroutine"):
                await a.effect(kind, run=make_callback(f"run {kind}"), reconcile=unused())
                with pytest.raises(EffectUnresolvedError):
                    await a.effect(f"open {kind}", run=failing, reconcile=unused())
                await a.effect(f"open {kind}", run=unused(), reconcile=make_callback(f"reconcile {kind}"))
                await a.step(kind, make_callback(f"body {kind}"))
                await a.recover(0, intents=make_callback(f"intents {kind}"))

    run_async(main())

    assert len(seen) == 8
    assert set(seen.values()) == {"red"}


class RaisingLogger:
    def debug(self, event: str, **_: Any) -> None:
        raise Boom

    info = warning = error = debug


def test_logger_exception_does_not_affect_calls(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True, logger=RaisingLogger(), clock=Clock()) as a:
            blocker = AsyncBlockingStub()
            owner = spawn(a.effect("k", run=blocker.run, reconcile=unused()))
            await blocker.wait_until_entered()
            await cancel_and_wait(owner)
            blocker.open()
            assert await a.effect("k", run=unused(), reconcile=unused()) == Accepted("proof", "run")
            assert (await a.append("s", 1, op_id="1")).position == 3

    run_async(main())


def test_sync_run_can_use_sync_api(path: Path) -> None:

    async def main() -> None:
        async with journal.open_async(path, create=True) as a:
            threads: list[int] = []

            def run() -> Any:
                threads.append(threading.get_ident())
                return a.sync.run_effect("other", lambda: "inner")

            assert await a.effect("k", run=run, reconcile=unused()) == Accepted("inner", "run")
            assert threads != [threading.get_ident()]

    run_async(main())


@pytest.mark.needs("eager tasks")
@pytest.mark.skipif(sys.version_info < (3, 12), reason="eager tasks need Python 3.12")
def test_eager_task_factory_starts_no_step_before_its_caller_yields(path: Path) -> None:
    started: list[str] = []

    async def body() -> None:
        started.append("k")

    async def main() -> None:
        if sys.version_info >= (3, 12):
            asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        async with journal.open_async(path, create=True) as a:
            step = spawn(a.step("k", body))
            assert started == []
            await cancel_and_wait(step)

    run_async(main())


def test_effect_that_is_cancelled_just_before_its_intent_records_nothing(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit = AsyncDriver._commit
    never = unused()

    async def main() -> None:
        async def cancel_and_commit(driver: AsyncDriver, request: Any) -> Any:
            caller.cancel()
            await asyncio.wait([caller])
            return await commit(driver, request)

        async with journal.open_async(path, create=True) as a:
            monkeypatch.setattr(AsyncDriver, "_commit", cancel_and_commit)
            caller = spawn(a.effect("k", run=never))
            await asyncio.wait([caller])
            assert caller.cancelled()

    run_async(main())

    with journal.open(path) as j:
        assert (j.get_effect("k"), never.count) == (None, 0)
