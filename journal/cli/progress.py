"""Progress bars for long-running commands."""

from __future__ import annotations

import contextlib
import os
import stat
import sys
from collections.abc import Callable, Iterator

from rich.console import Console
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeElapsedColumn


@contextlib.contextmanager
def progress(description: str, total: int | None = None, *, hidden: bool = False) -> Iterator[Callable[..., None]]:
    """Show a progress bar on stderr, and yield a callback for the number of items done, and optionally the total.

    The bar is also hidden if stderr is not a terminal, or if stdout is a pipe, because a pager may be using the
    terminal.
    """
    if hidden or not sys.stderr.isatty() or _is_piped():
        yield lambda *_: None
        return
    amount = TaskProgressColumn("{task.percentage:>3.0f}% {task.completed}/{task.total}")
    columns = (TextColumn("{task.description}"), BarColumn(), amount, TimeElapsedColumn())
    console = Console(stderr=True, soft_wrap=True)  # Let the terminal wrap long lines.
    with Progress(*columns, console=console, transient=True, redirect_stdout=sys.stdout.isatty()) as bar:
        task = bar.add_task(description, total=total)
        yield lambda done, total=None: bar.update(task, completed=done, total=total)


def _is_piped() -> bool:
    mode = os.fstat(sys.stdout.fileno()).st_mode
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)
