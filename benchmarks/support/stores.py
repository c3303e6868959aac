"""The journal and two hand-written event stores, behind the interface that `throughput.events` measures."""

# ruff: noqa: D102 - `Store` documents the methods

import asyncio
import sqlite3
import threading
import uuid
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial, reduce
from pathlib import Path
from typing import Any, Literal

import lmdb
from msgspec.json import decode, encode

import journal
from benchmarks.support.totals import Totals
from journal.contrib import sql

Api = Literal["recover", "keep_going", "consumer", "asyncio"]
"""How the journal works through a backlog. "asyncio" is `recover` with coroutines, and the others use threads."""
Sender = Callable[[], object]

SNAPSHOT_EVERY = 100
"""The journal's default."""
PAGE_EVENTS = 1_000
"""The size of a page of the log. In `eventsourcing`, the default of 10 would make reading it slow."""


def add_item(items: list[Any], event: Any) -> list[Any]:
    """Apply an event to a state that grows. All stores rebuild with this function."""
    return [*items, event]


COUNT = journal.Reducer(initial=int, apply=lambda count, _: count + 1, type=int, snapshot_every=SNAPSHOT_EVERY)
ITEMS = journal.Reducer(initial=list, apply=add_item, type=list[Any], copy=False)
COPIED_ITEMS = journal.Reducer(initial=list, apply=add_item, type=list[Any])


class Store(ABC):
    """An event store in a directory or database. Each write is on the disk when its method returns."""

    @abstractmethod
    def append(self, stream: str, events: Sequence[Any], expected: int) -> None:
        """Append in one commit to a stream that has `expected` events."""

    @abstractmethod
    def load_and_append(self, stream: str, event: Any) -> int:
        """Load a state that counts the events, append unless another writer has, and return the loaded state."""

    @abstractmethod
    def read(self, stream: str) -> list[Any]:
        """Return the events of one stream."""

    @abstractmethod
    def read_all(self) -> list[Any]:
        """Return the events of all streams, in the order of their commits."""

    @abstractmethod
    def close(self) -> None:
        """Close all files and connections."""

    def use_reducer(self, reducer: journal.Reducer | None) -> None:  # noqa: B027 - only the journal needs it
        """Prepare for `load_and_append` with `COUNT`, or for `rebuild` with `ITEMS`."""

    def rebuild(self, stream: str) -> list[Any]:
        """Compute the state of a stream that has no snapshot and was never loaded."""
        return reduce(add_item, self.read(stream), [])

    def recover(self, cursor: int, send: Callable[[Any], str]) -> int:
        """Call `send` with each event after the cursor that has not been sent, and return the next cursor."""
        raise NotImplementedError

    def append_across(self, streams: Sequence[str], event: Any, expected: int) -> None:
        """Append an event in one commit to several streams, each of which has `expected` events."""
        raise NotImplementedError

    def consuming(self, send: Callable[[Any], object]) -> AbstractContextManager[None]:
        """Run a consumer that calls `send` with each new event, and records that it has done so."""
        raise NotImplementedError

    def consuming_live(self, send: Callable[[Any], object]) -> AbstractContextManager[None]:
        """Run the consumer of `consuming` in a thread, which also handles the events that are appended meanwhile."""
        raise NotImplementedError

    def send_new(self, send: Callable[[Any], object]) -> None:
        """Call `send` with each event after a saved cursor, and record that it was sent."""
        raise NotImplementedError

    @contextmanager
    def concurrent_sender(self, send: Callable[[Any], object], concurrency: int, api: Api) -> Iterator[Sender]:
        """Yield a function that does what `send_new` does, for several streams at once if the system is able to."""
        yield partial(self.send_new, send)

    def projecting(self, apply: Callable[[Any], object]) -> AbstractContextManager[None]:
        """Run a consumer that calls `apply` with each new event, for a read model with its checkpoint in memory."""
        raise NotImplementedError

    def follow(self) -> Iterator[Any]:
        """Yield all events, and wait for more."""
        raise NotImplementedError

    def read_page(self, after: int) -> list[tuple[int, Any]]:
        """Return the next events of the log, as pairs of a position and an event."""
        raise NotImplementedError

    def create_streams(self, streams: Sequence[str], events: Sequence[Any]) -> None:
        """Store the same events in several new streams for `execute`, in one commit."""
        raise NotImplementedError

    def execute(self, stream: str, event: Any) -> int:
        """Run a command that loads a stream and appends to it, and return the number of earlier events."""
        return self.load_and_append(stream, event)

    def consume(self, send: Callable[[Any], object]) -> None:
        """Run the consumer of `consuming` forever. It also handles the events of other processes."""
        raise NotImplementedError

    def use_read_model(self, report: Callable[[Any], object]) -> Totals:
        """Make `drain` and `serve` apply each new event to a table, and call `report` with it after the commit."""
        raise NotImplementedError

    def drain(self) -> None:
        """Run the read model until it has handled all events."""
        raise NotImplementedError

    def serve(self) -> None:
        """Run the read model forever."""
        raise NotImplementedError


