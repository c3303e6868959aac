"""`intents` is called when its event starts, so it can read the results of earlier effects."""

import asyncio
import contextlib
import random
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed
from tests.support.stubs import Boom, Stub


@pytest.mark.parametrize("concurrency", [1, 4])
def test_cancellation_in_a_backlog_finds_the_machine_of_its_order(j: Journal, concurrency: int) -> None:
    for customer in ("ann", "bob", "cat"):
        j.append_all(customer, [("order", {}), ("cancel", {})])
    destroyed: list[str] = []

    def intents(event: Committed) -> list[Intent]:
        if event.op_id == "order":
            return [Intent(("create", event.stream), lambda: f"vm-{event.stream}", idempotent=False)]
        machine = j.get_effect(("create", event.stream))
        if machine is None or machine.phase != "accepted":
            return []
        return [Intent(event.effect_key("destroy"), partial(destroyed.append, machine.proof), idempotent=False)]

    settled = j.recover("machines", intents=intents, concurrency=concurrency)

    assert (settled.stopped, sorted(destroyed)) == (None, ["vm-ann", "vm-bob", "vm-cat"])


@pytest.mark.parametrize("concurrency", [1, 4])
def test_intents_is_called_once_for_each_attempt(j: Journal, concurrency: int) -> None:
    j.append_all("ann", [("order", {}), ("resize", {}), ("cancel", {})])
    send = Stub("created", NotPerformed("down"), "resized", "destroyed")
    calls: list[str] = []

    def intents(event: Committed) -> list[Intent]:
        calls.append(event.op_id)
        return [Intent(event.op_id, send, idempotent=False)]

    j.recover("machines", intents=intents, concurrency=concurrency)
    j.recover("machines", intents=intents, concurrency=concurrency)

    assert calls == ["order", "resize", "resize", "cancel"]


class RefusedError(Exception):
    pass


class Program:
    """A random program. An earlier event's result decides how many effects an event has, and what each one does."""

    def __init__(self, j: Journal, seed: int, *, reads_other_streams: bool) -> None:
        self.j = j
        self.sent: dict[str, list[tuple[str, int]]] = defaultdict(list)
        self._random = random.Random(seed)
        self._reads_other_streams = reads_other_streams
        self._earlier: dict[str, list[str]] = defaultdict(list)
        self._has_failed: set[str] = set()

    def append(self, op_id: str) -> int:
        stream = self._random.choice("abc")
        earlier = self._earlier[self._scope(stream)]
        data = {"reads": self._random.choice(earlier[-3:] or ["nothing"]), "salt": self._random.randrange(1000)}
        earlier.append(op_id)
        return self.j.append(stream, data, op_id=op_id).position

    def intents(self, event: Committed) -> Iterable[Intent]:
        is_generator = event.data["salt"] % 5 == 0
        return self._generate(event) if is_generator else list(self._generate(event))

    def _scope(self, stream: str) -> str:
        return "all" if self._reads_other_streams else stream

    def _generate(self, event: Committed) -> Iterator[Intent]:
        record = self.j.get_effect(f"{event.data['reads']}.0")
        result = None if record is None else (record.phase, record.proof)
        choices = random.Random(f"{event.data['salt']} {result}")
        for number in range(choices.randrange(4)):
            key = f"{event.op_id}.{number}"
            send = partial(self._send, event.stream, key, choices.randrange(1000))
            yield Intent(key, send, idempotent=False, permanent=RefusedError)

    def _send(self, stream: str, key: str, value: int) -> int:
        if value < 100:
            raise RefusedError
        if value < 200 and key not in self._has_failed:
            self._has_failed.add(key)
            raise NotPerformed("try again")
        self.sent[self._scope(stream)].append((key, value))
        return value


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("concurrency", [1, 4])
def test_backlog_causes_the_same_effects_as_single_events(j: Journal, seed: int, concurrency: int) -> None:
    new_program: Callable[[Journal], Program] = partial(Program, seed=seed, reads_other_streams=concurrency == 1)
    op_ids = [str(number) for number in range(30)]
    with journal.open(":memory:") as other:
        single = new_program(other)
        for op_id in op_ids:
            single.append(op_id)
            while other.recover("program", intents=single.intents).stopped:
                pass

    backlog = new_program(j)
    for op_id in op_ids:
        backlog.append(op_id)
    while j.recover("program", intents=backlog.intents, concurrency=concurrency).stopped:
        pass

    assert backlog.sent == single.sent
    assert sum(map(len, backlog.sent.values())) > 20


@pytest.mark.parametrize("concurrency", [1, 4])
def test_async_generator_awaits_an_earlier_result(path: Path, concurrency: int) -> None:
    register = Stub("registered")

    async def main() -> None:
        async def intents(event: Committed) -> AsyncIterator[Intent]:
            yield Intent("create", Stub("10.0.0.7"), idempotent=False)
            machine = await j.get_effect("create")
            assert machine is not None
            yield Intent("register", partial(register, machine.proof), idempotent=False)

        async with journal.open_async(path, create=True) as j:
            await j.append("ann", {}, op_id="order")
            await j.recover("machines", intents=intents, concurrency=concurrency)

    asyncio.run(main())

    assert register.calls == [("10.0.0.7",)]


@pytest.mark.lmdb
@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("ending", ["failure", "refusal", "invalid intent", "cancellation"])
def test_async_generator_is_closed_by_the_task_that_has_run_it(path: Path, concurrency: int, ending: str) -> None:
    tasks = []

    async def main() -> None:
        closed = asyncio.Event()

        async def create() -> None:
            if ending != "cancellation":
                raise RefusedError if ending == "refusal" else Boom
            recovery.cancel()
            await asyncio.wait([recovery])

        async def intents(_: Committed) -> AsyncIterator[Any]:
            tasks.append(asyncio.current_task())
            try:
                yield "create" if ending == "invalid intent" else Intent("create", create, permanent=RefusedError)
                yield Intent("register", Stub())
            finally:
                await asyncio.sleep(0)  # For example, it returns a connection to its pool.
                tasks.append(asyncio.current_task())
                closed.set()

        async with journal.open_async(path, create=True) as j:
            await j.append("ann", {}, op_id="order")
            recovery = asyncio.create_task(j.recover(0, intents=intents, concurrency=concurrency))
            with contextlib.suppress(TypeError, asyncio.CancelledError):
                await recovery
            await asyncio.wait_for(closed.wait(), 60)
            assert await j.get_effect("register") is None

    asyncio.run(main())

    assert tasks[0] is tasks[1]


@pytest.mark.lmdb
def test_error_in_closing_an_async_generator_names_its_event(path: Path) -> None:
    async def intents(_: Committed) -> AsyncIterator[Intent]:
        try:
            yield Intent("create", Stub(RefusedError()), permanent=RefusedError)
        finally:
            raise Boom

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.append("ann", {}, op_id="order")
            await j.recover(0, intents=intents)

    with pytest.raises(Boom, match="event 'order' in stream 'ann'"):
        asyncio.run(main())


@pytest.mark.lmdb
def test_async_generator_needs_an_async_journal(path: Path) -> None:
    async def generate(_: Committed) -> AsyncIterator[Intent]:
        yield Intent("create", Stub())

    intents: Any = generate
    with journal.open(path, create=True) as j:
        with pytest.raises(TypeError, match="open_async"):
            j.recover("machines", intents=intents)
        assert j.admin.consumers() == []
        j.append("ann", {}, op_id="order")
        with pytest.raises(TypeError, match="not async_generator"):
            j.recover(0, intents=lambda event: intents(event))  # noqa: PLW0108 - it hides the kind of function
