"""Handlers, consumers and reports on a journal with imported events."""

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Committed, Intent
from journal.admin import Admin
from journal.errors import InvalidOperationError
from journal.testing import ManualClock
from tests.support.threads import TIMEOUT_SECONDS


def rows(count: int, size: int = 1) -> list[dict[str, Any]]:
    metadata = {"k": "x" * min(size, 16_376)}  # at most 16 KiB of JSON
    fields = {"stream": "signups", "at": "2019-05-15T15:20:40Z", "data": "x" * size, "metadata": metadata}
    return [fields | {"op_id": str(number)} for number in range(count)]


@pytest.mark.parametrize("is_added_later", [False, True])
@pytest.mark.parametrize("count, size", [(1, 1), (1, 100_000), pytest.param(2_100, 1, marks=pytest.mark.slow)])
def test_reaction_gets_no_job(path: Path, count: int, size: int, is_added_later: bool) -> None:
    if is_added_later:
        with journal.open(path) as j:
            j.import_events(rows(count, size))
    with closing(App(path, events=str)) as app:
        seen = []

        @app.reaction(str, name="welcome", start="beginning")
        def welcome(event: Committed[str]) -> None:
            seen.append(event.data)

        app.journal.import_events(rows(count, size))
        app.journal.append("signups", "Ann", op_id="new")
        app.recover()

        assert seen == ["Ann"]
        assert len(list(app.jobs())) == 1


def test_private_stream_is_refused(app: App) -> None:
    @app.handler
    def signups(name: str) -> None:
        pass

    with pytest.raises(InvalidOperationError, match="private") as caught:
        app.journal.import_events(rows(1))

    caught.match("row 1")
    assert list(app.journal.read("signups")) == []


@pytest.mark.parametrize("size", [1, 100_000])
def test_lag_counts_from_the_import(path: Path, size: int) -> None:
    clock = ManualClock()
    with journal.open(path, clock=clock) as j:
        j.save_cursor("mail", 0)
        j.import_events(rows(1, size))
        clock.advance(5)

        (cursor,) = Admin(j).status().cursors

    assert (cursor.lag_seconds, cursor.is_stuck) == (5, False)


def test_consumer_passes_what_a_read_model_gets(app: App) -> None:
    consumed: list[str] = []
    projected: list[Committed] = []

    async def intents(event: Committed) -> list[Intent]:
        consumed.append(event.op_id)
        return []

    async def main() -> None:
        j = app.journal_async
        await j.import_events(rows(1))
        await j.append("signups", "Ann", op_id="new")
        await j.import_events(rows(2))
        async with asyncio.TaskGroup() as group:
            tasks = {
                "mail": group.create_task(j.consume("mail", intents=intents, start="beginning")),
                "list": group.create_task(j.project("list", apply=projected.extend, checkpoint=projected.__len__)),
            }
            for name, task in tasks.items():
                await j.wait_for_cursor(name, 3, timeout=TIMEOUT_SECONDS)
                task.cancel()

    asyncio.run(main())

    assert consumed == ["new"]
    assert [each.op_id for each in projected] == ["0", "new", "1"]


@pytest.mark.lmdb
def test_restored_journal_has_no_effect_to_look_up(app: App, tmp_path: Path) -> None:
    app.journal.import_events(rows(1))
    app.journal.backup(tmp_path / "backup")

    with journal.open(tmp_path / "backup") as j:
        assert j.import_events(rows(2)) == 1
        status = Admin(j).status()
        assert (status.restore_unconfirmed, status.pending) == (True, 0)
        assert j.recover(intents=lambda _: pytest.fail("intents was called")) == int(j.head())
