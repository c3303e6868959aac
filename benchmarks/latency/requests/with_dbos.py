"""The request as a DBOS workflow of one transaction and one step. It runs in the caller, without a queue."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from dbos import DBOS, SetWorkflowID, SQLAlchemyDatasource
from sqlalchemy import text

from benchmarks.latency.requests import load

_INSERT = text("INSERT INTO guests VALUES (:number)")


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Launch DBOS, and provide the command."""
    DBOS(config={"name": "benchmark", "system_database_url": location, "log_level": "ERROR"})
    database = SQLAlchemyDatasource.create(location, engine_kwargs={"pool_size": load.THREADS})

    @database.transaction
    def store(number: int) -> None:
        database.sql_session().execute(_INSERT, {"number": number})

    @DBOS.step()
    def mail(number: int) -> None:
        observer.mail(number)

    @DBOS.workflow(name="booking")
    def booking(number: int) -> None:
        store(number)
        observer.note_row(number)
        mail(number)

    def book(number: int) -> None:
        with SetWorkflowID(f"seat-{number}"):
            booking(number)

    DBOS.launch()
    try:
        yield book
    finally:
        DBOS.destroy(destroy_registry=True)
        database.engine.dispose()
