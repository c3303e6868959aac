"""Decides whether an exception proves that an effect did not happen."""

from __future__ import annotations

from journal._support.marks import UNSENT, has_mark, is_nested
from journal.errors import NotPerformed, RetryAfter


def is_not_performed(error: BaseException) -> bool:
    """Return whether an exception from an effect's function proves that the attempt did nothing."""
    return (isinstance(error, NotPerformed) or has_mark(error, UNSENT)) and not is_nested(error)


def is_negative_answer(error: BaseException) -> bool:
    """Return whether an exception from a `reconcile` lookup means that the effect did not happen.

    That is true for the lookup's own `NotPerformed`, but not for `RetryAfter`.
    """
    return isinstance(error, NotPerformed) and not isinstance(error, RetryAfter) and not is_nested(error)
