"""The options of handlers, effects and steps."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from journal._core.log.schemas import Schema
from recovery.retry import Retry


class HandlerSpec(msgspec.Struct, frozen=True):
    """The options of a handler. `schema` decodes its operations."""

    name: str
    stream: str
    schema: Schema
    retry: Retry
    start: str | None = None
    ordered_by: Callable[[Any], Any] | None = None


class Policy(msgspec.Struct, frozen=True):
    """The options of an effect or step that decide what follows a failure."""

    name: str
    is_keyed: bool
    retry: Retry
    not_performed: tuple[type[Exception], ...] = ()
    permanent: tuple[type[Exception], ...] = ()
    on_uncertain: str = "park"
    has_excluded: bool = False
    key_uses_excluded: bool = False
