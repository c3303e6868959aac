"""The values of `CallRecord.answer`, whose meaning depends on the kind of call. `CallRecord` has a reader for each.

    call                                 written with           read with
    `wait_for`                           `message`, `EMPTY`     `message_position`
    `wait_any`, `wait_all`, `Job.result` `sources`              `ready_sources`
    `patch`                              `flag`                 `returned_flag`
    `deliver`, `cancel`, `retry`         `flag`                 `returned_flag`, `has_not_acted`
    `submit`                             `epoch`                `submitted_epoch`
    `publish`                            `STORED`               `has_answer`
    a command                            `STORED`, `NOT_STORED` `has_not_acted`
    a sleep, `turn`, `cleanup`           `EMPTY`                `has_answer`

A command has an answer in each of its records. An effect, a plain step and a `watch` never have one, and neither does a
`submit` or `deliver` that goes through the outbox. Any other call has none until it is over. The end of a sleep or of
`Job.result` may stay unrecorded if no other branch competes with it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

Answer = tuple[int, ...]

EMPTY: Final[Answer] = ()
"""The call is over and has no value. A `wait_for` has timed out."""
STORED: Final[Answer] = (1,)
"""The published value or the command's events are stored."""
NOT_STORED: Final[Answer] = (0,)
"""The command has stored nothing so far."""


def message(position: int) -> Answer:
    """Return the answer of a `wait_for` that has taken the message at a position."""
    return (position,)


def sources(indexes: Iterable[int]) -> Answer:
    """Return the answer of a wait for which the `CallRecord.sources` with these indexes were ready."""
    return tuple(indexes)


def flag(value: bool) -> Answer:
    """Return the answer of a call that returns a `bool`."""
    return (int(value),)


def epoch(number: int) -> Answer:
    """Return the answer of a `submit` whose job is in this epoch of its stream."""
    return (number,)
