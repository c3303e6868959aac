"""Fake providers for tests, whose counts of performed effects survive a crash of the service under test."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import sqlite3
import time
import weakref
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any, ClassVar, Final, Protocol, runtime_checkable

from journal import Key, NotPerformed
from journal._base.codec.keys import decode_key, encode_key
from journal._base.support import process_groups
from journal._engine.runtime.singleflight import enclosing_calls
from journal.testing.clock import is_duration
from journal.testing.memory import TRIAL_DIRECTORY, memory_directory

_FAULTS: Final[dict[str, type[Exception]]] = {
    error.__name__: error for error in (ConnectionError, TimeoutError, NotPerformed)
}
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS requests (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    key TEXT,
    receipt INTEGER,           -- numbered per key from 1; NULL while in transit; 0 if rejected
    is_done INTEGER DEFAULT 0, -- false if in transit, rejected or deduplicated
    lookups_before INTEGER     -- the number of lookups made before the request arrived
);
CREATE TABLE IF NOT EXISTS faults (
    call_id TEXT UNIQUE,       -- identifies a fail_next call across the restarts of one trial
    error TEXT,
    is_done INTEGER,
    key TEXT                   -- of the request that triggered the fault; NULL while pending
);
CREATE TABLE IF NOT EXISTS crashes (request INTEGER, process_group INTEGER, is_done INTEGER);
CREATE TABLE IF NOT EXISTS lookups (
    key TEXT,                  -- NULL for a listing
    effects TEXT               -- JSON array of the effects whose reconcile may have made the lookup
);
CREATE TABLE IF NOT EXISTS reconciling (effect TEXT);
"""


@runtime_checkable
class Provider(Protocol):
    """An interface that you implement to use your own fake provider in the crash test `crash_points`.

    Write a class with the methods `deliveries` and `clear`; it need not inherit from this one. It must count how often
    each effect was performed, so that the test can find duplicated and lost effects. Your service runs in child
    processes during the test, so store the counts in a file or a server.

    `FakeProvider` is a ready-made implementation.
    """

    def deliveries(self) -> Mapping[Any, int]:
        """Return how often this fake provider has performed each effect, as a mapping such as `{"order-7": 1}`.

        `crash_points` calls this to find duplicated and lost effects. If requests are still being handled, your
        implementation must let them finish before it counts.
        """

    def clear(self) -> None:
        """Reset all counts of this fake provider to zero. `crash_points` calls this before it tests the next crash.

        If requests are still being handled, your implementation must not count them afterwards.
        """


