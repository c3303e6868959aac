"""Model errors that a retry cannot cure.

They are permanent failures of the request's step, so `Job.retry` sends the request again unless the handler went on.
A failed step stores only the text of its exception. The model's error is rebuilt from that text, in the first execution
too, so that every execution sees the same one.
"""

from __future__ import annotations

import contextlib
import json
from typing import Any, Final

from pydantic_ai import exceptions

from journal import EffectFailedError
from journal._support.marks import mark_misuse
from journal._support.redaction import split_error
from journal._support.sizes import TEXT_CHARS_MAX

_KINDS: Final = (
    exceptions.ModelContextWindowExceededError,
    exceptions.ModelSchemaTooComplexError,
    exceptions.ModelAuthenticationError,
    exceptions.ModelNotFoundError,
    exceptions.ModelRequestRejectedError,
    exceptions.ContentFilterError,
)
"""Subclasses come first."""
_TEMPORARY_STATUSES: Final = (402, 408, 409, 425, 429)


class ModelRejectedError(Exception):
    """Describes a rejection in one line for each model: the attributes as JSON, and then the body or the message."""

    def __init__(self, error: BaseException) -> None:
        members = _members(error)
        chars_max = (TEXT_CHARS_MAX - len(type(self).__name__) - 2) // len(members) - 1
        super().__init__("\n".join(_describe(member)[:chars_max] for member in members))


def is_rejection(error: BaseException) -> bool:
    """Return whether every model that was tried has refused the request itself."""
    return all(isinstance(member, _KINDS) or _has_final_status(member) for member in _members(error))


def is_model_error(error: BaseException) -> bool:
    """Return whether an exception reports what a provider did, and not a mistake in the application."""
    return isinstance(error, exceptions.ModelAPIError | exceptions.UnexpectedModelBehavior)


def rebuild(failure: EffectFailedError) -> Exception:
    """Return the model's error for a step that raised `ModelRejectedError`. It parks the job unless it is caught."""
    lines = split_error(failure.reason)[1].split("\n")
    members: list[Exception] = [mark_misuse(_parse(line)) for line in lines]
    if len(members) == 1:
        return members[0]
    group: Exception = exceptions.FallbackExceptionGroup("All models from FallbackModel failed", members)
    return group


def _members(error: BaseException) -> list[Any]:
    if isinstance(error, exceptions.FallbackExceptionGroup):
        return [leaf for member in error.exceptions for leaf in _members(member)]
    return [error]


def _has_final_status(error: Any) -> bool:
    if type(error) is not exceptions.ModelHTTPError:  # A subclass has a category, which is more precise.
        return False
    return 400 <= error.status_code < 500 and error.status_code not in _TEMPORARY_STATUSES


def _describe(error: Any) -> str:
    kind = next((kind.__name__ for kind in _KINDS if isinstance(error, kind)), None)
    names = ("status_code", "model_name", "provider_error_code", "provider_error_type")
    fields = {name: value for name in names if (value := getattr(error, name, None)) is not None}
    detail = error.body if "status_code" in fields else error.message
    return f"{json.dumps({'kind': kind, **fields})} {json.dumps(detail, default=str, skipkeys=True)}"


def _parse(line: str) -> Any:
    """Rebuild one error. Masking and truncation may have left invalid JSON, which is then kept as text."""
    try:
        fields, end = json.JSONDecoder().raw_decode(line)
        name = fields.pop("kind")
    except (ValueError, KeyError, AttributeError):
        return exceptions.ModelRequestRejectedError("", line)
    detail = line[end + 1 :]
    with contextlib.suppress(ValueError):
        detail = json.loads(detail)
    kind = next((kind for kind in _KINDS if kind.__name__ == name), None)
    if "status_code" in fields:
        return exceptions.ModelHTTPError.for_category(kind, body=detail, **fields)
    if name == "ContentFilterError":
        return exceptions.ContentFilterError(detail)
    return (kind or exceptions.ModelRequestRejectedError)(message=detail, **fields)
