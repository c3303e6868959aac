"""Signal handling and logging for the commands that run a worker as the whole process."""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
_EXIT_SECONDS: Final = 5
"""The time after the shutdown timeout for releasing the jobs and for exit handlers, such as an error tracker's."""


@contextlib.contextmanager
def stop_signals(shutdown_seconds: float) -> Iterator[Callable[[], None]]:
    """Yield a function that waits for SIGINT or SIGTERM. A second signal in the block ends the process at once.

    After a signal, the process ends soon after `shutdown_seconds`, even if Python would wait for a thread of the
    application, as it does for each thread of a `ThreadPoolExecutor`.
    """
    received: list[int] = []

    def receive(number: int, _: object) -> None:
        received.append(number)
        for each in _STOP_SIGNALS:
            signal.signal(each, signal.SIG_DFL)

    def wait() -> None:
        sys.stdout.flush()
        while not received:
            time.sleep(0.1)
        timer = threading.Timer(min(shutdown_seconds + _EXIT_SECONDS, threading.TIMEOUT_MAX), _exit)
        timer.daemon = True
        timer.start()

    with contextlib.ExitStack() as stack:
        for number in _STOP_SIGNALS:
            stack.callback(signal.signal, number, signal.signal(number, receive))
        yield wait
    sys.stdout.flush()


@contextlib.contextmanager
def default_logging() -> Iterator[None]:
    """Write the info lines that a restore needs to stderr, unless the application has set their handler or level."""
    logger = logging.getLogger("journal")
    with contextlib.ExitStack() as stack:
        has_default_levels = logger.level == logging.NOTSET and logging.root.level == logging.WARNING
        if not logger.hasHandlers() and has_default_levels:
            handler = logging.StreamHandler()
            handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
            logger.addHandler(handler)
            stack.callback(logger.removeHandler, handler)
            logger.setLevel(logging.INFO)
            stack.callback(logger.setLevel, logging.NOTSET)
        if not logger.isEnabledFor(logging.INFO):
            sys.stderr.write(
                "journal: the logger 'journal' drops INFO lines, which a restore needs to avoid repeating effects; "
                "set its level to INFO, unless the app has its own logger\n"
            )
        yield


def _exit() -> None:
    with contextlib.suppress(OSError):  # Another thread may hold the lock of `sys.stderr`.
        os.write(2, b"journal: exiting without the threads that are still running after the shutdown timeout\n")
    os._exit(0)
