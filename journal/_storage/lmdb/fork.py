"""Tracks the open environments, and closes them in a forked child.

Otherwise the child would keep its parent's locks alive, and could not open the same files itself.
"""

from __future__ import annotations

import threading
import weakref
from typing import Final, Protocol

from journal._support import processes


class Inheritable(Protocol):
    """An object with open files. `Environment` documents the members."""

    identity: tuple[int, int] | None

    def before_fork(self) -> None:
        """Wait for transactions to end, and block new ones."""

    def after_fork(self, *, in_child: bool) -> None:
        """Allow transactions again, or close the files in the child."""


lock: Final = threading.RLock()
"""Held while files are opened or closed, so that a fork sees all of an environment's files or none."""
environments: Final[weakref.WeakSet[Inheritable]] = weakref.WeakSet()


def _before() -> None:
    lock.acquire()
    for environment in list(environments):
        environment.before_fork()


def _after(*, in_child: bool) -> None:
    try:
        for environment in list(environments):
            environment.after_fork(in_child=in_child)
        if in_child:
            environments.clear()
    finally:
        lock.release()


processes.on_fork(before=_before, in_parent=lambda: _after(in_child=False), in_child=lambda: _after(in_child=True))
