"""What the journal needs from a tracing library, so that only `journal.contrib.opentelemetry` has to import one."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final

TRACEPARENT: Final = "traceparent"
"""The key of an event's metadata that names a span, in the format of W3C Trace Context."""


class Tracing(ABC):
    """Carries a trace from the code that stores an event to the code that handles it."""

    @abstractmethod
    def current(self) -> dict[str, str]:
        """Return the metadata that names the current span. It is empty outside a span."""

    @abstractmethod
    def join(self, traceparent: str) -> Callable[[], None]:
        """Make a stored span the current one, unless the value is malformed. Return the function that undoes this."""

    @abstractmethod
    def start_timer_trace(self, traceparent: str, *, stream: str, op_id: str) -> dict[str, str]:
        """Start a trace for a timer's event, with a link to a stored span. Return the metadata that names its root."""


def tracing_of(logger: object) -> Tracing | None:
    """Return the tracing that the `logger` option provides, if any."""
    tracing = getattr(logger, "_journal_tracing", None)
    return tracing if isinstance(tracing, Tracing) else None  # Some loggers have a method for every name.
