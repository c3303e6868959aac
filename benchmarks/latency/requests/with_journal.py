"""The request as a command, a consumer and a read model. It also runs with the baseline's library."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import journal
from benchmarks.latency.requests import load
from journal import Committed, Intent, Reducer, Refused, Transaction
from journal.contrib import sql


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
    """Provide the command in a process without a consumer."""
    with journal.open(_journal_location(location), events=Booked, state=_COUNT) as opened:
        yield lambda number: opened.execute(_book, number, key=str(number))


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Run a consumer and a read model, and provide the command."""
    with ExitStack() as stack:
        borrow: Callable[[], Any]
        if location.startswith("postgresql:"):
            from psycopg_pool import ConnectionPool

            borrow = stack.enter_context(ConnectionPool(location, min_size=1, open=False)).connection
            insert = "INSERT INTO guests VALUES (%s)"
        else:
            borrow = partial(nullcontext, stack.enter_context(closing(load.connect(location))))
            insert = "INSERT INTO guests VALUES (?)"

        uncommitted: list[int] = []

        @contextmanager
        def connect() -> Iterator[Any]:
            with borrow() as db:
                yield db
            while uncommitted:
                observer.note_row(uncommitted.pop())

        def confirmations(event: Committed[Booked]) -> list[Intent]:
            mail = partial(observer.mail, event.data.number)
            return [Intent(event.effect_key("mail"), run=mail, idempotent=False)]

        def add_guest(db: Any, event: Committed[Booked]) -> None:
            number = event.data.number
            db.execute(insert, (number,))
            uncommitted.append(number)

        guests = sql.ReadModel("guests", connect, add_guest, reset=["DELETE FROM guests"])
        with (
            journal.open(_journal_location(location), events=Booked, state=_COUNT, create=True) as opened,
            opened.consumer("confirmations", intents=confirmations, concurrency=load.THREADS),
            guests.running(opened),
        ):
            yield lambda number: opened.execute(_book, number, key=str(number))
