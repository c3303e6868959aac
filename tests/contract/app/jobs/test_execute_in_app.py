"""`execute` on the journal of an app."""

from typing import Any

import pytest

from journal import Transaction
from journal.errors import EffectPrunedError
from tests.support.service import COMPLETED, Site, status

HANDLERS: list[Any] = []


def place(tx: Transaction, count: int) -> None:
    for number in range(count):
        tx.append("orders", number)


def submit(tx: Transaction) -> None:
    tx.append(HANDLERS.pop(), 1)


def test_execute_with_a_key_in_a_handler_parks_the_job(site: Site) -> None:
    app = site.app

    @app.handler
    def work() -> None:
        app.journal.execute(place, 1, key="r1")

    @app.handler
    async def work_async() -> None:
        await app.journal_async.execute(place, 1, key="r1")

    jobs = [work.submit(id="1"), work_async.submit(id="1")]
    site.recover()

    assert [status(job) for job in jobs] == [("parked", "error")] * 2
    assert app.journal.sequence("orders") == 0


def test_execute_in_a_step_stores_events_but_not_during_check(site: Site) -> None:
    app = site.app

    @app.step
    async def order() -> None:
        await app.journal_async.execute(place, 2, key="r1")

    @app.handler
    async def work() -> None:
        await order()

    job = work.submit(id="1")
    assert list(app.check()) == []
    assert app.journal.sequence("orders") == 0
    site.recover()

    assert status(job) == COMPLETED
    assert [each.repeated for each in app.journal.execute(place, 2, key="r1")] == [True, True]


def test_command_cannot_submit_a_job(site: Site) -> None:
    @site.app.handler
    def work(number: int) -> None:
        pass

    HANDLERS.append(work)

    with pytest.raises(TypeError, match="not Handler"):
        site.app.journal.execute(submit, key="r1")


def test_retry_raises_if_retention_has_deleted_some_events(site: Site) -> None:
    app = site.deploy(retention=0)

    @app.handler(name="orders")
    def work(number: int) -> None:
        pass

    app.journal.execute(place, 3, key="r1")
    site.recover()
    site.recover(after=3600)

    with pytest.raises(EffectPrunedError):
        app.journal.execute(place, 3, key="r1")
    assert app.journal.sequence("orders") == 3
