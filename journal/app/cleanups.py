"""Tells whether a handler is cleaning up, so that `Cancelled` does not take the place of a call that undoes an effect."""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
import sys
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Any


class Cleanup:
    """Create it when the handler starts, so that it ignores a cleanup around the handler, as around `App.recover`."""

    def __init__(self) -> None:
        self._outer_error = sys.exception()
        self._outer_frames = _stack()

    def is_in_progress(self) -> bool:
        """Return whether the current code handles an exception, is in a `finally` block, or is leaving a `with`."""
        if sys.exception() not in (None, self._outer_error):
            return True
        return any(map(_cleans_up, _stack() - self._outer_frames))


def read_source(handler: Callable[..., Any]) -> None:
    """Read a handler's file before a deployment can replace it. Raise `ValueError` if it is not available."""
    function = inspect.unwrap(handler)
    try:
        filename = inspect.getfile(function)
    except TypeError:  # The handler is a callable object.
        return
    has_source = linecache.getlines(filename, getattr(function, "__globals__", None))  # This also reads a zip archive.
    if not has_source and not filename.startswith("<"):  # Such a name is that of an interactive session.
        raise ValueError(
            f'on_cancel="raise" needs the source file {filename} to recognize `finally` blocks; '
            "deploy it with the compiled code"
        )
    _finally_lines(filename)


def _stack() -> set[FrameType]:
    return {frame for frame, _ in traceback.walk_stack(inspect.currentframe())}


def _cleans_up(frame: FrameType) -> bool:
    code = frame.f_code
    return code.co_name in ("__exit__", "__aexit__") or frame.f_lineno in _finally_lines(code.co_filename)


@functools.cache
def _finally_lines(filename: str) -> set[int]:
    """Return the numbers of the lines in a file's `finally` blocks. There are none if its source is unavailable."""
    try:
        tree = ast.parse("".join(linecache.getlines(filename)))
    except SyntaxError:  # The code was generated from a template, or the file has changed.
        return set()
    statements = [statement for node in ast.walk(tree) for statement in getattr(node, "finalbody", ())]
    return {line for statement in statements for line in range(statement.lineno, statement.end_lineno + 1)}
