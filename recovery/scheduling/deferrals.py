"""The events that have left the window although they have not settled.

We keep only the position of such a *deferred* event, and read the event again when its turn comes. The consumer saves a
row for it, so that it survives a restart.
"""

from __future__ import annotations

from typing import Any

from recovery.scheduling.groups import OrderingGroup
from recovery.scheduling.positions import Positions
from recovery.scheduling.window import Window


class Deferrals:
    """The deferred events and their groups.

    Once a group is deferred, so are all its new events, until the group is empty. They would otherwise fill the window.

    Attributes:
        positions: The deferred events. Only this class changes it.
        groups: The deferred groups, likewise.
        changed: The events that were deferred or removed, until the caller empties it.
    """

    def __init__(self, window: Window[Any]) -> None:
        self.positions = Positions()
        self.changed: set[int] = set()
        self._window = window
        self.groups: set[OrderingGroup] = set()

    def add_group(self, group: OrderingGroup) -> None:
        """Defer all events of a group."""
        self.groups.add(group)
        for position in group.positions:
            self.add(position)

    def add(self, position: int) -> None:
        """Defer one event, unless it is already deferred."""
        if position in self._window:
            self._window.remove(position)
        if position not in self.positions:
            self.positions.add(position)
            self.changed.add(position)

    def remove(self, position: int) -> None:
        """Forget an event that has settled."""
        self.positions.discard(position)
        self.changed.add(position)

    def remove_group(self, group: OrderingGroup) -> None:
        """Forget a group that is empty."""
        self.groups.discard(group)
