"""The request as an aggregate of `eventsourcing`, with one projection for the effect and one for the row.

A runner handles one event at a time, which limits the case `slow` to 50 requests per second.
`POSTGRES_ENABLE_DB_FUNCTIONS` is off because it would let readers miss events.
"""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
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


class Bookings(Application[UUID]):
    """The application that runs the commands."""

    name = "bookings"

    def book(self, number: int) -> None:
        """Store a new aggregate."""
        self.save(_Booking(number))


class _GuestView(PostgresTrackingRecorder):
    def add(self, number: int, tracking: Tracking) -> None:
        with self.datastore.transaction(commit=True) as cursor:
            self._insert_tracking(cursor, tracking)
            cursor.execute("INSERT INTO guests VALUES (%s)", (number,), prepare=True)


def environment(location: str) -> dict[str, str]:
    """Return the settings for the database at a URL."""
    return settings(f"{location}?schema=public")


@contextmanager
def caller(location: str) -> Iterator[Callable[[int], object]]:
    """Provide the command without the projections."""
    with closing(Bookings(environment(location) | {"POSTGRES_POOL_SIZE": str(load.THREADS)})) as app:
        yield app.book


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Run both projections, and provide the command."""

    class Mails(Projection[PostgresTrackingRecorder]):
        def process_event(self, event: Any, tracking: Tracking) -> None:
            observer.mail(event.number)
            self.view.insert_tracking(tracking)

    with (
        caller(location) as book,
        _running(location, Mails, PostgresTrackingRecorder),
        read_model(location, observer),
    ):
        yield book


@contextmanager
def read_model(location: str, observer: load.Observer) -> Iterator[None]:
    """Run the projection that adds the rows."""

    class Guests(Projection[_GuestView]):
        def process_event(self, event: Any, tracking: Tracking) -> None:
            self.view.add(event.number, tracking)
            observer.note_row(event.number)

    with _running(location, Guests, _GuestView):
        yield


@contextmanager
def _running(location: str, projection: type[Projection[Any]], view: type[PostgresTrackingRecorder]) -> Iterator[None]:
    runner = ProjectionRunner(
        application_class=Bookings, projection_class=projection, view_class=view, env=environment(location)
    )
    with closing(runner.view.datastore), runner:
        yield