class FakeProvider:
    """A fake provider for tests, such as a bank or mail server, which counts how often each effect was performed.

    Call `deliver(key)` from your effect and `find(key)` from its `reconcile` lookup, and then check `deliveries()`. The
    counts are in a SQLite file, so threads and processes can share them.

    The fake also simulates late requests. If your process is killed during `deliver`, the request stays in
    transit, and `find` does not see it. It arrives with the next request for the same key, or just before
    `crash_points` reads the counts.

    Args:
        path: The database file, created if missing. Defaults to a temporary file.
        deduplicates: Act like a provider with idempotency keys: a repeated key returns the first receipt and is not
            counted again.
        proves_absence: Act like a provider that can guarantee that a request did not happen. For an unknown key, `find`
            then raises `NotPerformed` instead of returning `None`, and rejects that key's requests in transit.
        seconds: How long each call of `deliver` takes.

    Raises:
        ValueError: If the database cannot be opened, or `seconds` is not a non-negative duration.
    """

    def __init__(
        self,
        path: str | os.PathLike[str] | None = None,
        *,
        deduplicates: bool = False,
        proves_absence: bool = False,
        seconds: float | timedelta = 0.0,
    ) -> None:
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if not is_duration(seconds) or seconds < 0:
            raise ValueError(f"seconds must be a number between 0 and 292 years, not {seconds!r}")
        if path is None:
            directory = memory_directory()
            weakref.finalize(self, _remove_directory, directory, os.getpid())
            path = directory / "provider.db"
        try:
            # An absolute path survives chdir, and SQLite cannot interpret it as ":memory:".
            self._state = ProviderState(os.path.abspath(path), deduplicates=deduplicates)
        except sqlite3.Error as error:
            raise ValueError(
                f"cannot open the database {os.fspath(path)!r}: {error}. Use a new file in an existing directory."
            ) from error
        self._proves_absence = proves_absence
        # Every scenario continues from the same number. `itertools.count` cannot be pickled.
        self._fault_numbers = iter(range(2**31 - 1))
        self.seconds = seconds

    def deliver(self, key: Key) -> str:
        """Perform an effect on this fake provider: add 1 to the count for `key`, and return a receipt string.

        Call it from your effect's function in place of the real request, and return the receipt. If you have called
        `fail_next`, it raises that error instead of returning.

        Raises:
            TypeError, ValueError: If `key` is not a valid effect key.
            NotPerformed: If `find` raised `NotPerformed` for the key while this call was running. Nothing is counted.
        """
        encoded = _encode(key)
        request_id = crash = None
        with self._state.transaction() as db:
            fault = db.execute("SELECT rowid, * FROM faults WHERE key IS NULL ORDER BY rowid").fetchone()
            if fault:
                db.execute("UPDATE faults SET key = ? WHERE rowid = ?", (encoded, fault["rowid"]))
            if not fault or fault["is_done"]:
                self._state.complete_pending(db, encoded)
                request_id = db.execute("INSERT INTO requests (key) VALUES (?)", (encoded,)).lastrowid
                crash = db.execute("SELECT * FROM crashes WHERE request = (SELECT count(*) FROM requests)").fetchone()
        receipt = 0
        if not crash or crash["is_done"]:
            time.sleep(self.seconds)
            if request_id:
                with self._state.transaction() as db:
                    receipt = self._state.complete(db, request_id)
        if crash:
            process_groups.kill_group(crash["process_group"])
            return ""  # reached only in a server, whose client is now dead
        if fault:
            raise _FAULTS[fault["error"]](f"injected fault {'after' if fault['is_done'] else 'before'} delivery")
        if not receipt:
            raise NotPerformed(f"request {key!r} was rejected because `find` already reported it as not performed")
        return f"{encoded} #{receipt}"

    def find(self, key: Key) -> str | None:
        """Ask this fake provider whether the effect with `key` happened. Call this from your `reconcile` lookup.

        Return the receipt that `deliver` first returned for the key, or `None` if there is none.

        Raises:
            TypeError, ValueError: If `key` is not a valid effect key.
            NotPerformed: Instead of returning `None`, if the fake was created with `proves_absence=True`.
        """
        encoded = _encode(key)
        with self._state.transaction() as db:
            _record_lookup(db, encoded)
            query = "SELECT min(receipt) FROM requests WHERE key = ? AND receipt > 0"
            if receipt := db.execute(query, (encoded,)).fetchone()[0]:
                return f"{encoded} #{receipt}"
            if not self._proves_absence:
                return None
            db.execute("UPDATE requests SET receipt = 0 WHERE key = ? AND receipt IS NULL", (encoded,))
        raise NotPerformed(f"the provider has no delivery for {key!r}")

    def fail_next(self, error: type[Exception] = ConnectionError, *, is_done: bool | None = None) -> None:
        """Make the next call to `deliver` raise an error, to test how your effect handles a failing provider.

        For example, `fail_next(TimeoutError)` simulates a request that is performed, but whose answer is lost. Under
        `crash_points`, the error occurs once for each tested crash, even though the restarted service calls this method
        again.

        Args:
            error: `ConnectionError`, `TimeoutError` or `NotPerformed`.
            is_done: Whether the provider performs the request despite the error. Defaults to true, except for
                `NotPerformed`.

        Raises:
            ValueError: If `error` is not one of these classes.
        """
        if error not in _FAULTS.values():
            raise ValueError(f"error must be one of the classes {', '.join(_FAULTS)}, not {error!r}")
        if not ProviderState.faults_enabled:
            return
        if is_done is None:
            is_done = error is not NotPerformed
        trial = os.environ.get(TRIAL_DIRECTORY)
        call_id = f"{trial} {next(self._fault_numbers)}" if trial else None
        self._state.execute("INSERT OR IGNORE INTO faults VALUES (?, ?, ?, NULL)", call_id, error.__name__, is_done)

    def history(self) -> list[tuple[Key, bool]]:
        """Return every request that was sent to this fake provider, oldest first, as `(key, has_arrived)` pairs.

        `has_arrived` is false while a request is in transit, for example because its sender was killed during
        `deliver`.
        """
        return [(_decode(row["key"]), row["receipt"] is not None) for row in self._list()]

    def deliveries(self) -> dict[Key, int]:
        """Return how often this fake provider has performed each effect, as a dict such as `{"order-7": 1}`.

        The keys are those that were passed to `deliver`. A count above 1 is a duplicate.
        """
        return dict(Counter(_decode(row["key"]) for row in self._list() if row["is_done"]))

    def requests(self) -> dict[Key, int]:
        """Return how many requests have reached this fake provider for each key.

        Unlike `deliveries`, this also counts requests that it did not perform, because it ignored them as duplicates or
        rejected them.
        """
        return dict(Counter(key for key, has_arrived in self.history() if has_arrived))

    def clear(self) -> None:
        """Reset this fake provider: forget all requests, and any errors that `fail_next` has scheduled."""
        with self._state.transaction() as db:
            for table in ("requests", "faults", "crashes", "lookups", "reconciling"):
                db.execute(f"DELETE FROM {table}")  # noqa: S608 - constant table names

    def _list(self) -> list[sqlite3.Row]:
        with self._state.transaction() as db:
            _record_lookup(db, None)
            return db.execute("SELECT * FROM requests ORDER BY id").fetchall()


