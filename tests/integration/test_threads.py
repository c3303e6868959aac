"""The number of threads that many concurrent calls use."""

import asyncio
import contextlib
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import AsyncJournal, EffectUnresolvedError
from journal.errors import JournalUnavailableError
from tests.support.threads import TIMEOUT_SECONDS, wait_for

CALLS = 1_000
CALLBACK_THREADS = 256
OTHER_THREADS = 24


@pytest.fixture
def threads() -> Iterator[set[threading.Thread]]:
    """Collect the threads that the test starts."""
    started = set()

    def note(*_: object) -> None:
        started.add(threading.current_thread())
        sys.setprofile(None)

    threading.setprofile(note)
    yield started
    threading.setprofile(None)


async def list_effects(j: AsyncJournal) -> list[Any]:
    return [effect async for effect in j.effects()]


@pytest.mark.postgres
@pytest.mark.parametrize("read", [lambda j: j.get_effect("mail"), lambda j: j.sequence("orders"), list_effects])
def test_gathered_reads_share_a_few_threads(
    read: Callable[[AsyncJournal], Awaitable[Any]], postgres_url: str, threads: set[threading.Thread]
) -> None:
    async def main() -> None:
        async with journal.open_async(postgres_url, create=True) as j:
            await asyncio.gather(*[read(j) for _ in range(CALLS)])

    asyncio.run(main())

    assert len(threads) <= OTHER_THREADS


@pytest.mark.postgres
def test_reads_that_wait_for_a_thread_give_up_together_in_an_outage(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts, are_queued = [], threading.Event()

    def fail(*arguments: Any) -> None:
        attempts.append(arguments)
        wait_for(are_queued)
        raise JournalUnavailableError("journal", "no reply")

    async def main() -> list[Any]:
        async with journal.open_async(postgres_url, create=True, wait_timeout=0) as j:
            monkeypatch.setattr(j._store, "fetch", fail)
            reads = asyncio.gather(*[j.get_effect("mail") for _ in range(100)], return_exceptions=True)
            await asyncio.sleep(0)
            are_queued.set()
            return await reads

    assert {type(error) for error in asyncio.run(main())} == {JournalUnavailableError}
    assert len(attempts) <= 8  # one for each thread


def test_gathered_appends_and_listings_share_a_few_threads(tmp_path: Path, threads: set[threading.Thread]) -> None:
    async def main() -> None:
        async with journal.open_async(tmp_path / "journal", create=True) as j:
            await asyncio.gather(*[j.append("names", "Ann", op_id=str(number)) for number in range(CALLS)])
            await asyncio.gather(*[list_effects(j) for _ in range(CALLS)])

    asyncio.run(main())

    assert len(threads) <= OTHER_THREADS


def test_plain_effects_wait_for_a_thread_before_their_intent_and_can_nest(tmp_path: Path) -> None:
    running, may_continue = [], threading.Event()

    async def main() -> list[str]:
        loop = asyncio.get_running_loop()

        def send() -> str:
            running.append(threading.current_thread())
            wait_for(may_continue)
            inner = j.step(("inner", journal.current_attempt().idempotency_key), lambda: "sent")
            return asyncio.run_coroutine_threadsafe(inner, loop).result(TIMEOUT_SECONDS)

        async with journal.open_async(tmp_path / "journal", create=True) as j:
            calls = asyncio.gather(*[j.run_effect(("mail", number), send) for number in range(300)])
            while len(running) < CALLBACK_THREADS:  # noqa: ASYNC110 - set by threads
                await asyncio.sleep(0.01)
            intents = len(await list_effects(j))
            may_continue.set()
            results = await calls
            assert intents == CALLBACK_THREADS
            return results

    assert asyncio.run(main()) == ["sent"] * 300


def test_lookups_that_hang_do_not_pile_up(threads: set[threading.Thread]) -> None:
    may_return = threading.Event()

    def time_out() -> None:
        raise TimeoutError

    with journal.open(":memory:") as j:
        for number in range(300):
            with pytest.raises(EffectUnresolvedError):
                j.effect(("mail", number), run=time_out, reconcile=lambda: wait_for(may_return))
            with contextlib.suppress(EffectUnresolvedError):
                j.effect(
                    ("mail", number), run=time_out, reconcile=lambda: wait_for(may_return), reconcile_timeout=0.001
                )
        may_return.set()

    assert len(threads) <= CALLBACK_THREADS