def _count_event(tx: journal.Transaction, stream: str, event: Any) -> None:
    if tx.load(stream) >= 0:
        tx.append(stream, event)


def intents(send: Callable[[Any], object], committed: journal.Committed) -> list[journal.Intent]:
    """Return one effect, which sends the event."""
    key = committed.effect_key("send")
    return [journal.Intent(key, run=lambda: send(committed.data), reconcile=lambda: None)]


async def _async_intents(send: Callable[[Any], object], committed: journal.Committed) -> list[journal.Intent]:
    async def run() -> object:
        return send(committed.data)

    return [journal.Intent(committed.effect_key("send"), run=run, reconcile=lambda: None)]


class JournalStore(Store):
    """The journal, on LMDB or PostgreSQL."""

    _read_model: sql.ReadModel

    def __init__(self, location: str, logger: Any = None) -> None:
        self._location = location
        self._logger = logger
        self._checkpoint = 0
        self._open = partial(journal.open, location, logger=logger)
        self._journal = self._open(create=True)
        self._resources = ExitStack()

    def use_reducer(self, reducer: journal.Reducer | None) -> None:
        self._journal.close()
        self._journal = self._open(state=reducer)

    def append(self, stream: str, events: Sequence[Any], expected: int) -> None:
        if len(events) == 1:
            self._journal.append(stream, events[0], op_id=str(expected), expected=expected)
        else:
            operations = [(str(number), event) for number, event in enumerate(events, expected)]
            self._journal.append_all(stream, operations, expected=expected)

    def load_and_append(self, stream: str, event: Any) -> int:
        loaded = self._journal.load(stream)
        self._journal.append(stream, event, op_id=str(loaded.sequence), expected=loaded.sequence)
        return int(loaded.state)

    def read(self, stream: str) -> list[Any]:
        return [committed.data for committed in self._journal.read(stream)]

    def read_all(self) -> list[Any]:
        return [committed.data for committed in self._journal.read()]

    def rebuild(self, stream: str) -> list[Any]:
        return list(self._journal.load(stream).state)

    def recover(self, cursor: int, send: Callable[[Any], str]) -> int:
        settled = self._journal.recover(cursor, intents=partial(intents, send))
        if settled.stopped:
            raise RuntimeError(f"recovery {settled.stopped}")
        return settled

    def append_across(self, streams: Sequence[str], event: Any, expected: int) -> None:
        operations = [(stream, str(expected), event) for stream in streams]
        self._journal.append_across(operations, expected=dict.fromkeys(streams, expected))

    def consuming(self, send: Callable[[Any], object]) -> AbstractContextManager[None]:
        return self._running(self._consumer(send))

    def consume(self, send: Callable[[Any], object]) -> None:
        with self._consumer(send) as done:
            done.result()

    def _consumer(self, send: Callable[[Any], object]) -> AbstractContextManager[Future[None]]:
        return self._journal.consumer("mail", intents=partial(intents, send), start="beginning")

    def consuming_live(self, send: Callable[[Any], object]) -> AbstractContextManager[None]:
        return self.consuming(send)

    def send_new(self, send: Callable[[Any], object]) -> None:
        self._journal.recover("mail", intents=partial(intents, send), start="beginning")

    @contextmanager
    def concurrent_sender(self, send: Callable[[Any], object], concurrency: int, api: Api) -> Iterator[Sender]:
        options: dict[str, Any] = {"intents": partial(intents, send), "start": "beginning", "concurrency": concurrency}
        if api == "asyncio":
            options["intents"] = partial(_async_intents, send)
            with self._reopened_async() as (runner, j):
                yield lambda: runner.run(j.recover("mail", **options))
        elif api == "consumer":
            yield partial(self._consume_backlog, options)
        else:
            yield partial(self._journal.recover, "mail", keep_going=api == "keep_going", **options)

    def _consume_backlog(self, options: dict[str, Any]) -> None:
        head = self._journal.head()
        with self._journal.consumer("mail", **options):
            self._journal.wait_for_cursor("mail", head)

    @contextmanager
    def _reopened_async(self) -> Iterator[tuple[asyncio.Runner, journal.AsyncJournal]]:
        async def open_async() -> journal.AsyncJournal:
            return await journal.open_async(self._location, logger=self._logger)

        self._journal.close()
        with asyncio.Runner() as runner:
            j = runner.run(open_async())
            try:
                yield runner, j
            finally:
                runner.run(j.close())
        self._journal = self._open()

    def projecting(self, apply: Callable[[Any], object]) -> AbstractContextManager[None]:
        def apply_page(page: list[journal.Committed]) -> None:
            for committed in page:
                apply(committed.data)
            self._checkpoint = page[-1].position

        return self._running(self._journal.projection("view", apply=apply_page, checkpoint=lambda: self._checkpoint))

    @contextmanager
    def _running(self, block: AbstractContextManager[object]) -> Iterator[None]:
        with self._journal, block:
            yield
        self._journal = self._open()

    def follow(self) -> Iterator[Any]:
        return (committed.data for committed in self._journal.follow(after=0))

    def read_page(self, after: int) -> list[tuple[int, Any]]:
        return [(each.position, each.data) for each in self._journal.read(after=after, limit=PAGE_EVENTS)]

    def create_streams(self, streams: Sequence[str], events: Sequence[Any]) -> None:
        self._journal.append_across(
            (stream, str(number), event) for number, event in enumerate(events) for stream in streams
        )

    def execute(self, stream: str, event: Any) -> int:
        (committed,) = self._journal.execute(_count_event, stream, event, key=uuid.uuid4())
        return committed.sequence - 1

    def use_read_model(self, report: Callable[[Any], object]) -> Totals:
        totals = Totals(self._location)
        connection = self._resources.enter_context(closing(totals.connect()))
        applied: deque[Any] = deque()

        @contextmanager
        def borrow() -> Iterator[Any]:
            """Lend an open connection, as a pool does."""
            yield connection
            connection.commit()
            while applied:
                report(applied.popleft())

        def count(db: Any, committed: journal.Committed) -> None:
            totals.apply(db, committed.data)
            applied.append(committed.data)

        self._read_model = sql.ReadModel("totals", borrow, count, reset=totals.reset)
        return totals

    def drain(self) -> None:
        with self._read_model.running(self._journal):
            self._journal.wait_for_cursor("totals", self._journal.head())

    def serve(self) -> None:
        with self._read_model.running(self._journal) as running:
            running.result()

    def close(self) -> None:
        self._resources.close()
        self._journal.close()


