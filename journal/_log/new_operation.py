"""An event on its way into the log."""

from typing import Any

import msgspec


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
