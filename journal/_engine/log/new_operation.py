"""An event on its way into the log."""

from typing import Any

import msgspec

from journal._base.support.sizes import WRITE_BYTES_MAX, WRITE_EVENTS_MAX


class NewOperation(msgspec.Struct, eq=False, gc=False):
    """An encoded event to append."""

    stream: str
    op_id: str
    actor: str
    draft: tuple[bytes, Any]  # the payload, and the value decoded from it
    metadata: bytes = b""
    original_at: int | None = None  # set only for an imported event
    command: str | None = None  # the name of the function that has appended it, which is only logged


class Appended(msgspec.Struct, gc=False):
    """The `answer` of a write that appends events. It tells their log lines what the records don't have.

    Attributes:
        operations: The event for each `OperationRecord` of the write, in the same order.
        states: The new `StreamState` of each stream whose reducer has run, by the stream's name.
    """

    operations: list[NewOperation]
    states: dict[str, Any] = {}


class WriteSize(msgspec.Struct, gc=False):
    """The size of a write so far. It's checked for each event, because encoding all of them could exhaust the memory.

    Attributes:
        shared_bytes: The size of what is stored again with each event, such as the actor and the metadata.
    """

    shared_bytes: int = 0
    _events: int = 0
    _bytes: int = 0

    def add(self, stream: str, op_id: str, payload: bytes) -> None:
        """Count an event or a timer. Raise `ValueError` if the write has become too large."""
        self._events += 1
        self._bytes += self.shared_bytes + len(stream) + len(op_id) + len(payload)
        if self._bytes > WRITE_BYTES_MAX or self._events > WRITE_EVENTS_MAX:
            raise ValueError(
                f"a write is limited to {WRITE_BYTES_MAX // 10**6} MB and {WRITE_EVENTS_MAX:,} events, but this one "
                f"has reached {self._bytes:,} bytes at event {self._events:,}. Split it into several calls."
            )
