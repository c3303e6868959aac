"""The base class of `Journal` and `AsyncJournal`."""

from __future__ import annotations

from typing import NoReturn

from journal._engine.runtime.handle import Handle


class JournalBase:
    """The members that `Journal` and `AsyncJournal` share."""

    def __init__(self, handle: Handle) -> None:
        if not isinstance(handle, Handle):
            raise TypeError("use journal.open(path) or journal.open_async(path) to open a journal")
        self._handle = handle
        self._store = handle.store
        self._ctx = handle.ctx

    def __reduce__(self) -> NoReturn:
        raise TypeError("an open journal cannot be pickled or copied. Pass its path and open it in the other process.")

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path!r}{' (closed)' if self._handle.in_flight.is_closing else ''}>"

    @property
    def path(self) -> str:
        """Where the journal is stored: an absolute directory path, a PostgreSQL URL without password, or ":memory:"."""
        return self._store.location

    @property
    def closed(self) -> bool:
        """Whether you have to open the journal again before you can use it in this process.

        It's true after `close`, in a forked child, and once the journal has run into a `JournalClosedError`, for
        example after a disk error. It stays false during an outage of PostgreSQL and never waits for the server, which
        makes it suitable for a liveness probe.
        """
        return self._handle.is_closed()

    @property
    def journal_id(self) -> str:
        """A random ID that the journal got when it was created, as 32 hexadecimal digits."""
        return self._store.journal_id
