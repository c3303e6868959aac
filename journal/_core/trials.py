"""Marks the code of a handler that `App.check` is replaying, which must not write to the journal."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

before_write: Final[ContextVar[Callable[[str], None] | None]] = ContextVar("journal_trial", default=None)
"""In `App.check`, a function that takes a journal's ID. It raises `Suspended` if that is the journal of the job."""
