"""The optional `eventsourcing` library, behind the interface that `throughput.events` measures."""

# ruff: noqa: D102 - `Store` documents the methods

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime
from functools import cache, cached_property
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from uuid import NAMESPACE_URL, UUID, uuid5

from eventsourcing import domain
from eventsourcing.application import AggregateNotFoundError, Application
from eventsourcing.persistence import Notification, Tracking
from eventsourcing.projection import ApplicationSubscription

from benchmarks.support.peer_effects import Effects, EffectsWithSharedCommits
from benchmarks.support.stores import PAGE_EVENTS, SNAPSHOT_EVERY, Store
from benchmarks.support.totals import Totals


class EventSourcing(Store):
    """An application on SQLite or PostgreSQL. Like the journal, it caches states and saves snapshots."""

    _handle_page: Callable[[list[tuple[int, Any]]], None]

    def __init__(self, location: str, *, functions: bool) -> None:
        tuning = {"AGGREGATE_CACHE_MAXSIZE": "1000", "POSTGRES_ENABLE_DB_FUNCTIONS": str(functions)}
        self._app = _Counters(settings(location) | tuning)
        self._location = location
        self._checkpoint = 0
        self._prompt: threading.Event | None = None

    def append(self, stream: str, events: Sequence[Any], expected: int) -> None:
        stream_id, now = _stream_id(stream), datetime.now(UTC)
        wrapped = [
            _Happened(originator_id=stream_id, originator_version=version, timestamp=now, data=event)
            for version, event in enumerate(events, expected + 1)
        ]
        self._app.save(*wrapped)
        if self._prompt:
            self._prompt.set()

    def append_across(self, streams: Sequence[str], event: Any, expected: int) -> None:
        now = datetime.now(UTC)
        wrapped = [
            _Happened(originator_id=_stream_id(stream), originator_version=expected + 1, timestamp=now, data=event)
            for stream in streams
        ]
        self._app.save(*wrapped)

    def load_and_append(self, stream: str, event: Any) -> int:
        try:
            counter: _Counter = self._app.repository.get(_stream_id(stream))
        except AggregateNotFoundError:
            counter = _Counter(stream, event)
        else:
            counter.add(event)
        self._app.save(counter)
        return counter.count - 1

    def read(self, stream: str) -> list[Any]:
        return [event.data for event in self._app.events.get(_stream_id(stream))]

    def read_all(self) -> list[Any]:
        return [event for _, event in self._read_after(0)]

    def _read_after(self, position: int) -> Iterator[tuple[int, Any]]:
        while page := self._app.notification_log.select(position + 1, PAGE_EVENTS):
            for notification in page:
                yield notification.id, self._app.mapper.to_domain_event(notification).data
            position = page[-1].id

    @cached_property
    def _tracking(self) -> Any:
        return self._app.factory.tracking_recorder()

    def send_new(self, send: Callable[[Any], object]) -> None:
        for position, event in self._read_after(self._tracking.max_tracking_id(self._app.name) or 0):
            send(event)
            self._tracking.insert_tracking(Tracking(self._app.name, position))

    @contextmanager
    def consuming(self, send: Callable[[Any], object]) -> Iterator[None]:
        self.send_new(send)
        yield

    @contextmanager
    def consuming_live(self, send: Callable[[Any], object]) -> Iterator[None]:
        # SQLite has no subscriptions, so each append prompts a thread, as in the library's MultiThreadedRunner.
        prompt = self._prompt = threading.Event()
        stopping = threading.Event()

        def consume() -> None:
            while not stopping.is_set():
                self.send_new(send)
                prompt.wait()
                prompt.clear()

        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(consume)
            try:
                yield
            finally:
                stopping.set()
                prompt.set()
                running.result()

    @contextmanager
    def projecting(self, apply: Callable[[Any], object]) -> Iterator[None]:
        for position, event in self._read_after(self._checkpoint):
            apply(event)
            self._checkpoint = position
        yield

    def follow(self) -> Iterator[Any]:
        with ApplicationSubscription(self._app) as subscription:
            for event, _ in subscription:
                yield event.data

    def read_page(self, after: int) -> list[tuple[int, Any]]:
        page = self._app.notification_log.select(after + 1, PAGE_EVENTS)
        return [(each.id, self._app.mapper.to_domain_event(each).data) for each in page]

    def create_streams(self, streams: Sequence[str], events: Sequence[Any]) -> None:
        counters = [_Counter(stream, events[0]) for stream in streams]
        for counter in counters:
            for event in events[1:]:
                counter.add(event)
        self._app.save(*counters)  # Only loading an aggregate caches it.

    def consume(self, send: Callable[[Any], object]) -> None:
        def send_page(page: list[tuple[int, Any]]) -> None:
            for position, event in page:
                send(event)
                self._tracking.insert_tracking(Tracking(self._app.name, position))

        self._handle_page = send_page
        self.serve()

    def use_read_model(self, report: Callable[[Any], object]) -> Totals:
        totals = Totals(self._location)

        def apply(page: list[tuple[int, Any]]) -> None:
            with self._tracking.datastore.transaction(commit=True) as cursor:
                tracking = Tracking(self._app.name, page[-1][0])
                self._tracking._insert_tracking(cursor, tracking)  # noqa: SLF001 - meant for the views that extend it
                for _, event in page:
                    totals.apply(cursor, event)
            for _, event in page:
                report(event)

        with self._tracking.datastore.transaction(commit=True) as cursor:
            for statement in totals.reset:
                cursor.execute(statement)
        self._handle_page = apply
        return totals

    def drain(self) -> None:
        position = self._tracking.max_tracking_id(self._app.name) or 0
        while page := self.read_page(position):
            self._handle_page(page)
            position = page[-1][0]

    def serve(self) -> None:
        start = self._tracking.max_tracking_id(self._app.name)
        with ApplicationSubscription(self._app, gt=start) as subscription:
            for event, tracking in subscription:
                self._handle_page([(tracking.notification_id, event.data)])

    def close(self) -> None:
        self._app.close()


