"""Predicts which loads of a command will find an empty stream, such as that of an order which the command creates."""

from __future__ import annotations

from typing import Final, NamedTuple

_STREAK_MIN: Final = 4
"""The empty streams in a row after which we expect another. A wrong guess costs more than a right one saves."""
_LOADS_PER_COMMAND_MAX: Final = 8
"""Only a command's first loads are predicted, so that a loop over many streams doesn't fill the table."""
_STREAKS_MAX: Final = 4_096
"""Enough for hundreds of commands. Only a program that keeps generating functions should reach it."""


class CommandLoad(NamedTuple):
    """One of a command's loads. They are told apart because a command may load an old stream and then a new one.

    Attributes:
        earlier_loads: How many other streams the command has loaded before, in the same run.
    """

    module: str
    command: str
    earlier_loads: int


class EmptyLoads:
    """Counts how many times in a row each load has found an empty stream.

    Threads share it without a lock. A race can only miscount, and the store checks every guess.
    """

    def __init__(self) -> None:
        self._streaks: dict[CommandLoad, int] = {}

    def is_likely_empty(self, load: CommandLoad) -> bool:
        """Return whether a load will probably find an empty stream again."""
        return self._streaks.get(load, 0) >= _STREAK_MIN

    def record(self, load: CommandLoad, *, was_empty: bool) -> None:
        """Count what a load has found in the store."""
        if not was_empty:
            self._streaks.pop(load, None)
        elif load.earlier_loads < _LOADS_PER_COMMAND_MAX:
            if len(self._streaks) >= _STREAKS_MAX:
                self._streaks.clear()
            self._streaks[load] = self._streaks.get(load, 0) + 1
