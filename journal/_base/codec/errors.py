"""Errors about values. Their text has paths and type names, but no content, because it is stored and logged."""

from __future__ import annotations

import re
from typing import Final

from journal._base.support.masking import mask_credentials

Path = tuple[object, ...]
"""The field names, map keys and indexes that lead to a part of a value. `None` stands for an undisclosed key."""

CLEAR_TEXT_PROBLEM: Final = "would be stored in clear text"
CLEAR_TEXT_ADVICE: Final = (
    "leave the secret out, for example with pydantic's Field(exclude=True), or use a plain str to store it anyway"
)

_FIELD_NAME: Final = re.compile(r"[A-Za-z_]{1,40}\d?")


class ValueRejectedError(Exception):
    """Raised when a value would not read back as it was written.

    Attributes:
        problem: What is wrong with the value.
        advice: The ways in which the code that writes the value can fix it.
    """

    def __init__(self, problem: str, *advice: str) -> None:
        super().__init__(problem, *advice)
        self.problem = problem
        self.advice = advice

    def __str__(self) -> str:
        return "; ".join([self.problem, *self.advice])


class TypeMismatchError(Exception):
    """Raised when valid JSON does not match the declared type."""


class AmbiguousClassError(TypeMismatchError):
    """Raised when an event fits several classes with its stored name. The text names the upcast that it needs."""


def format_path(path: Path) -> str:
    """Format a path as `$.lines[0].total`. Hide map keys that do not look like field names, such as addresses."""
    text = "$"
    for step in path:
        if isinstance(step, str) and _FIELD_NAME.fullmatch(step):
            text += f".{step}"
        else:
            text += f"[{step}]" if isinstance(step, int) else "[...]"
    return mask_credentials(text)


def key_path(path: Path, key: object) -> Path:
    """Extend a path by a map key. A key that is not a string is hidden, so that user data is not shown as an index."""
    return (*path, key if isinstance(key, str) else None)


def rejected(value: object, path: Path, problem: str, *advice: str) -> ValueRejectedError:
    """Build the error for one part of a value."""
    return ValueRejectedError(f"value of type {type(value).__name__!r} at {format_path(path)} {problem}", *advice)
