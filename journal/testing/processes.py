"""Runs a function in a new process group, with a timeout."""

from __future__ import annotations

import os
import traceback
from collections.abc import Callable
from functools import partial
from typing import NoReturn

import msgspec

from journal._base.support import process_groups
from journal._base.support.redaction import LIBRARY_DIRECTORY
from journal.testing.memory import temporary_directory

Write = Callable[[str], None]
"""Sends text to the parent without buffering, so that it survives SIGKILL."""


class ProcessResult(msgspec.Struct, frozen=True):
    """The result of `run_in_child`. A negative `status` is the number of the signal that killed the child."""

    status: int
    output: str
    timed_out: bool


def run_in_child(function: Callable[[Write], object], timeout: float) -> ProcessResult:
    """Call `function` in a child process for at most `timeout` seconds, then kill all processes that it started.

    `function` receives a function with which it can send text to the parent. The result has that text as `output`, and
    the exit `status`. The status is 0 if the function returns. If it raises, the status is 1 and the output has the
    traceback.
    """
    with temporary_directory() as directory:
        path = directory / "output"  # a pipe would be held open by the child's own children
        with path.open("ab") as file:
            status, timed_out = process_groups.fork_group(
                partial(_child_main, function, file.fileno()), timeout, file.fileno()
            )
        return ProcessResult(status, path.read_bytes().decode(errors="replace"), timed_out)


def format_error(error: BaseException) -> str:
    """Format a traceback without this library's frames, except for the frame that raised."""
    summary = traceback.TracebackException.from_exception(error)
    link: traceback.TracebackException | None = summary
    while link is not None:
        link.stack[:-1] = [frame for frame in link.stack[:-1] if not frame.filename.startswith(LIBRARY_DIRECTORY)]
        link = link.__cause__ or link.__context__
    return "".join(summary.format())


def _child_main(function: Callable[[Write], object], output: int) -> NoReturn:
    def write(text: str) -> None:
        os.write(output, text.encode(errors="replace"))

    status = 1
    try:
        function(write)
        status = 0
    except BaseException as error:  # noqa: BLE001 - reported by the parent
        write(format_error(error))
    finally:
        os._exit(status)
