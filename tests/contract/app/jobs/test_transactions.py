"""Submissions and deliveries in the application's transaction."""

import asyncio
import uuid
from typing import Any

import pytest

from journal.cli.postgres import mark_restored
from journal.errors import JobNotFoundError
from tests.support.postgres import connect
from tests.support.service import BY, COMPLETED, Site, add_handler, status
from tests.support.stubs import Boom, Stub


def test_delay_and_labels_go_through_the_outbox(cluster: Site) -> None:
    work = add_handler(cluster.app, "work", lambda _: None, labels=lambda name: {"customer": name})
    with connect(cluster.location) as connection:
        delayed = work.submit("ann", id="a", delay=60, connection=connection)
        others = work.submit_all([("b", "bob"), ("c", "ann")], connection=connection)
    cluster.recover()

    assert [status(job) for job in (delayed, *others)] == [("waiting", "delay"), COMPLETED, COMPLETED]
    assert [job.id for job in cluster.app.jobs(labels={"customer": "ann"})] == ["a", "c"]


def test_delivery_counts_only_if_its_transaction_commits(cluster: Site) -> None:
    app = cluster.app
    chat = add_handler(app, "chat", lambda _: [app.wait_for("message") for _ in range(2)])
    with connect(cluster.location) as connection:
        job = chat.submit(1, id="a", connection=connection)
        assert job.deliver("message", "first", id="1", connection=connection)
        with connection.transaction(force_rollback=True):
            job.deliver("message", "rolled back", id="2", connection=connection)
        job.deliver("message", "repeat", id="1", connection=connection)
        chat.job("unknown").deliver("message", connection=connection)
    cluster.recover()
    assert status(job) == ("waiting", "message")
    assert [str(entry.reason).partition(":")[0] for entry in app.journal.outbox()] == [JobNotFoundError.__name__]

    async def deliver() -> None:
        import psycopg

        async with await psycopg.AsyncConnection.connect(cluster.location.partition("?")[0]) as connection:
            assert await job.deliver_async("message", "second", id="3", connection=connection)

    asyncio.run(deliver())
    cluster.recover()
    assert job.result(0) == ["first", "second"]


def test_job_enqueues_again_after_a_rollback_and_gets_no_child(cluster: Site) -> None:
    app = cluster.app
    other = add_handler(app, "other", lambda _: app.wait_for("go"))
    before_commit = Stub(Boom(), None)

    @app.handler
    def work(_: int) -> None:
        with connect(cluster.location) as connection:
            other.submit(1, id="o", connection=connection).deliver("go", "went", connection=connection)
            before_commit()

    work.submit(1, id="a")
    cluster.run()
    assert (other.job("o").result(0), other.job("o").info().parent) == ("went", None)


def test_enqueueing_for_a_retired_handler_is_refused(cluster: Site) -> None:
    work: Any = add_handler(cluster.app, "work", lambda _: None)
    cluster.admin.retire("work", **BY)
    with connect(cluster.location) as connection, pytest.raises(ValueError, match="is retired"):
        work.submit(1, id="a", connection=connection)


@pytest.mark.parametrize("delay", [0, 60], ids=["at the submission", "in the outbox"])
def test_entry_whose_delay_has_elapsed_waits_for_the_confirmation_of_a_restore(cluster: Site, delay: int) -> None:
    mark_restored(cluster.location)
    renew = add_handler(cluster.app, "renew", lambda _: "renewed")
    with connect(cluster.location) as connection:
        job = renew.submit(1, id="a", delay=delay, connection=connection)
        cluster.clock.advance(120)
    cluster.recover()
    assert status(job) == ("waiting", "restored")

    cluster.app.journal.confirm_restored(without_logs=True)
    cluster.recover()
    assert job.result(0) == "renewed"


def test_entry_from_before_the_confirmation_of_a_restore_looks_up_its_effect(cluster: Site) -> None:
    mark_restored(cluster.location)
    charge = cluster.effect("charge")
    charge.reconcile(lambda: "found")
    pay = add_handler(cluster.app, "pay", lambda _: charge())
    with connect(cluster.location) as connection:
        old = pay.submit(1, id="old", connection=connection)
        cluster.app.journal.confirm_restored(without_logs=True, look_up_for=0)
        cluster.clock.advance(1)
        new = pay.submit(2, id="new", connection=connection)
    cluster.recover()
    assert (old.result(0), new.result(0), cluster.done) == ("found", None, ["charge"])


@pytest.mark.parametrize("is_random,reason", [(False, None), (True, "diverged")])
def test_replay_enqueues_no_second_value(cluster: Site, is_random: bool, reason: str | None) -> None:
    app = cluster.app
    chat = add_handler(app, "chat", lambda _: [app.wait_for("message") for _ in range(2)]).submit(1, id="a")

    @app.handler
    def work(_: int) -> None:
        with connect(cluster.location) as connection:
            chat.deliver("message", id=uuid.uuid4() if is_random else "1", connection=connection)
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    cluster.run()
    assert (job.info().reason, status(chat)) == (reason, ("waiting", "message"))


@pytest.mark.parametrize("source", ["transaction", "effect", "async effect", "transaction in an effect"])
def test_job_that_an_old_job_submits_after_a_restore_looks_up_its_effect(cluster: Site, source: str) -> None:
    app = cluster.app
    charge = cluster.effect("charge")
    charge.reconcile(lambda: "found")
    pay = add_handler(app, "pay", lambda _: charge())

    def submit(order: str) -> None:
        with connect(cluster.location) as connection:
            pay.submit(1, id=order, connection=connection if "transaction" in source else None)

    @app.effect
    async def submit_async(order: str) -> None:
        await pay.submit_async(1, id=order)

    @app.handler
    async def fulfil(order: str) -> None:
        if source == "async effect":
            await submit_async(order)
        else:
            await asyncio.to_thread(submit if source == "transaction" else in_effect, order)

    in_effect = app.effect(idempotent="forever")(submit)
    fulfil.submit("old", id="old")
    mark_restored(cluster.location)
    app.journal.confirm_restored(without_logs=True, look_up_for=0)
    cluster.clock.advance(1)
    fulfil.submit("new", id="new")
    cluster.run()
    assert (pay.job("old").result(0), pay.job("new").result(0), cluster.done) == ("found", None, ["charge"])


@pytest.mark.parametrize("method", ["submit", "deliver"])
def test_replay_that_would_enqueue_another_value_is_parked(cluster: Site, method: str) -> None:
    app = cluster.app
    other = add_handler(app, "other", lambda _: None)
    values = Stub("first", "second")

    @app.handler
    def work(_: int) -> None:
        with connect(cluster.location) as connection:
            if method == "submit":
                other.submit(values(), id="o", connection=connection)
            else:
                other.job("o").deliver("message", values(), connection=connection)
            raise Boom

    job = work.submit(1, id="w")
    cluster.run()
    assert (status(job), values.count) == (("parked", "diverged"), 2)


def test_recovery_moves_every_page_of_the_outbox(cluster: Site) -> None:

    @cluster.app.handler
    def work(order: int) -> None:
        pass

    cluster.admin.pause("handler", "work", **BY)
    ids = [str(order) for order in range(300)]
    with connect(cluster.location) as connection:
        work.submit_all([(job_id, 1) for job_id in ids], connection=connection)
    cluster.recover()

    assert [job.id for job in cluster.app.jobs()] == ids
