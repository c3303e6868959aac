"""The request as an aggregate of `eventsourcing`, with one projection for the effect and one for the row."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any
from uuid import NAMESPACE_URL, UUID, uuid5

from eventsourcing.application import Application
from eventsourcing.domain import Aggregate
from eventsourcing.persistence import Tracking
from eventsourcing.postgres import PostgresTrackingRecorder
from eventsourcing.projection import Projection, ProjectionRunner

from benchmarks.latency.requests import load
from benchmarks.support.peer import settings


class _Booking(Aggregate):
    def __init__(self, number: int) -> None:
        self.number = number

    @staticmethod
    def create_id(number: int) -> UUID:
        return uuid5(NAMESPACE_URL, f"seat-{number}")


class _Bookings(Application[UUID]):
    name = "bookings"

    def book(self, number: int) -> None:
        self.save(_Booking(number))


class _GuestView(PostgresTrackingRecorder):
    def add(self, number: int, tracking: Tracking) -> None:
        with self.datastore.transaction(commit=True) as cursor:
            self._insert_tracking(cursor, tracking)
            cursor.execute("INSERT INTO guests VALUES (%s)", (number,), prepare=True)


def _settings(location: str) -> dict[str, str]:
    return settings(f"{location}?schema=public")


@contextmanager
def caller(location: str) -> Iterator[Callable[[int], object]]:
    """Provide the command without the projections."""
    with closing(_Bookings(_settings(location) | {"POSTGRES_POOL_SIZE": str(load.THREADS)})) as app:
        yield app.book


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Run both projections, and provide the command."""

    class Mails(Projection[PostgresTrackingRecorder]):
        def process_event(self, event: Any, tracking: Tracking) -> None:
            observer.mail(event.number)
            self.view.insert_tracking(tracking)

    class Guests(Projection[_GuestView]):
        def process_event(self, event: Any, tracking: Tracking) -> None:
            self.view.add(event.number, tracking)
            observer.note_row(event.number)

    env = _settings(location)
    with ExitStack() as stack:
        book = stack.enter_context(caller(location))
        for projection, view in ((Mails, PostgresTrackingRecorder), (Guests, _GuestView)):
            runner = ProjectionRunner(
                application_class=_Bookings, projection_class=projection, view_class=view, env=env
            )
            stack.callback(runner.view.datastore.close)
            stack.enter_context(runner)
        yield book
