"""Progress bars for long-running commands."""

from __future__ import annotations

import contextlib
import os
import stat
import sys
import time
from collections.abc import Callable, Iterator
from typing import Final

from rich.console import Console
from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    ProgressColumn,
    TaskProgressColumn,
    TextColumn,
    TimeElapsedColumn,
)

ProgressCallback = Callable[[int], None]
"""Called with the number of items completed so far."""
_Update = Callable[[int, int | None], None]

_UPDATE_SECONDS: Final = 0.1
"""Limits the update rate, because updating the bar costs more than processing a record."""


@contextlib.contextmanager
def progress(description: str, total: int | None = None, *, hidden: bool = False) -> Iterator[ProgressCallback]:
    """Show a progress bar on stderr, and yield a callback that updates it.

    The bar is also hidden if stderr is not a terminal, or if stdout is a pipe, because a pager may be using the terminal.
    """
    with _bar(description, total, TaskProgressColumn(), hidden=hidden) as update:
        yield lambda done: update(done, total)


@contextlib.contextmanager
def counted_progress(description: str, *, hidden: bool = False) -> Iterator[_Update]:
    """Act like `progress`, but show a count. The callback also takes the total."""
    with _bar(description, None, MofNCompleteColumn(), hidden=hidden) as update:
        yield update


@contextlib.contextmanager
def _bar(description: str, total: int | None, amount: ProgressColumn, *, hidden: bool) -> Iterator[_Update]:
    if hidden or not sys.stderr.isatty() or _is_piped():
        yield lambda _done, _total: None
        return
    columns = (TextColumn("{task.description}"), BarColumn(), amount, TimeElapsedColumn())
    console = Console(stderr=True, soft_wrap=True)  # Let the terminal wrap long lines.
    bar = Progress(*columns, console=console, transient=True, redirect_stdout=sys.stdout.isatty())
    with bar:
        task = bar.add_task(description, total=total)
        next_at = 0.0

        def on_progress(done: int, total: int | None) -> None:
            nonlocal next_at
            now = time.monotonic()
            if now >= next_at:
                next_at = now + _UPDATE_SECONDS
                bar.update(task, completed=done, total=total)

        yield on_progress


def _is_piped() -> bool:
    try:
        mode = os.fstat(sys.stdout.fileno()).st_mode
    except (OSError, ValueError):  # stdout is closed or has no file descriptor.
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)
