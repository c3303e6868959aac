"""The delay that a provider has asked for, on an exception that says nothing else about the retry.

A `RetryAfter` also declares that nothing happened, which isn't true of an HTTP status such as 503.
"""

from __future__ import annotations

from typing import Final

from journal.errors import RetryAfter

_DELAY: Final = "_journal_requested_delay"


def set_delay(error: BaseException, seconds: float | None) -> None:
    """Note how long the retry after an exception has to wait. `None` removes the note."""
    if seconds is None:
        vars(error).pop(_DELAY, None)
    else:
        vars(error)[_DELAY] = seconds


def delay_of(error: BaseException) -> float | None:
    """Return the seconds for which the retry after an exception has to wait, if the provider has asked for that."""
    return error.delay if isinstance(error, RetryAfter) else vars(error).get(_DELAY)
