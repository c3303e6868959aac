"""Imports that cannot happen at startup."""

from __future__ import annotations

import importlib
import sys
import threading
from typing import Any, Final

from journal._support import processes

_lock: Final = threading.RLock()
processes.on_fork(before=_lock.acquire, in_parent=_lock.release, in_child=_lock.release)


def import_late(name: str) -> Any:
    """Import a module, and block `fork` meanwhile. A child forked during an import would deadlock on that module."""
    with _lock:
        return importlib.import_module(name)


def is_instance(value: object, module: str, *classes: str) -> bool:
    """Return whether `value` is an instance of a class from an optional module, without importing the module."""
    return any(isinstance(value, getattr(sys.modules.get(module), name, ())) for name in classes)
