"""Corrupt events, reads that queue up in an outage, and withdrawals that come too late."""

import asyncio
import time

import pytest

import journal
from journal import Intent, Uncertain
from journal._engine.effects import endings
from journal.errors import CorruptRecordError, JournalUnavailableError
from tests.support.postgres import sql
from tests.support.races import Races
from tests.support.stubs import unused
from tests.support.tasks import run_async
from tests.support.threads import BlockingStub, wait_until

pytestmark = pytest.mark.postgres


def test_corrupt_event_ends_its_page_and_fails_the_next(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        first = j.append("orders", "intact", op_id="1")
        j.append("orders", "right", op_id="2")
        j.append("orders", "intact", op_id="3")
        sql(
            postgres_url,
            "UPDATE log SET body = overlay(body PLACING 'wrong' FROM position('right' IN body)) WHERE sequence = 2",
        )

        page = j._store.read_operations("orders", 0, 10)
        assert (len(page.operations), page.through) == (1, first.position)
        with pytest.raises(CorruptRecordError, match="checksum"):
            j._store.read_operations("orders", page.through, 10)


def test_read_that_was_queued_during_an_outage_is_not_sent(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.runtime.handle._READ_THREADS_MAX", 1)

    async def main() -> None:
        async with journal.open_async(postgres_url, create=True) as a:
            monkeypatch.setattr(a._handle, "wait_timeout", 0)
            outage = BlockingStub(JournalUnavailableError("journal", "no answer"))
            first = asyncio.create_task(a._handle.read_async(outage, is_long=False))
            queued = asyncio.create_task(a.head())
            await asyncio.sleep(0)
            queued_at = time.monotonic()
            wait_until(lambda: time.monotonic() > queued_at)
            outage.open()

            with pytest.raises(JournalUnavailableError, match="no answer"):
                await first
            with pytest.raises(JournalUnavailableError, match="earlier reads"):
                await queued
            assert await a.head() == 0

    run_async(main())


@pytest.mark.slow
def test_withdrawal_is_recorded_late_if_another_host_has_settled_the_intent(postgres_url: str, races: Races) -> None:
    def give_up() -> None:
        sql(postgres_url, "UPDATE header SET silent_after = '0'")
        intent = other.store.history("b")[-1]
        other.admin.resolve(
            "b", Uncertain(), expected_position=intent.position, actor="ann", reason="its host is silent"
        )

    async def main() -> None:
        async def run() -> None:
            asyncio.get_running_loop().call_soon(recovery.cancel)

        async with journal.open_async(postgres_url) as a:
            await a.append("orders", 1, op_id="1")
            recovery = asyncio.create_task(a.recover(0, intents=lambda _: [Intent("a", run), Intent("b", unused())]))
            await asyncio.wait([recovery])

    with journal.open(postgres_url, create=True) as other:
        races.before(endings, "end_intent", give_up)
        run_async(main())

        assert [event.phase for event in other.store.history("b")] == ["intent", "uncertain", "late"]
