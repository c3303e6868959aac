"""The `Journal` behind `App.journal`."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from journal.sync import Journal


class AppJournal(Journal):
    """Passes each call to the journal that an app has open in this process at that time.

    An app opens another handle after a storage failure, a fork or `close`, and callers may keep this object for longer.
    `path` and `journal_id` are those of the last handle, so that they can be read while the journal cannot be opened.
    """

    last: Journal

    def __init__(self, current: Callable[[], Journal], close: Callable[[], None]) -> None:
        self._current = current
        self._close = close

    def __getattr__(self, name: str) -> Any:
        if name not in ("_handle", "_store", "_ctx"):
            raise AttributeError(f"'Journal' object has no attribute {name!r}", name=name, obj=self)
        return getattr(self._current(), name)

    def __repr__(self) -> str:
        return repr(self.last)

    @property
    def path(self) -> str:
        """Where the journal is stored."""
        return self.last.path

    @property
    def journal_id(self) -> str:
        """The journal's random ID."""
        return self.last.journal_id

    def close(self) -> None:
        """Close the app's handle in this process, if it has one."""
        self._close()


def _forward(name: str) -> Callable[..., Any]:
    """Return a method that makes its whole call on one handle. An intent must name the handle that commits it."""

    @functools.wraps(getattr(Journal, name))
    def method(self: AppJournal, /, *arguments: Any, **options: Any) -> Any:
        return getattr(self._current(), name)(*arguments, **options)

    return method


for _name in vars(Journal).keys() - vars(AppJournal).keys():
    if not _name.startswith("_"):
        setattr(AppJournal, _name, _forward(_name))
