"""`j.admin` and `j.store` block, so those of an `AsyncJournal` only work outside the event loop's thread."""

import asyncio
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import AsyncJournal, Committed, Intent, Uncertain
from journal.admin import Admin

BY: dict[str, Any] = {"actor": "ann", "reason": "ticket 7"}


def test_calls_on_the_event_loop_raise_and_change_nothing(path: Path, tmp_path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.append("orders", {}, op_id="1")
            calls: list[Callable[[], object]] = [
                j.admin.status,
                j.admin.outbox,
                j.admin.restored,
                j.admin.fire_timers,
                lambda: j.admin.describe_effect("charge"),
                lambda: j.admin.resolve("charge", Uncertain(), expected_position=1, **BY),
                lambda: j.admin.erase_stream("orders", **BY),
                j.store.stats,
                j.store.verify,
                j.store.log,
                j.store.vacuum,
                j.store.floor,
                lambda: j.store.reset("orders"),
                lambda: j.store.backup(tmp_path / "backup"),
                lambda: j.store.prune_effects(older_than=timedelta(0)),
            ]

            for call in calls:
                with pytest.raises(RuntimeError, match=r"asyncio\.to_thread"):
                    call()

            assert await j.head() == 1
            assert not (tmp_path / "backup").exists()

    asyncio.run(main())


@pytest.mark.parametrize("method", ["log", "verify"])
def test_iterator_from_another_thread_raises_on_the_event_loop(path: Path, method: str) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            items = await asyncio.to_thread(getattr(j.store, method))

            with pytest.raises(RuntimeError, match=r"asyncio\.to_thread"):
                list(items)

    asyncio.run(main())


def test_calls_work_through_to_thread(path: Path) -> None:
    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            event = await j.append("orders", {}, op_id="1")

            assert not (await asyncio.to_thread(j.admin.status)).needs_operator
            assert await asyncio.to_thread(j.store.compact, "orders", event.position) == event.position
            assert await asyncio.to_thread(lambda: list(j.store.verify(deep=True))) == []

    asyncio.run(main())


@pytest.mark.parametrize("is_coroutine", [False, True])
def test_calls_work_in_an_effect_of_an_async_consumer(path: Path, tmp_path: Path, is_coroutine: bool) -> None:
    def clean_up(j: AsyncJournal) -> list[int]:
        j.store.backup(tmp_path / "backup")
        erased = j.admin.erase_stream("contact-7", **BY)
        return [erased, j.store.reset("contact-7"), len(list(j.store.verify()))]

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:

            def run_plain() -> list[int]:
                return clean_up(j)

            async def run_coroutine() -> list[int]:
                return await asyncio.to_thread(clean_up, j)

            def upkeep(event: Committed) -> Iterator[Intent]:
                yield Intent("clean up", run=run_coroutine if is_coroutine else run_plain, idempotent="forever")

            await j.append("contact-7", {"name": "Bob"}, op_id="1")
            night = await j.append("nights", {}, op_id="monday")
            async with j.consumer("upkeep", intents=upkeep, stream="nights", start="beginning"):
                await j.wait_for_cursor("upkeep", night.position)

            assert await j.result("clean up") == [1, 2, 0]

    asyncio.run(main())


def test_blocking_journal_works_on_an_event_loop_as_in_a_notebook(path: Path) -> None:
    async def main() -> None:
        with journal.open(path, create=True) as j:
            assert not j.admin.status().needs_operator
            assert list(j.store.verify()) == []

    asyncio.run(main())


def test_creating_an_admin_points_to_the_attribute() -> None:
    create: Any = Admin
    with journal.open(":memory:") as j, pytest.raises(TypeError, match=r"j\.admin"):
        create(j)
