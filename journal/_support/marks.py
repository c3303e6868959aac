"""Marks that the library puts on an exception object, to remember where it came from without changing its type."""

from __future__ import annotations

import time
from typing import Final, TypeVar

E = TypeVar("E", bound=BaseException)
T = TypeVar("T")

_MISUSE: Final = "_journal_misuse"
_REPORTED: Final = "_journal_reported"
WRAPPER: Final = "_journal_wrapper"
_UNSENT: Final = "_journal_unsent"
_ESCAPED_AT: Final = "_journal_escaped_at"
_AFTER_ACTION: Final = "_journal_after_action"


def mark_misuse(error: E) -> E:
    """Mark an exception as caused by a wrong use of this library, and return it.

    A retry cannot fix such an error, so a job that raises it is parked at once.
    """
    vars(error)[_MISUSE] = True
    return error


def is_misuse(error: BaseException) -> bool:
    """Return whether an exception was marked as a wrong use of this library, which a retry cannot fix."""
    return _MISUSE in vars(error)


def mark_reported(error: E) -> E:
    """Mark an exception that stands for one which the `on_error` hooks have already got, and return it."""
    vars(error)[_REPORTED] = True
    return error


def is_reported(error: BaseException) -> bool:
    """Return whether the `on_error` hooks should skip an exception."""
    return _REPORTED in vars(error)


def mark_wrapper(error: T) -> T:
    """Mark an exception or its class, whose text starts with its cause as `Type: text` if it has one, and return it.

    `error_text` leaves out the type of such an exception, so that the cause comes first.
    """
    setattr(error, WRAPPER, True)
    return error


def mark_unsent(error: E) -> E:
    """Mark an exception as a misuse that was found before an effect sent anything, and return it."""
    vars(error)[_UNSENT] = True
    return mark_misuse(error)


def is_unsent(error: BaseException) -> bool:
    """Return whether an exception was marked as raised before an effect sent anything."""
    return _UNSENT in vars(error)


def mark_escaped(error: E) -> E:
    """Mark an exception that an effect or step is about to raise to its caller, and return it.

    If the caller is itself an effect, `is_nested` can then tell that the exception is not the caller's own.
    """
    vars(error)[_ESCAPED_AT] = time.perf_counter()
    return error


def unmark_if_older(error: BaseException, started: float) -> None:
    """Remove the mark of `mark_escaped` from an exception if it was set before the current call began.

    Code can raise the same exception object twice, and the old mark would then be wrong. `started` is the
    `time.perf_counter()` value at which the call began.
    """
    if vars(error).get(_ESCAPED_AT, started) < started:
        vars(error).pop(_ESCAPED_AT, None)


def is_nested(error: BaseException) -> bool:
    """Return whether an exception from an effect or lookup really came from another effect or step that it called.

    Such an exception does not prove that the outer effect did nothing, because that may have acted before the inner
    call.
    """
    return _ESCAPED_AT in vars(error)


def mark_after_action(error: BaseException) -> None:
    """Mark an exception that an effect raised after its request had succeeded.

    The exception then does not count as proof that nothing happened, even if its type is listed in `not_performed`.
    """
    vars(error)[_AFTER_ACTION] = True


def is_after_action(error: BaseException) -> bool:
    """Return whether an exception was marked as raised by an effect whose request had already succeeded."""
    return _AFTER_ACTION in vars(error)