class ProviderState:
    """Internal: the SQLite database behind a `FakeProvider`.

    `crash_points` reads it directly, so that its reads are not mistaken for the lookups of the service under test.
    """

    faults_enabled: ClassVar[bool] = True
    """Set to false in a scenario's process to disable `fail_next` for all providers."""

    def __init__(self, path: str, *, deduplicates: bool) -> None:
        self._path = path
        self._deduplicates = deduplicates
        with self.transaction() as db:
            db.executescript(_SCHEMA)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        """Start a write transaction on a new connection. SQLite connections must not be used across a fork."""
        with contextlib.closing(sqlite3.connect(self._path, timeout=60.0)) as db, db:
            db.row_factory = sqlite3.Row
            db.execute("PRAGMA synchronous = OFF")  # only processes crash, and the file may be on a disk
            db.execute("BEGIN IMMEDIATE")
            yield db

    def execute(self, statement: str, *parameters: object) -> list[sqlite3.Row]:
        """Execute one statement in its own transaction."""
        with self.transaction() as db:
            return db.execute(statement, parameters).fetchall()

    def complete(self, db: sqlite3.Connection, request_id: int) -> int:
        """Let a request arrive at the fake provider, for example one that a killed sender left in transit.

        Return the number of its receipt, or 0 if the provider rejected it.
        """
        request = db.execute("SELECT key, receipt FROM requests WHERE id = ?", (request_id,)).fetchone()
        if request is None:
            # Another thread or process called clear() while this request was in transit. Return a receipt
            # anyway, or `deliver` would raise `NotPerformed` for a request that was never rejected.
            return 1
        key, receipt = request
        if receipt is None:
            (last,) = db.execute("SELECT coalesce(max(receipt), 0) FROM requests WHERE key = ?", (key,)).fetchone()
            is_done = not (last and self._deduplicates)
            receipt = last + 1 if is_done else 1
            db.execute(
                (
                    "UPDATE requests SET receipt = ?, is_done = ?, "
                    "lookups_before = (SELECT count(*) FROM lookups) WHERE id = ?"
                ),
                (receipt, is_done, request_id),
            )
        return int(receipt)

    def complete_pending(self, db: sqlite3.Connection, encoded_key: str | None = None) -> None:
        """Let the requests that killed senders left in transit arrive at the fake provider, for one key or for all."""
        query = "SELECT id FROM requests WHERE receipt IS NULL AND key = coalesce(?, key) ORDER BY id"
        for (request_id,) in db.execute(query, (encoded_key,)).fetchall():
            self.complete(db, request_id)

    def schedule_crash(self, request: int, *, is_done: bool) -> None:
        """Arrange to kill the service under test at its request number `request`, counting from 1.

        It is killed after the delivery if `is_done` is true, and otherwise before it.
        """
        self.execute("INSERT INTO crashes VALUES (?, ?, ?)", request, process_groups.current_group(), is_done)

    def clear_faults(self) -> None:
        """Discard the errors that `FakeProvider.fail_next` has scheduled."""
        self.execute("DELETE FROM faults")

    def faulted_keys(self) -> set[Key]:
        """Return the keys of the requests that met an error scheduled with `fail_next`."""
        return {_decode(key) for (key,) in self.execute("SELECT key FROM faults WHERE key IS NOT NULL")}

    def requested_keys(self) -> list[Key]:
        """Return the key of each request, oldest first."""
        return [_decode(key) for (key,) in self.execute("SELECT key FROM requests ORDER BY id")]

    def set_reconciling(self, effect: Key, *, is_active: bool) -> None:
        """Record that an effect's `reconcile` lookup has started or finished, to tell which effect calls `find`."""
        query = "INSERT INTO reconciling VALUES (?)" if is_active else "DELETE FROM reconciling WHERE effect = ?"
        self.execute(query, _encode(effect))

    def clear_reconciling(self) -> None:
        """Forget which `reconcile` lookups are running, because a killed process cannot report that they ended."""
        self.execute("DELETE FROM reconciling")

    def counts(self, effect_key: Callable[[Key], Key]) -> Iterator[tuple[Key, int, int]]:
        """Yield `(key, deliveries, lookups)` for each key for which the fake provider has performed a request.

        `deliveries` is how often it did so. `lookups` is how often `FakeProvider.find` was called afterwards, either
        for this key or by the `reconcile` function of this key's effect. Those lookups should have found the effect.
        """
        with self.transaction() as db:
            query = "SELECT key, count(*), min(lookups_before) FROM requests WHERE is_done GROUP BY key"
            deliveries = db.execute(query).fetchall()
            lookups = [
                (key, [_decode(effect) for effect in json.loads(effects)])
                for key, effects in db.execute("SELECT key, effects FROM lookups ORDER BY rowid")
            ]
        for encoded, count, start in deliveries:
            key = _decode(encoded)
            effect = effect_key(key)
            yield key, count, sum(wanted == encoded or effects == [effect] for wanted, effects in lookups[start:])


def _record_lookup(db: sqlite3.Connection, encoded_key: str | None) -> None:
    """Record a lookup, and the effect that made it.

    If the lookup came through a server, the caller is unknown, so record every effect whose `reconcile` is running.
    """
    query = """
        INSERT INTO lookups SELECT :key, json_group_array(effect) FROM reconciling
        WHERE :callers = '[]' OR effect IN (SELECT value FROM json_each(:callers))
    """
    db.execute(
        query, {"key": encoded_key, "callers": json.dumps([_encode(call.request.key) for call in enclosing_calls()])}
    )


def _remove_directory(directory: Path, owner_pid: int) -> None:
    if os.getpid() == owner_pid:  # a forked child must not delete its parent's database
        shutil.rmtree(directory, ignore_errors=True)


def _encode(key: Key) -> str:
    """Encode a key as the journal would read it back. Raise `TypeError` or `ValueError` if it is invalid."""
    return json.dumps(decode_key(encode_key(key)))


def _decode(encoded: str) -> Key:
    key: Any = json.loads(encoded)
    return tuple(key) if isinstance(key, list) else key
