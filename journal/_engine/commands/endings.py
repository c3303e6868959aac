"""The record of how an event's `Execute` has ended.

The record is a step whose key comes from the event's `effect_key`. It is therefore listed, erased and forgotten with
the event. A success and a refusal have different keys, because neither the tombstone that pruning leaves nor a log line
has a step's value, and both must still show which way the event went.
"""

from __future__ import annotations

from typing import Final

import msgspec

from journal._base.codec.keys import decode_key, encode_key
from journal._base.format.packing import digest
from journal._base.format.records import COMMAND_KEY_PART, ERASED, StepRecord
from journal._base.format.tables import LOGGED_ENDINGS
from journal.errors import StoredKey

_NAME_CHARS_MAX: Final = 64
"""How much of its name starts a command's key. That is enough to recognize it in the IDs of its events."""


class CommandEnding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of the step. `refusal` is the redacted text of the `Refused`, if the command was refused."""

    command: str
    module: str
    consumer: str = ""
    refusal: str | None = None


def logged_ending_key(key_text: str) -> bytes:
    """Return the key of the row that a confirmation stores for a lost ending, given the logged key of its step."""
    return LOGGED_ENDINGS + digest(key_text.encode(errors="replace"))


def decode(step: StepRecord) -> CommandEnding | None:
    """Return the value of a step, or `None` if it was erased."""
    return None if step.value == ERASED else msgspec.json.decode(step.value, type=CommandEnding)


def command_key(event_identity: tuple[str, int, str], name: str) -> str:
    """Return the key of a command, given the stream, epoch and `op_id` of its event.

    The key becomes the ID of the command's events. With the event's own ID in place of the digest, each event of a
    chain would have a longer ID than the one before.
    """
    identity = encode_key((*event_identity, COMMAND_KEY_PART, name))
    return f"{name[:_NAME_CHARS_MAX]}@{digest(identity).hex()}"


def command_step_key(step: StepRecord) -> StoredKey | None:
    """If a step records the success of an `Execute`, return the key of the step that lists the command's events."""
    match decode_key(step.key):
        case (str(stream), int(epoch), str(op_id), part, str(name)) if part == COMMAND_KEY_PART:
            return COMMAND_KEY_PART, command_key((stream, epoch, op_id), name)
    return None
