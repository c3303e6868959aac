"""Tells whether a handler is cleaning up, so that `Cancelled` does not take the place of a call that undoes an effect."""

from __future__ import annotations

import functools
import inspect
import io
import itertools
import linecache
import sys
import tokenize
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

_LAYOUT_TOKENS: Final = (tokenize.NL, tokenize.COMMENT, tokenize.INDENT, tokenize.DEDENT)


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
    """Read the files of a handler and of all imported modules, before a deployment can replace them.

    Raise `ValueError` if the handler's own file is not available.
    """
    for name in sys.modules.copy():
        _read_module(name)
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
    _read_file(filename)


@functools.cache
def _read_module(name: str) -> None:
    filename = inspect.getattr_static(sys.modules.get(name), "__file__", None)  # `getattr` would load a lazy module.
    if isinstance(filename, str) and filename.endswith(".py"):
        _read_file(filename)


@functools.cache
def _read_file(filename: str) -> str:
    """Return the text that a file had at the first call. It is empty if it is unavailable or has no `finally`."""
    try:
        with tokenize.open(filename) as file:
            text = file.read()
    except (OSError, SyntaxError, ValueError):  # `linecache` also knows zip archives and interactive sessions.
        text = "".join(linecache.getlines(filename))
    return text if "finally" in text else ""


def _stack() -> set[FrameType]:
    return {frame for frame, _ in traceback.walk_stack(inspect.currentframe())}


def _cleans_up(frame: FrameType) -> bool:
    code = frame.f_code
    return code.co_name in ("__exit__", "__aexit__") or frame.f_lineno in _finally_lines(code.co_filename)


@functools.cache
def _finally_lines(filename: str) -> set[int]:
    """Return the numbers of the lines in a file's `finally` blocks. There are none if its source is unavailable."""
    # Before Python 3.11.8 and 3.12.2, `ast.parse` can raise `SystemError` if another thread calls it too.
    source = io.StringIO(_read_file(filename))
    try:
        tokens = [token for token in tokenize.generate_tokens(source.readline) if token.type not in _LAYOUT_TOKENS]
    except (SyntaxError, tokenize.TokenError):  # The code was generated from a template, or the file has changed.
        return set()
    lines = set()
    block_column = None
    for previous, token in itertools.pairwise(tokens):
        line, column = token.start
        if previous.type == tokenize.NEWLINE and (block_column is None or column <= block_column):
            block_column = column if token.string == "finally" else None
        if block_column is not None:
            lines.add(line)
    return lines
