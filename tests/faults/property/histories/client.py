"""A process that makes random calls, follows the journal, and records every result."""

import random
import time
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, cast

import journal
from journal import Reducer, SequenceConflictError, Transaction
from journal._engine.runtime import state_cache
from tests.faults.crash.support.injection import NEVER, CrashInjector, around
from tests.faults.property.histories.history import (
    Call,
    Conflicted,
    Event,
    Followed,
    Loaded,
    Read,
    Result,
    Wrote,
    apply_event,
    summarize,
)
from tests.support.async_adapter import AsyncFacade
from tests.support.lines import append_line
from tests.support.processes import receive_from_parent, send_to_parent
from tests.support.threads import BackgroundCall

ROUND_CALLS = 8  # for each thread
LAST_WRITE_ID = "last"
MAIN_STREAM = "main"
CHECKSUM = Reducer(int, apply_event, int, snapshot_every=8)

Bug = Callable[[Any], None]
"""Patches the library, given the open journal."""


class Role(NamedTuple):
    """The settings of a client. With `is_async`, each of its threads becomes a task of one event loop."""

    name: str
    threads: int = 1
    is_async: bool = False
    reducer: Reducer | None = CHECKSUM
    cached_states: int = state_cache.STATES_MAX
    follows: str | None = None


def decide(tx: Transaction, write_id: str, loaded: list[str], written: list[str]) -> None:
    event = Event(write_id, written, states={stream: tx.load(stream) for stream in loaded})
    for stream in written:
        tx.append(stream, event)


class Caller:
    """The calls of one thread. It expects the sequences that it saw last, which are often out of date."""

    def __init__(self, opened: Any, role: Role, file: Path) -> None:
        self._journal = opened
        self._file = file
        self._random = random.Random()
        self._sequences: dict[str, int] = {}
        self._position = 0
        self._actions: list[Callable[[str, str], Result]] = [self._append, self._append, self._across, self._read]
        if role.reducer:
            self._actions += [self._load, self._load, self._execute]

    def run(self, streams: list[str]) -> None:
        stream, other = self._random.sample(streams, 2)
        for _ in range(ROUND_CALLS):
            began = time.monotonic_ns()
            result = self._random.choice(self._actions)(stream, other)
            append_line(self._file, Call(began, time.monotonic_ns(), result))
            if not isinstance(result, Loaded | Conflicted):  # Otherwise, use the sequence while it is fresh.
                stream, other = self._random.sample(streams, 2)

    def _append(self, stream: str, _: str) -> Result:
        write_id = uuid.uuid4().hex
        expected = self._sequences.get(stream, 0) if self._random.random() < 0.8 else None
        event = Event(write_id, [stream], {} if expected is None else {stream: expected})
        return self._write(write_id, lambda: [self._journal.append(stream, event, op_id=write_id, expected=expected)])

    def _across(self, stream: str, other: str) -> Result:
        write_id = uuid.uuid4().hex
        expected = {name: self._sequences.get(name, 0) for name in self._choose(stream, other)}
        event = Event(write_id, self._choose(stream, other), expected)
        triples = [(name, f"{write_id}-{index}", event) for index, name in enumerate(event.streams)]
        return self._write(write_id, partial(self._journal.append_across, triples, expected=expected))

    def _execute(self, stream: str, other: str) -> Result:
        write_id = uuid.uuid4().hex
        loaded, written = self._choose(stream, other), self._choose(stream, other)
        return self._write(write_id, partial(self._journal.execute, decide, write_id, loaded, written, key=write_id))

    def _choose(self, stream: str, other: str) -> list[str]:
        return self._random.choice([[stream], [stream, other], [stream, other, stream]])

    def _write(self, write_id: str, write: Callable[[], Any]) -> Result:
        try:
            events = summarize(write())
        except SequenceConflictError as error:
            self._sequences[error.stream] = error.sequence
            return Conflicted(write_id, error.stream, error.sequence, error.expected)
        if self._random.random() < 0.2:
            assert summarize(write()) == events, f"a retry did not return {events}"
        self._sequences.update({event.stream: event.sequence for event in events})
        self._position = events[-1].position
        return Wrote(write_id, events)

    def _load(self, stream: str, _: str) -> Result:
        loaded = self._journal.load(stream)
        self._sequences[stream] = loaded.sequence
        return Loaded(stream, loaded.sequence, int(loaded.cursor), loaded.state)

    def _read(self, stream: str, _: str) -> Result:
        selected = self._random.choice([stream, None])
        after = max(self._position - self._random.randrange(20), 0)
        return Read(selected, after, summarize(self._journal.read(selected, after=after)))


def follow(opened: Any, role: Role, file: Path, after: int) -> None:
    for event in opened.follow(role.follows, after=after):
        now = time.monotonic_ns()
        append_line(file, Call(now, now, Followed(role.name, *summarize([event]))))
        if event.data.write_id == LAST_WRITE_ID:
            return


def serve(location: Any, role: Role, file: Path, after: int, bug: Bug | None) -> None:
    """Run a round for each message, which has its streams and the point around a commit at which to crash."""
    state_cache.STATES_MAX = role.cached_states
    api: Any = AsyncFacade() if role.is_async else journal
    with api.open(location, create=True, events=Event, state=role.reducer) as opened:
        if bug:
            bug(opened)
        injector = CrashInjector(NEVER)
        around(type(opened._store), "commit", injector, lambda *_: "a commit")
        follower = BackgroundCall(partial(follow, opened, role, file, after))
        callers = [Caller(opened, role, file) for _ in range(role.threads)]
        send_to_parent("ready")
        while message := receive_from_parent():
            streams, crash_at = cast("tuple[list[str], int]", message)
            injector.crash_at = injector.count + crash_at
            with injector.armed():
                for thread in [BackgroundCall(partial(caller.run, streams)) for caller in callers]:
                    thread.result()
            if follower.is_done:
                follower.result()
            send_to_parent("ready")
        follower.result()
