"""The requests that the walker yields. Its caller performs each one, and sends the result or throws the exception."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, TypeVar

import msgspec

T = TypeVar("T")

Steps = Generator[Any, Any, T]
"""A generator that yields requests and returns a `T`. The type of each answer depends on its request."""


class Callback(msgspec.Struct, frozen=True):
    """Call a function that may run application code but has no effect, such as a policy."""

    function: Callable[..., Any]
    arguments: tuple[object, ...]


class Spawn(msgspec.Struct, frozen=True):
    """Run `steps` concurrently, even beyond the end of the requesting generator. `Join` identifies it by `tag`."""

    steps: Steps[object]
    tag: object


class Join(msgspec.Struct, frozen=True):
    """Wait for any spawned generator to end, and send its tag and its exception or `None`."""
