"""Test doubles for clocks, callbacks and loggers."""

import threading
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

START = 1_700_000_000_000_000_000
"""Initial time of a `Clock`, in nanoseconds since the epoch."""
START_TIME = datetime(2023, 11, 14, 22, 13, 20, tzinfo=UTC)
"""The same time, as the journal returns it."""


class Boom(Exception):
    """An error from user code that leaves the outcome of an effect unknown."""


class Crash(BaseException):
    """Interrupts a call as the death of its process would."""


class Clock:
    """A clock that advances only on request."""

    def __init__(self) -> None:
        self.now = START

    def __call__(self) -> int:
        return self.now

    def advance(self, nanoseconds: int = 1_000) -> int:
        self.now += nanoseconds
        return self.now


class Stub:
    """A callable that records its arguments and returns `answers` in order, repeating the last one.

    An exception is raised and a callable is called with the arguments. A stub with no answers fails if called.
    """

    def __init__(self, *answers: Any) -> None:
        self._answers = answers
        self._lock = threading.Lock()
        self.calls: list[tuple[Any, ...]] = []

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        with self._lock:
            self.calls.append(arguments)
            call_count = len(self.calls)
        assert self._answers, "this must not be called"
        answer = self._answers[min(call_count, len(self._answers)) - 1]
        if isinstance(answer, BaseException):
            raise answer
        return answer(*arguments, **keywords) if callable(answer) else answer

    @property
    def count(self) -> int:
        return len(self.calls)


def unused() -> Stub:
    """Return a stub that fails if called. The journal may catch that failure, so also assert `count == 0`."""
    return Stub()


def raising(error: BaseException) -> Callable[..., Any]:

    def raise_it(*_: Any, **__: Any) -> Any:
        raise error

    return raise_it


class LogLine:
    def __init__(self, level: str, event: str, values: dict[str, Any]) -> None:
        self.level, self.event, self.values = level, event, values
        self.thread = threading.get_ident()

    def __repr__(self) -> str:
        return f"{self.level} {self.event} {self.values}"


class RecordingLogger:
    """A logger with structlog's methods that records each line and passes it to `on_line`."""

    def __init__(self, on_line: Callable[[LogLine], None] | None = None) -> None:
        self.lines: list[LogLine] = []
        self.on_line = on_line

    def _record(self, level: str, event: str, values: dict[str, Any]) -> None:
        line = LogLine(level, event, values)
        self.lines.append(line)
        if self.on_line is not None:
            self.on_line(line)

    def debug(self, event: str, **values: Any) -> None:
        self._record("debug", event, values)

    def info(self, event: str, **values: Any) -> None:
        self._record("info", event, values)

    def warning(self, event: str, **values: Any) -> None:
        self._record("warning", event, values)

    def error(self, event: str, **values: Any) -> None:
        self._record("error", event, values)

    def named(self, event: str) -> list[LogLine]:
        return [line for line in self.lines if line.event == event]

    def only(self, event: str) -> LogLine:
        (line,) = self.named(event)
        return line
