"""Context managers through which an application's exception can pass.

`contextlib.contextmanager` assigns to the `__traceback__` of such an exception. If that is a frozen dataclass, the
caller gets a `FrozenInstanceError` instead.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Generator, Iterator
from types import TracebackType
from typing import Generic, cast

from journal._base.support.generics import P, T


def context_manager(function: Callable[P, Iterator[T]]) -> Callable[P, GeneratorContext[T]]:
    """Act like `contextlib.contextmanager`, but never assign to an exception."""

    @functools.wraps(function)
    def create(*arguments: P.args, **options: P.kwargs) -> GeneratorContext[T]:
        return GeneratorContext(cast("Generator[T]", function(*arguments, **options)))

    return create


class GeneratorContext(Generic[T]):
    """Runs a generator up to its only `yield` before a block, and to its end afterwards."""

    def __init__(self, generator: Generator[T]) -> None:
        self._generator = generator

    def __enter__(self) -> T:
        return next(self._generator)

    def __exit__(self, _type: object, error: BaseException | None, traceback: TracebackType | None) -> bool | None:
        if error is None:
            next(self._generator, None)
            return False
        try:
            self._generator.throw(error)
        except StopIteration:  # The generator has handled the exception.
            return True
        except BaseException as raised:
            # Python replaces a `StopIteration` that leaves a generator.
            is_replaced = isinstance(error, StopIteration) and raised.__cause__ is error
            if raised is not error and not is_replaced:
                raise
        error.with_traceback(traceback)  # This removes the generator's frames.
        return False
