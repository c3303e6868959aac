"""Guesses from an HTTP status that a `permanent` exception isn't the answer which a provider has stored under a key.

With `reconcile="repeat"`, such an exception ends the doubt about every attempt, and may start an undo. But an SDK
raises the same class for a decline as for a response that never consulted the key, and so may the application's `run`.

This is the library's only guess about an application's exceptions. It can only leave an outcome unknown, the error then
says so, and the attribute `is_answer` turns it off.
"""

from __future__ import annotations

from typing import Final

from journal._base.support.causes import exception_chain
from journal._base.support.marks import SENT_ONCE, has_mark
from journal._base.support.statuses import ERROR_STATUSES, attribute, error_status

LAST_REFUSAL_STATUS: Final = 451
"""No standard defines a 4xx status above this one. A gateway can send 499 or a 5xx after it has forwarded a request."""
_DECLINED_PAYMENT: Final = 402
_BUSY_STATUSES: Final = (408, 409, 429)
"""An SDK's own retry can get these while the request that it sent first is running, or after that has succeeded."""
TEMPORARY_STATUSES: Final = (401, 407, 421, 423, 425)
"""These concern the credentials, the connection or a lock, and so will pass. A 403 often concerns only one request."""
_TURNED_AWAY_STATUSES: Final = (403, 404, *TEMPORARY_STATUSES)
"""A provider or its gateway can send these without consulting the key."""
_NOT_AN_ANSWER: Final = (
    "not taken as final, because status {status} can hide a request that succeeded; "
    "if this is a real decline, raise an exception whose class has is_answer = True"
)


def is_declared_answer(error: Exception) -> bool:
    """Return whether the application declares that an exception is the answer which is stored under the key."""
    return attribute(error, "is_answer") is True


def find_doubt(error: Exception, *, follows_doubt: bool) -> str | None:
    """Return why an exception may not be the stored answer, or `None` if the journal believes it.

    `follows_doubt` is whether an earlier attempt may have happened.
    """
    if is_declared_answer(error):
        return None
    for link in exception_chain(error):
        status = _status_of(link)
        if status is None:
            continue
        is_repeat = follows_doubt or _was_retried(link)
        if _is_doubtful(status, link, is_listed=link is error, follows_doubt=is_repeat):
            return _NOT_AN_ANSWER.format(status=int(status))
    return None


def _is_doubtful(status: int, error: BaseException, *, is_listed: bool, follows_doubt: bool) -> bool:
    """Return whether a status may hide a success. `is_listed` is false if its error only led to the listed one."""
    if status > LAST_REFUSAL_STATUS:
        return True
    if not follows_doubt:
        return status in _BUSY_STATUSES and not has_mark(error, SENT_ONCE)
    if is_listed:  # A client's own class covers many causes. For example, Adyen answers 422 for "in progress".
        return status != _DECLINED_PAYMENT
    return status in _BUSY_STATUSES or status in _TURNED_AWAY_STATUSES


def _status_of(error: BaseException) -> int | None:
    """Return the HTTP status in the error of a common client or SDK, or `None` if it has none."""
    response = attribute(error, "response")
    status = error_status(response) or error_status(error)
    match response:
        case {"ResponseMetadata": {"HTTPStatusCode": int(botocore_status)}} if botocore_status in ERROR_STATUSES:
            return status or botocore_status
    return status


def _was_retried(error: BaseException) -> bool:
    """Return whether botocore says that it had sent the request before.

    AWS throttles with status 400, so the status alone doesn't show that an error may follow a success.
    """
    match attribute(error, "response"):
        case {"ResponseMetadata": {"RetryAttempts": int(retries)}}:
            return retries > 0
    return False
