"""`App.check` with handlers that use the journal directly."""

import asyncio
import uuid
from collections.abc import Callable
from typing import Any

import pytest

from journal import Intent, Uncertain
from tests.support.journals import leave_open
from tests.support.postgres import connect
from tests.support.service import Site

WRITES: dict[str, Callable[[Any, Callable[[], None]], Any]] = {
    "append": lambda j, _: j.append("clicks", 2, op_id="new"),
    "append_all": lambda j, _: j.append_all("clicks", [("old", 1), ("new", 2)]),
    "import_events": lambda j, _: j.import_events([{"stream": "s", "op_id": "new", "at": 10**18, "data": 1}]),
    "append_across": lambda j, _: j.append_across([("clicks", "new", 2), ("views", "new", 2)]),
    "effect": lambda j, run: j.effect("mail", run=run),
    "run_effect": lambda j, run: j.run_effect("mail", run),
    "step": lambda j, run: j.step("price", run),
    "recover": lambda j, run: j.recover(intents=lambda _: [Intent("mail", run)], concurrency=2),
    "resolve": lambda j, _: j.resolve("lost", Uncertain(), expected_position=3, reason="unknown"),
    "save_cursor": lambda j, _: j.save_cursor("reader", 0),
    "compact": lambda j, _: j.compact("clicks", 1),
    "reset": lambda j, _: j.reset("clicks"),
    "vacuum": lambda j, _: j.vacuum(),
}


@pytest.mark.parametrize("is_open", [True, False])
@pytest.mark.parametrize("write", WRITES)
def test_check_ends_at_a_write(site: Site, write: str, is_open: bool) -> None:
    app, seen = site.app, []
    app.journal.append("clicks", 1, op_id="old")
    leave_open(app.journal, "lost")

    @app.handler
    def work() -> None:
        seen.append("before")
        WRITES[write](app.journal, lambda: seen.append("ran"))
        seen.append("after")

    @app.handler
    async def work_async() -> None:
        seen.append("before")
        await asyncio.gather(WRITES[write](app.journal_async, lambda: seen.append("ran")))
        seen.append("after")

    work.submit(id="1")
    work_async.submit(id="1")
    before = app.journal.head(), app.journal.cursors()
    if not is_open:
        app.close()

    assert list(app.check()) == []
    assert seen == ["before"] * 2
    assert (app.journal.head(), app.journal.cursors()) == before


@pytest.mark.parametrize("is_open", [True, False])
def test_check_continues_past_what_is_stored(site: Site, is_open: bool) -> None:
    app, mail, recipient = site.app, site.async_effect("mail"), "ann"
    app.journal.append("clicks", 0, op_id="old")
    app.journal.reset("clicks")

    @app.handler
    async def work() -> None:
        await app.journal_async.append("clicks", 1, op_id="1", expected=0)
        await asyncio.to_thread(app.journal.append_across, [("clicks", "2", 2), ("views", "2", 2)])
        await app.journal_async.step("price", lambda: 5)
        await app.journal_async.effect("charge", run=lambda: 5)
        try:
            await mail(recipient)
            await app.sleep_async("pause", 60)
        finally:
            await app.journal_async.append("clicks", 3, op_id=uuid.uuid4())

    work.submit(id="1")
    app.recover()
    head = app.journal.head()
    if not is_open:
        app.close()

    assert list(app.check()) == []
    recipient = "bob"
    assert [finding.kind for finding in app.check()] == ["diverged"]
    assert app.journal.head() == head


@pytest.mark.slow
@pytest.mark.postgres
def test_check_enqueues_nothing(cluster: Site) -> None:
    app = cluster.app

    @app.handler
    def work() -> None:
        with connect(cluster.location) as connection:
            app.journal.enqueue(connection, "clicks", 1, op_id="1")

    work.submit(id="1")

    assert list(app.check()) == []
    assert app.journal.outbox() == []
