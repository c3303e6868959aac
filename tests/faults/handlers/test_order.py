"""Random async handlers whose results depend on the order in which their concurrent calls return."""

import asyncio
import contextlib
import random
import uuid
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from journal import App, EffectFailedError, Reducer, Refused, Transaction
from journal.testing import ManualClock
from tests.support.stubs import Boom, RecordingLogger
from tests.support.threads import BackgroundCall, start_together

JOBS: Final = 40
COUNTS: Final = Reducer(lambda: 0, lambda count, _: count + 1, int, prefix="count-")

Call = Callable[[str], Awaitable[object]]
"""Makes one call, given a name that no other call has. The calls of a `repeated` kind in one job share a name."""


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def app(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[App]:
    location = tmp_path / "journal" if request.param == "lmdb" else request.getfixturevalue("postgres_url")
    with contextlib.closing(App(location, state=COUNTS, clock=ManualClock(), logger=RecordingLogger())) as app:
        yield app


def store(tx: Transaction, name: str, streams: list[str]) -> None:
    for stream in streams:
        tx.append(stream, name)


def count(tx: Transaction, name: str) -> None:
    tx.append("count-all", tx.load("count-all"))


def refuse(tx: Transaction, name: str) -> None:
    raise Refused(name)


def declare_calls(app: App) -> dict[str, Call]:
    """Return each kind of call by its name."""
    slots = app.limit("slots", concurrency=1_000)
    rate = app.limit("rate", rate=(100_000, 1))

    async def succeed(name: str) -> None:
        pass

    async def fail(name: str) -> None:
        raise Boom

    child = app.handler(name="child")(succeed)
    inbox = child.submit("inbox", id="inbox", delay=60)
    finished = child.submit("finished", id="finished")
    app.recover()

    async def submit_old_and_new(name: str) -> None:
        BackgroundCall(lambda: child.submit(name, id=name, delay=60)).result()
        await child.submit_all_async([(name, name), (f"{name}-new", name)])

    async def cancel(name: str) -> None:
        job = await child.submit_async(name, id=name, delay=60)
        await job.cancel_async()

    calls: dict[str, Call] = {
        "publish": lambda name: app.publish_async("stage", name),
        "expiry": lambda name: app.wait_for_async(name, timeout=0, default=None),
        "sleep": lambda name: app.sleep_async(name, 0),
        "submit": lambda name: child.submit_async(name, id=name, delay=60),
        "submit_all": submit_old_and_new,
        "wait_all": lambda name: app.wait_all_async(name, [inbox], timeout=0),
        "deliver": lambda name: inbox.deliver_async(name, 1),
        "cancel": cancel,
        "command": lambda name: app.journal_async.execute(store, name, ["names"]),
        "empty_command": lambda name: app.journal_async.execute(store, name, []),
        "contended_command": lambda name: app.journal_async.execute(count, name),
        "refused_command": lambda name: app.journal_async.execute(refuse, name),
        "repeated_result": lambda name: finished.result_async(),
        "repeated_submit": lambda name: child.submit_async(name, id=name, delay=60),
    }
    variants: dict[str, dict[str, Any]] = {
        "plain": {},
        "keyed": {"once_per": lambda name: name},
        "slot": {"limit": slots},
        "rate": {"limit": rate},
        "repeated": {"once_per": lambda name: name},
        "repeated_slot": {"once_per": lambda name: name, "limit": slots},
    }
    decorators: dict[str, Any] = {"step": app.step, "effect": app.effect}
    for kind, decorator in decorators.items():
        for variant, options in variants.items():
            for function in (succeed, fail):
                name = f"{variant}_{kind}_{function.__name__}"
                calls[name] = decorator(name=name, permanent=Boom, **options)(function)
    return calls


def generate(seed: int, kinds: list[str]) -> list[list[str]]:
    """Return the kinds of calls that each task of a handler makes."""
    generator = random.Random(seed)
    if seed % 2:  # With few kinds, several tasks make the same call.
        repeated = [kind for kind in kinds if kind.startswith("repeated")]
        kinds = [repeated[seed // 2 % len(repeated)], generator.choice(kinds)]
    return [generator.choices(kinds, k=generator.randint(2, 4)) for _ in range(generator.randint(2, 5))]


def test_random_handlers_get_the_same_results_in_a_replay_while_threads_write(app: App) -> None:
    calls = declare_calls(app)
    executions: dict[int, list[list[tuple[str, str]]]] = defaultdict(list)

    @app.step
    async def new_id() -> str:
        return uuid.uuid4().hex

    @app.handler
    async def work(seed: int) -> None:
        results = []

        async def task(number: int, kinds: list[str]) -> None:
            for index, kind in enumerate(kinds):
                name = f"{kind}-{seed}-{number}-{index}"
                with contextlib.suppress(EffectFailedError, Refused):
                    await calls[kind](f"{kind}-{seed}" if kind.startswith("repeated") else name)
                results.append((name, await new_id()))

        first, *others = (task(*each) for each in enumerate(generate(seed, list(calls))))
        if seed % 3:
            await asyncio.gather(first, *others)
        else:  # The handler's own task takes part.
            branches = asyncio.gather(*others)
            await first
            await branches
        executions[seed].append(results)
        await app.wait_for_async("replay", timeout=60)

    def write() -> None:
        while any(job.info().status not in ("waiting", "parked") for job in reversed(jobs)):
            for _ in range(20):
                app.journal.append("clicks", 1, op_id=uuid.uuid4())

    jobs = work.submit_all((str(seed), seed) for seed in range(JOBS))
    with app.worker():
        threads = start_together(2, write)
        write()
        for thread in threads:
            thread.result()
    for job in jobs:
        job.deliver("replay", None)
    app.recover()

    assert [(job.info().status, job.info().error) for job in jobs] == [("completed", None)] * JOBS
    for first, *_, last in executions.values():
        assert last == first
