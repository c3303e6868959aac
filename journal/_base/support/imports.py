"""Imports that cannot happen at startup."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Iterator
from typing import Final

from journal._base.support import processes

_lock: Final = threading.RLock()
processes.on_fork(before=_lock.acquire, in_parent=_lock.release, in_child=_lock.release)


def late_import() -> contextlib.AbstractContextManager[object, None]:
    """Block `fork` during a `with` block, which should contain nothing but import statements.

    If another thread forked in the middle of an import, the child would inherit that module's lock without the thread
    that holds it, and would deadlock when it imported the module itself.
    """
    # Return the lock itself. A generator that held it could be left suspended by a KeyboardInterrupt.
    return _lock


@contextlib.contextmanager
def requiring_extra(extra: str) -> Iterator[None]:
    """Name the extra to install if the block fails to find a module.

    No such hint gives a command. We can't know where the library was installed from, and the wrong command would
    install the user's own project, or somebody else's package.
    """
    try:
        yield
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(
            f"{error.name} is not installed. Install effect-journal with its [{extra}] extra.",
            name=error.name,
        ) from error


def is_instance(value: object, module: str, *classes: str) -> bool:
    """Return whether `value` is an instance of a class from an optional module, without importing the module."""
    return any(isinstance(value, getattr(sys.modules.get(module), name, ())) for name in classes)