class _HandWritten(Store):
    """A store that caches each state in memory, and has no snapshots, event IDs or checksums."""

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}

    @abstractmethod
    def read(self, stream: str, start: int = 0) -> list[Any]: ...

    def load_and_append(self, stream: str, event: Any) -> int:
        count = self._counts.get(stream, 0)
        count += len(self.read(stream, count))
        self.append(stream, [event], count)
        self._counts[stream] = count + 1
        return count


class SQLite(_HandWritten):
    """A table of events and a table of effects."""

    def __init__(self, directory: str) -> None:
        super().__init__()
        self._writer = threading.Lock()  # With a connection each, threads would sleep in SQLite's busy handler.
        self._database = sqlite3.connect(Path(directory, "events.db"), check_same_thread=False)
        self._database.executescript("""
            PRAGMA journal_mode = WAL;
            CREATE TABLE IF NOT EXISTS events (
                position INTEGER PRIMARY KEY, stream TEXT, sequence INTEGER, data BLOB, UNIQUE (stream, sequence)
            );
            CREATE TABLE IF NOT EXISTS effects (position INTEGER PRIMARY KEY, proof TEXT);
        """)
        # Check the default instead of changing it, because `eventsourcing` relies on it.
        if self._database.execute("PRAGMA synchronous").fetchone() != (2,):
            raise RuntimeError("this build of SQLite does not default to synchronous=FULL; use another build")

    def append(self, stream: str, events: Sequence[Any], expected: int) -> None:
        rows = [(stream, sequence, encode(event)) for sequence, event in enumerate(events, expected)]
        with self._writer, self._database:
            self._database.executemany("INSERT INTO events VALUES (NULL, ?, ?, ?)", rows)

    def read(self, stream: str, start: int = 0) -> list[Any]:
        query = "SELECT data FROM events WHERE stream = ? AND sequence >= ? ORDER BY sequence"
        return [decode(data) for (data,) in self._database.execute(query, (stream, start))]

    def read_all(self) -> list[Any]:
        return [decode(data) for (data,) in self._database.execute("SELECT data FROM events ORDER BY position")]

    def recover(self, cursor: int, send: Callable[[Any], str]) -> int:
        query = "SELECT position, data, proof FROM events LEFT JOIN effects USING (position) WHERE position > ?"
        for position, data, proof in self._database.execute(f"{query} ORDER BY position", (cursor,)).fetchall():
            event = decode(data)
            if proof is None:
                self._database.execute("INSERT INTO effects VALUES (?, NULL)", (position,))
                self._database.commit()  # Unlike in the journal, this also commits the previous event's outcome.
                self._database.execute("UPDATE effects SET proof = ? WHERE position = ?", (send(event), position))
            cursor = position
        self._database.commit()
        return cursor

    def close(self) -> None:
        self._database.close()


