"""The same request in `eventsourcing`, but with an intent committed before the effect and an outcome after it."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any
from uuid import UUID

from eventsourcing.application import ProcessingEvent
from eventsourcing.projection import EventSourcedProjection, EventSourcedProjectionRunner

from benchmarks.latency.requests import load
from benchmarks.latency.requests.with_eventsourcing import Bookings, caller, environment, read_model
from benchmarks.support.peer_effects import intent_for, outcome_for


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Run both projections, and provide the command. Afterwards, check that each effect has both of its records."""

    class Mails(EventSourcedProjection[UUID]):
        name = "mails"

        def policy(self, event: Any, processing_event: ProcessingEvent[UUID]) -> None:
            self.save(intent_for(event))
            observer.mail(event.number)
            processing_event.collect_events(outcome_for(event, None))  # It commits with the tracking record.

    with caller(location) as book, read_model(location, observer):
        runner = EventSourcedProjectionRunner(
            application_class=Bookings, projection_class=Mails, env=environment(location)
        )
        with closing(runner.projection), runner:
            yield book

    with closing(load.connect(location)) as db:
        (records,) = db.execute("SELECT count(*) FROM mails_events").fetchone()
    if records != 2 * observer.requests:
        raise RuntimeError(f"eventsourcing stored {records} intents and outcomes for {observer.requests} requests")
