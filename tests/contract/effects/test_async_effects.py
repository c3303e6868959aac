"""What an `async def` effect can learn about its attempt, and how its exceptions are judged."""

import asyncio
from pathlib import Path

import pytest

import journal
from journal import EffectFailedError, EffectUnresolvedError, current_attempt
from tests.support.tasks import run_async


class Declined(Exception):
    pass


def test_decline_in_a_task_group_is_permanent_only_if_it_is_unwrapped(path: Path) -> None:
    async def decline() -> None:
        raise Declined

    async def charge() -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(decline())

    async def charge_and_unwrap() -> None:
        try:
            await charge()
        except* Declined as declines:
            raise declines.exceptions[0] from None

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            with pytest.raises(EffectUnresolvedError):
                await j.effect("wrapped", run=charge, permanent=Declined)
            with pytest.raises(EffectFailedError, match="failed permanently"):
                await j.effect("unwrapped", run=charge_and_unwrap, permanent=Declined)

    run_async(main())


def test_remaining_time_falls_while_an_effect_awaits(path: Path) -> None:
    async def charge() -> None:
        first = current_attempt().remaining
        await asyncio.sleep(0.05)
        remaining.extend([first, current_attempt().remaining])

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.effect("charge", run=charge, run_timeout=3600)

    remaining: list[float | None] = []
    run_async(main())

    first, later = remaining
    assert first is not None
    assert later is not None
    assert 3000 < later < first <= 3600
