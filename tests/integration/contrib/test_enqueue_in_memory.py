"""What is particular to `enqueue` in memory. `postgres/test_saga_transactions.py` has its commits and savepoints."""

import asyncio

import pytest
from sqlalchemy import NullPool, create_engine, orm

import journal
from journal import Saga, Wait
from journal.errors import IdentityConflictError


@pytest.fixture
def session():
    with orm.Session(create_engine("sqlite://", poolclass=NullPool)) as opened:
        yield opened


@pytest.fixture
def j():
    with journal.open(":memory:") as opened:
        yield opened


def test_long_lived_session_gains_no_listeners(j, session) -> None:
    counts = set()
    for number in range(3):
        j.enqueue(session, "orders", number, op_id=str(number))
        session.commit()
        counts.add(len(session.dispatch.after_commit) + len(session.dispatch.after_transaction_end))

    assert len(counts) == 1
    assert [event.data for event in j.read()] == [0, 1, 2]


def test_event_is_stored_as_it_was_enqueued(j, session) -> None:
    skus = ["tea"]
    j.enqueue(session, "orders", skus, op_id="1", actor="ann", metadata={"request": "a"})
    skus.append("pot")
    session.commit()

    assert [(event.data, event.actor, event.metadata) for event in j.read()] == [(["tea"], "ann", {"request": "a"})]


def test_refused_event_raises_from_the_commit_and_leaves_the_session_usable(j, session) -> None:
    j.append("orders", 1, op_id="1")
    with pytest.raises(IdentityConflictError), session.begin():
        j.enqueue(session, "orders", 2, op_id="1")
    with session.begin():
        j.enqueue(session, "orders", 3, op_id="3")

    assert [event.data for event in j.read()] == [1, 3]


def test_overlapping_starts_with_an_equal_input_store_one_unmarked_event(session) -> None:
    orders = Saga("order", dict, [Wait("review", timeout=None)])
    with journal.open(":memory:", state=orders.reducer) as j:
        orders.start(j, "7", {}, actor="ann", connection=session)
        orders.start(j, "7", {}, actor="bob", connection=session)
        session.commit()

        assert [(event.actor, event.metadata) for event in j.read()] == [("ann", {})]


def test_connection_without_a_commit_hook_is_refused(j, session) -> None:
    async def enqueue() -> None:
        async with journal.open_async(":memory:") as a:
            await a.enqueue(session, "orders", 1, op_id="1")

    with pytest.raises(TypeError, match=r"this Connection commits\. Pass a Django connection or a blocking"):
        j.enqueue(session.connection(), "orders", 1, op_id="1")
    with pytest.raises(TypeError, match="Pass a SQLAlchemy AsyncSession"):
        asyncio.run(enqueue())