class BareLMDB(_HandWritten):
    """A log and an index of its streams."""

    def __init__(self, directory: str) -> None:
        super().__init__()
        self._writer = threading.Lock()
        self._environment: Any = lmdb.open(directory, map_size=2**36, max_dbs=2, sync=True, metasync=True)
        self._log = self._environment.open_db(b"log")
        self._index = self._environment.open_db(b"index")

    def append(self, stream: str, events: Sequence[Any], expected: int) -> None:
        prefix = f"{stream}\0".encode()
        values = [encode(event) for event in events]
        with self._writer, self._environment.begin(write=True) as transaction:
            head = transaction.stat(self._log)["entries"]
            for offset, value in enumerate(values):
                position = (head + offset).to_bytes(8)
                key = prefix + (expected + offset).to_bytes(8)
                if not transaction.put(key, position, db=self._index, overwrite=False):
                    raise RuntimeError(f"stream {stream!r} has more than {expected} events")
                transaction.put(position, value, db=self._log, append=True)

    def read(self, stream: str, start: int = 0) -> list[Any]:
        prefix = f"{stream}\0".encode()
        events = []
        with self._environment.begin(db=self._log) as transaction:
            index = transaction.cursor(self._index)
            index.set_range(prefix + start.to_bytes(8))
            while index.key().startswith(prefix):
                events.append(decode(transaction.get(index.value())))
                index.next()
        return events

    def read_all(self) -> list[Any]:
        with self._environment.begin(db=self._log) as transaction:
            return [decode(value) for _, value in transaction.cursor()]

    def close(self) -> None:
        self._environment.close()