class EventSourcingWithIntents(EventSourcing):
    """The same on SQLite, but it saves an intent before each effect and the outcome after it."""

    def __init__(self, directory: str, *, shares_commits: bool) -> None:
        super().__init__(directory, functions=False)
        follower_class = EffectsWithSharedCommits if shares_commits else Effects
        self._effects = follower_class(directory, self._app, send=lambda _: None)

    def send_new(self, send: Callable[[Any], object]) -> None:
        self._effects.send = send
        self._effects.pull_and_process(self._app.name)

    def close(self) -> None:
        self._effects.close()
        super().close()


@contextmanager
def followers_with_backlog(
    directory: Path,
    events: Sequence[dict[str, Any]],
    send: Callable[[Any], object],
    count: int,
    *,
    shares_commits: bool,
) -> Iterator[Callable[[], None]]:
    """Store a page of events in a stream for each order, and yield a function that sends them.

    The function reads the log once, and divides the streams evenly among followers with a thread and a file each.
    """

    def send_all() -> None:
        shares: list[list[Notification]] = [[] for _ in followers]
        for notification in app.notification_log.select(1, PAGE_EVENTS):
            shares[_order(notification) % count].append(notification)
        with ThreadPoolExecutor(count) as pool:
            list(pool.map(_send_share, followers, shares))

    follower_class = EffectsWithSharedCommits if shares_commits else Effects
    with (
        closing(_Counters(settings(str(directory)))) as app,
        _followers(follower_class, directory, app, send, count) as followers,
    ):
        app.save(*_in_order_streams(events, Counter()))
        yield send_all


@contextmanager
def live_followers(
    directory: Path, send: Callable[[Any], object], count: int
) -> Iterator[Callable[[dict[str, Any]], None]]:
    """Yield a function that stores an event of an order, and queues it for the follower of that stream.

    As in the library's NewMultiThreadedRunner, the followers get the events in memory, and do not read the log.
    """
    lock = threading.Lock()
    versions: Counter[UUID] = Counter()
    sends: list[Future[None]] = []

    def append(event: dict[str, Any]) -> None:
        with lock:  # A follower must get its events in the order of the log.
            (recording,) = app.save(*_in_order_streams([event], versions))
            number = _order(recording.notification) % count
            sends.append(threads[number].submit(_send_share, followers[number], [recording.notification]))

    with ExitStack() as stack:
        app = stack.enter_context(closing(_Counters(settings(str(directory)))))
        followers = stack.enter_context(_followers(Effects, directory, app, send, count))
        threads = [stack.enter_context(ThreadPoolExecutor(1)) for _ in followers]
        yield append
        for each in sends:
            each.result()


@contextmanager
def _followers(
    follower_class: type[Effects], directory: Path, app: Application[UUID], send: Callable[[Any], object], count: int
) -> Iterator[list[Effects]]:
    with ExitStack() as stack:
        followers = []
        for number in range(count):
            own_directory = directory / str(number)
            own_directory.mkdir()
            follower = follower_class(str(own_directory), app, send)
            stack.callback(follower.close)
            followers.append(follower)
        yield followers


def _send_share(follower: Effects, share: list[Notification]) -> None:
    for event, tracking in follower.convert_notifications(_Counters.name, share):
        follower.process_event(event, tracking)


def _order(notification: Notification) -> int:
    return UUID(str(notification.originator_id)).int


def _in_order_streams(events: Sequence[dict[str, Any]], versions: Counter[UUID]) -> Iterator[domain.DomainEvent]:
    now = datetime.now(UTC)
    for event in events:
        stream_id = UUID(int=event["order"])
        versions[stream_id] += 1
        yield _Happened(originator_id=stream_id, originator_version=versions[stream_id], timestamp=now, data=event)


class _Happened(domain.DomainEvent):
    data: Any


class _Counter(domain.Aggregate):
    def __init__(self, stream: str, data: Any) -> None:
        self.count = 1

    @staticmethod
    def create_id(stream: str) -> UUID:
        return _stream_id(stream)

    @domain.event("Added")
    def add(self, data: Any) -> None:
        self.count += 1


class _Counters(Application[UUID]):
    name = "counters"
    log_section_size = PAGE_EVENTS
    snapshotting_intervals = {_Counter: SNAPSHOT_EVERY}  # noqa: RUF012 - the base class declares it as a ClassVar


@cache
def _stream_id(stream: str) -> UUID:
    return uuid5(NAMESPACE_URL, stream)


def settings(location: str) -> dict[str, str]:
    """Return the environment for a store in a directory, or in the schema at a URL."""
    url = urlsplit(location)
    if url.scheme != "postgresql":
        return {"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": str(Path(location, "events.db"))}
    return {
        "PERSISTENCE_MODULE": "eventsourcing.postgres",
        "POSTGRES_DBNAME": url.path.removeprefix("/"),
        "POSTGRES_SCHEMA": url.query.removeprefix("schema="),
        "POSTGRES_HOST": str(url.hostname),
        "POSTGRES_PORT": str(url.port),
        "POSTGRES_USER": str(url.username),
        "POSTGRES_PASSWORD": "unused",
    }
