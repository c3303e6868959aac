"""`App.journal_async`."""

import asyncio
from pathlib import Path

from journal import App


def test_kept_async_journal_shares_the_handle_and_opens_it_again(app: App) -> None:
    events = app.journal_async

    @app.handler
    async def fulfil(order: str) -> str:
        return order.upper()

    async def main() -> None:
        async with events:
            await events.append("fulfil", "book", op_id="1")
        assert "closed" in repr(events)
        assert [each.data async for each in events.read("fulfil")] == ["book"]
        await app.recover_async()

    asyncio.run(main())
    assert fulfil.job("1").result() == "BOOK"
    assert events.sync is app.journal
    assert events.journal_id == app.journal.journal_id


def test_getting_the_async_journal_opens_nothing(tmp_path: Path) -> None:
    app = App(tmp_path / "unused")
    assert repr(app.journal_async) == "<AsyncJournal (not opened yet)>"
    assert not (tmp_path / "unused").exists()
