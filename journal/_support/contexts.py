"""Context managers through which an application's exception can pass.

`contextlib.contextmanager` assigns to the `__traceback__` of such an exception. If that is a frozen dataclass, the
caller gets a `FrozenInstanceError` instead.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Generator, Iterator
from contextlib import ContextDecorator
from types import TracebackType
from typing import Any, Generic

from journal._support.generics import P, T


def context_manager(function: Callable[P, Iterator[T]]) -> Callable[P, GeneratorContext[T]]:
    """Act like `contextlib.contextmanager`, but never assign to an exception."""

    @functools.wraps(function)
    def create(*arguments: P.args, **options: P.kwargs) -> GeneratorContext[T]:
        return GeneratorContext(functools.partial(function, *arguments, **options))

    return create


class GeneratorContext(ContextDecorator, Generic[T]):
    """Runs a new generator up to its only `yield` before a block, and to its end afterwards."""

    def __init__(self, start: Callable[[], Any]) -> None:
        self._start = start

    def __enter__(self) -> T:
        generator: Generator[T] = self._start()
        self._generator = generator
        return next(generator)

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
