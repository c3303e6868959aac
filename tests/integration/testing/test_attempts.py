"""Effects and lookups that are called without a journal, in `fake_attempt`."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from journal import current_attempt
from journal.contrib import sql
from journal.testing import fake_attempt


def charge(order: str) -> str:
    return f"{order} {current_attempt().idempotency_key}"


def find_charge(order: str) -> str:
    return f"{order} {current_attempt().idempotency_key}"


async def time_left() -> float | None:
    return current_attempt().remaining


def test_body_and_lookup_share_a_key_that_differs_in_each_block() -> None:
    with fake_attempt() as attempt:
        assert charge("7") == find_charge("7") == f"7 {attempt.idempotency_key}"
    with fake_attempt() as other:
        assert other.idempotency_key != attempt.idempotency_key
    with pytest.raises(RuntimeError, match="only inside an effect"):
        current_attempt()


@pytest.mark.parametrize("seconds", [None, 0])
def test_async_body_sees_the_run_timeout(seconds: int | None) -> None:
    async def call() -> float | None:
        with fake_attempt(run_timeout=seconds):
            return await time_left()

    assert asyncio.run(call()) == seconds


def test_helper_works_in_a_fake_attempt() -> None:
    with closing(sqlite3.connect(":memory:")) as db, fake_attempt():
        sql.install(db)

        assert sql.once(db, lambda: 7) == 7


def test_lookup_gets_a_signal_that_the_test_can_cancel() -> None:
    async def wait() -> bool:
        return bool(await current_attempt().signal.wait(60))

    with fake_attempt(reconcile_timeout=60) as attempt:
        assert current_attempt().signal.wait(0) is False
        attempt.signal.cancel()
        assert asyncio.run(wait())


def test_signal_outside_a_lookup_raises() -> None:
    with fake_attempt(), pytest.raises(RuntimeError, match="only in a lookup"):
        current_attempt().signal.wait(0)
