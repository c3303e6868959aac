"""Starts an order in a transaction on PostgreSQL, after two starts that are rolled back and must leave no trace."""

from dataclasses import replace

import psycopg

from journal import AsyncJournal, Journal, Saga
from tests.faults.chaos.sagas.orders import Order, SagaSite


def start(saga: Saga[Order], site: SagaSite, j: Journal, order_id: str, order: Order) -> None:
    with psycopg.connect(_server_of(site)) as connection:
        with connection.transaction(force_rollback=True):
            saga.start(j, f"{order_id} rolled back", _unwanted(order), connection=connection)
        with connection.transaction():
            with connection.transaction(force_rollback=True):
                saga.start(j, f"{order_id} in a savepoint", _unwanted(order), connection=connection)
            saga.start(j, order_id, order, connection=connection)
    site.counters.add("starts in a transaction")


async def start_async(saga: Saga[Order], site: SagaSite, j: AsyncJournal, order_id: str, order: Order) -> None:
    async with await psycopg.AsyncConnection.connect(_server_of(site)) as connection:
        async with connection.transaction(force_rollback=True):
            await saga.start(j, f"{order_id} rolled back", _unwanted(order), connection=connection)
        async with connection.transaction():
            async with connection.transaction(force_rollback=True):
                await saga.start(j, f"{order_id} in a savepoint", _unwanted(order), connection=connection)
            await saga.start(j, order_id, order, connection=connection)
    site.counters.add("starts in a transaction")


def _unwanted(order: Order) -> Order:
    return replace(order, lines=("unwanted",))


def _server_of(site: SagaSite) -> str:
    return site.location.partition("?")[0]
