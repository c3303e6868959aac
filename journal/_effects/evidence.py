"""Decides whether an exception proves that an effect did not happen."""

from __future__ import annotations

from concurrent.futures import CancelledError
from typing import Final, Literal

from journal._support.marks import AFTER_ACTION, CALLER_REFUSED, UNSENT, has_mark, is_misuse, is_nested
from journal.errors import JournalError, NotPerformed, RetryAfter

FailureKind = Literal["permanent", "not-performed"]

_TURNED_AWAY_STATUSES: Final = (401, 403, 404, 407, 408, 409, 429)
"""The HTTP statuses of a request that doesn't get the outcome which is stored under its idempotency key.

A provider checks the credentials and the rate limit before the key, and answers 409 while the first request is running.
A gateway can send 403, 404 or 408 without asking the provider.
"""


def classify(
    error: Exception, *, permanent: tuple[type[Exception], ...], not_performed: tuple[type[Exception], ...]
) -> FailureKind | None:
    """Return the kind of failure if an exception from an effect's function proves that the attempt did nothing."""
    if is_nested(error):
        return None
    if has_mark(error, UNSENT):  # The request never reached a provider, even if `permanent` lists this type.
        return "not-performed"
    is_listed = isinstance(error, permanent) and may_be_permanent(type(error)) and not is_misuse(error)
    if is_listed and not has_mark(error, CALLER_REFUSED):
        return "permanent"
    is_declared = (is_listed or isinstance(error, not_performed)) and not has_mark(error, AFTER_ACTION)
    if is_declared or isinstance(error, NotPerformed):
        return "not-performed"
    return None


def may_be_permanent(error_type: type[Exception]) -> bool:
    """Return whether an effect's `permanent` can cover a type. The helpers raise `NotPerformed` for brief failures."""
    return error_type is not NotPerformed and not issubclass(error_type, RetryAfter | JournalError | CancelledError)


def is_negative_answer(error: BaseException) -> bool:
    """Return whether an exception from a `reconcile` lookup means that the effect did not happen.

    That is true for the lookup's own `NotPerformed`, but not for `RetryAfter`.
    """
    return isinstance(error, NotPerformed) and not isinstance(error, RetryAfter) and not is_nested(error)


def is_turned_away(error: BaseException) -> bool:
    """Return whether an exception was raised for an HTTP response that says nothing about earlier attempts.

    For example, `run` may turn every 4xx status into its own `Declined`, even the 401 for an expired API key.
    """
    chain = [error]
    for link in chain:
        if _status_of(link) in _TURNED_AWAY_STATUSES:
            return True
        # Explicit causes can form a cycle.
        chain += [each for each in (link.__cause__, link.__context__) if each is not None and each not in chain]
    return False


def _status_of(error: BaseException) -> object:
    """Return the HTTP status in an error of httpx, requests, Stripe's SDK, urllib or aiohttp, or else `None`."""
    status = getattr(getattr(error, "response", None), "status_code", None)
    return status or getattr(error, "http_status", None) or getattr(error, "status", None)
