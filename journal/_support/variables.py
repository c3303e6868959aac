"""Context variables that are set for the duration of a block."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar

from journal._support.contexts import context_manager
from journal._support.generics import T


@context_manager
def setting(variable: ContextVar[T], value: T) -> Iterator[None]:
    """Set a context variable until the block ends. The block may be in a coroutine."""
    token = variable.set(value)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # The garbage collector closes a coroutine in another context.
            variable.reset(token)
