"""Everything that an `App` declares."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

import msgspec

from journal.app.decorators import EffectDefinition
from journal.app.functions import Function
from journal.app.session import Sessions
from journal.values import JobInfo


class Registry(msgspec.Struct):
    """An app's decorated functions and hooks. `declared` has the result of `declaration()` for each effect and step."""

    sessions: Sessions
    handlers: dict[str, Function] = {}
    effects: dict[str, EffectDefinition] = {}
    declared: set[str] = set()
    hooks: list[Callable[[JobInfo], contextlib.AbstractContextManager[Any]]] = []
    lookup_hooks: list[Callable[[], contextlib.AbstractContextManager[Any]]] = []
    retention_seconds: float | None = None
