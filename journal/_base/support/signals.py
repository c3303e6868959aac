"""The signals that end this process: a request to exit, and a broken pipe."""

from __future__ import annotations

import errno
import os
import select
import signal
import sys
from typing import Any


def has_sigterm_handler() -> bool:
    """Return whether this process handles `SIGTERM`, rather than ignoring it or ending at once."""
    return signal.getsignal(signal.SIGTERM) not in (signal.SIG_DFL, signal.SIG_IGN)


def request_exit() -> None:
    """Send this process `SIGTERM`, or `SIGINT` if only that has a handler, so that its running work can finish."""
    can_interrupt = callable(signal.getsignal(signal.SIGINT))
    number = signal.SIGINT if can_interrupt and not has_sigterm_handler() else signal.SIGTERM
    if sys.platform == "win32":  # There, `os.kill` would end the process without calling a handler.
        signal.raise_signal(number)
    else:  # Unlike `raise_signal`, this wakes the main thread.
        os.kill(os.getpid(), number)


def set_sigpipe(handler: Any) -> Any:
    """Set the handler of SIGPIPE, if there is such a signal, and return the previous one."""
    if sys.platform != "win32":
        handler = signal.signal(signal.SIGPIPE, handler)
    return handler


def is_broken_pipe(error: OSError) -> bool:
    """Return whether a write failed because the reader closed the pipe."""
    return error.errno in (errno.EPIPE, errno.EINVAL if sys.platform == "win32" else errno.EPIPE)


def exit_on_broken_pipe() -> None:
    """Wait for the reader of stdout to close its pipe, and raise SIGPIPE. Only Linux detects that without a write."""
    if sys.platform == "linux":
        output = select.poll()
        output.register(sys.stdout, 0)  # errors and hangups are reported even with an empty event mask
        if any(events & (select.POLLERR | select.POLLHUP) for _, events in output.poll()):
            signal.raise_signal(signal.SIGPIPE)
