"""The type variables that several modules share, and a generic alias."""

from collections.abc import Callable, Generator
from typing import Any, ParamSpec, TypeVar

T = TypeVar("T")
P = ParamSpec("P")
Method = TypeVar("Method", bound=Callable[..., Any])

Answered = Generator[Any, T, T]
"""A generator that yields one request and returns the driver's answer."""
