"""The record of the clients' calls, and the rules that it must obey."""

import zlib
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from journal import Committed


class Event(msgspec.Struct, frozen=True):
    """An event that describes its write, so that it can be checked even if the writer was killed.

    Attributes:
        write_id: The ID of the write.
        streams: The stream of each event of the write.
        sequences: The `expected` sequences of the write.
        states: The states that its command loaded.
    """

    write_id: str
    streams: list[str]
    sequences: dict[str, int] = {}
    states: dict[str, int] = {}


def apply_event(state: int, event: Event) -> int:
    """Return a checksum, which depends on every event so far and on their order."""
    return zlib.crc32(event.write_id.encode(), state)


class Seen(NamedTuple):
    """An event as a call returned it."""

    position: int
    stream: str
    sequence: int
    write_id: str


def summarize(events: Iterable[Committed[Event]]) -> list[Seen]:
    return [Seen(event.position, event.stream, event.sequence, event.data.write_id) for event in events]


class Wrote(msgspec.Struct, tag=True):
    write_id: str
    events: list[Seen]


class Conflicted(msgspec.Struct, tag=True):
    write_id: str
    stream: str
    sequence: int
    expected: int


class Loaded(msgspec.Struct, tag=True):
    stream: str
    sequence: int
    cursor: int
    state: int


class Read(msgspec.Struct, tag=True):
    stream: str | None
    after: int
    events: list[Seen]


class Followed(msgspec.Struct, tag=True):
    follower: str
    event: Seen


Result = Wrote | Conflicted | Loaded | Read | Followed


class Call(msgspec.Struct):
    """A finished call. Its times are from `time.monotonic_ns`, which all processes share."""

    began: int
    ended: int
    result: Result


class Log:
    """The stored events. The constructor checks that each write is complete, and that its conditions held."""

    def __init__(self, events: list[Committed[Event]]) -> None:
        self.events: dict[str | None, list[Seen]] = defaultdict(list)  # `None` has those of all streams.
        self.writes: dict[str, list[Seen]] = defaultdict(list)
        self.states: dict[str, list[int]] = defaultdict(lambda: [0])  # by sequence
        for event, seen in zip(events, summarize(events), strict=True):
            self._add(event.data, seen)
        for event in events:
            stored = self.writes[event.data.write_id]
            assert [each.stream for each in stored] == event.data.streams, f"partial or repeated write: {stored}"
            assert stored[-1].position - stored[0].position == len(stored) - 1, f"interleaved write: {stored}"

    def _add(self, event: Event, seen: Seen) -> None:
        if event.write_id not in self.writes:
            for stream, sequence in event.sequences.items():
                assert sequence == len(self.events[stream]), f"two winners in {stream}: {event} became {seen}"
            for stream, state in event.states.items():
                assert state == self.states[stream][-1], f"two winners in {stream}: {event} became {seen}"
        self.writes[event.write_id].append(seen)
        self.events[None].append(seen)
        self.events[seen.stream].append(seen)
        self.states[seen.stream].append(apply_event(self.states[seen.stream][-1], event))
        assert seen.sequence == len(self.events[seen.stream]), f"wrong sequence: {seen}"

    def check_calls(self, calls: list[Call]) -> None:
        """Check each result. It must include all that any call had written or seen before this one began."""
        by_end = sorted(calls, key=lambda call: call.ended, reverse=True)
        visible = 0
        for call in sorted(calls, key=lambda call: call.began):
            while by_end[-1].ended < call.began:
                visible = max(visible, _last_position(by_end.pop().result))
            unseen = self._check_result(call.result)
            assert not unseen or unseen[0].position > visible, f"missed write: {call} lacks {unseen[0]}"

    def _check_result(self, result: Result) -> list[Seen]:
        """Check that a result fits a prefix of the log. Return the later events that would have changed it."""
        match result:
            case Wrote(write_id, events):
                assert write_id in self.writes, f"lost write: {result}"
                assert events == self.writes[write_id], f"wrong acknowledgement: {result}"
            case Conflicted(write_id, stream, sequence, expected):
                assert write_id not in self.writes, f"a rejected write was stored: {result}"
                assert expected < sequence <= len(self.events[stream]), f"false conflict: {result}"
                return self.events[stream][sequence:]
            case Loaded(stream, sequence, cursor, state):
                assert state == self.states[stream][sequence], f"wrong state: {result}"
                assert cursor == (sequence and self.events[stream][sequence - 1].position), f"wrong cursor: {result}"
                return self.events[stream][sequence:]
            case Read(selected, after, events):
                stored = [event for event in self.events[selected] if event.position > after]
                assert events == stored[: len(events)], f"wrong events: {result}"
                return stored[len(events) :]
        return []


def _last_position(result: Result) -> int:
    match result:
        case Wrote(events=[*_, last]) | Read(events=[*_, last]) | Followed(event=last):
            return last.position
        case Loaded(cursor=cursor):
            return cursor
    return 0
