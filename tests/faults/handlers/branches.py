"""The ways in which a generated handler runs functions concurrently."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

Plain = Callable[[], object]
Async = Callable[[], Coroutine[Any, Any, object]]

WIDTH: Final = 2
"""How many functions a pool, a semaphore or a queue runs at once."""


def in_threads(*functions: Plain, width: int | None = None) -> None:
    with ThreadPoolExecutor(width or len(functions)) as pool:
        futures = [pool.submit(contextvars.copy_context().run, function) for function in functions]
    for future in futures:
        future.result()


def in_pool(*functions: Plain) -> None:
    in_threads(*functions, width=WIDTH)


async def in_thread(function: Plain) -> None:
    """Act like `asyncio.to_thread`, whose few threads the programs would have to share."""
    pool = ThreadPoolExecutor(1)
    future = pool.submit(contextvars.copy_context().run, function)
    pool.shutdown(wait=False)
    await asyncio.wrap_future(future)


async def gather(*functions: Async) -> None:
    await asyncio.gather(*(function() for function in functions))


async def in_task_group(*functions: Async) -> None:
    async with asyncio.TaskGroup() as group:
        for function in functions:
            group.create_task(function())


async def in_failing_group(*functions: Async) -> None:
    """Use another task. Before Python 3.13, a group that fails leaves its own task marked as cancelled."""
    await asyncio.create_task(in_task_group(*functions))


async def under_semaphore(*functions: Async) -> None:
    semaphore = asyncio.Semaphore(WIDTH)

    async def run(function: Async) -> None:
        async with semaphore:
            await function()

    await asyncio.gather(*map(run, functions))


async def through_queue(*functions: Async) -> None:
    queue: asyncio.Queue[Async] = asyncio.Queue()
    for function in functions:
        queue.put_nowait(function)

    async def work() -> None:
        while True:
            function = await queue.get()
            await function()
            queue.task_done()

    workers = [asyncio.create_task(work()) for _ in range(WIDTH)]
    try:
        await queue.join()
    finally:
        for worker in workers:
            worker.cancel()


async def is_in_time(function: Async, seconds: float) -> bool:
    """Return whether a function ends in time. If not, cancel it without waiting for its end."""
    task = asyncio.create_task(function())
    try:
        done, _ = await asyncio.wait([task], timeout=seconds)
    finally:
        task.cancel()
    if done:
        task.result()
    return bool(done)


async def is_faster(first: Async, second: Async) -> bool:
    """Return whether `first` ends before `second`, and cancel the slower one."""
    tasks = [asyncio.create_task(first()), asyncio.create_task(second())]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
    for task in done:
        task.result()
    return tasks[0] in done
