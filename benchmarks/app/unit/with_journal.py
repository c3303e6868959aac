"""The unit as a command, a reaction and a read model. It also runs with the baseline's library."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import journal
from benchmarks.app.unit import load
from journal import App, Committed, Reducer, Refused, Transaction


@dataclass
class Booked:
    """The only type of event."""

    number: int


_COUNT = Reducer(initial=int, apply=lambda count, _: count + 1, type=int)


def _book(tx: Transaction, number: int) -> None:
    stream = f"seat-{number}"
    if tx.load(stream):
        raise Refused(f"seat {number} is taken")
    tx.append(stream, Booked(number))


def _journal_location(location: str) -> str:
    return location if location.startswith("postgresql:") else str(Path(location, "journal"))


@contextmanager
def caller(location: str) -> Iterator[Callable[[int], object]]:
    """Provide the command in a process without a worker."""
    with journal.open(_journal_location(location), events=Booked, state=_COUNT) as opened:
        yield lambda number: opened.execute(_book, number, key=str(number))


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Run a worker, and provide the command."""
    with ExitStack() as stack:
        borrow: Callable[[], Any]
        if location.startswith("postgresql:"):
            from psycopg_pool import ConnectionPool

            borrow = stack.enter_context(ConnectionPool(location, min_size=1, open=False)).connection
            insert = "INSERT INTO guests VALUES (%s)"
        else:
            borrow = partial(nullcontext, stack.enter_context(closing(load.connect(location))))
            insert = "INSERT INTO guests VALUES (?)"

        app = App(_journal_location(location), concurrency=load.THREADS, events=Booked, state=_COUNT)
        stack.callback(app.close)
        uncommitted: list[int] = []

        @contextmanager
        def connect() -> Iterator[Any]:
            with borrow() as db:
                yield db
            while uncommitted:
                observer.note_row(uncommitted.pop())

        @app.effect
        def mail(number: int) -> None:
            observer.mail(number)

        @app.reaction(Booked)
        def confirm(event: Committed[Booked]) -> None:
            mail(event.data.number)

        @app.read_model(connect, reset=["DROP TABLE IF EXISTS guests", load.CREATE_TABLE])
        def guests(db: Any, event: Committed[Booked]) -> None:
            number = event.data.number
            db.execute(insert, (number,))
            uncommitted.append(number)

        with app.worker():
            yield lambda number: app.journal.execute(_book, number, key=str(number))
