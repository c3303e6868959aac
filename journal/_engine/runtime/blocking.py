"""What `Journal`, `Admin` and `StoreAdmin` share: running a call on a handle in the caller's thread."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Any

from journal._base.primitives.requests import Steps
from journal._base.storage import Reader
from journal._base.support.generics import T
from journal._engine.runtime.handle import Handle
from journal._engine.runtime.iterators import FiniteItems
from journal._engine.runtime.sync_driver import SyncDriver


class BlockingApi:
    """The base of the public classes whose methods block.

    The objects that belong to an `AsyncJournal` have `refuses_event_loop`. Those of `journal.open` don't, because a
    notebook, for example, runs all of its code on an event loop.
    """

    def __init__(self, handle: Handle, *, refuses_event_loop: bool = False) -> None:
        if not isinstance(handle, Handle):
            raise TypeError(
                f"you can't call {type(self).__name__}() yourself. "
                "Open a journal with j = journal.open(path), and use j.admin or j.store."
            )
        self._handle = handle
        self._refuses_event_loop = refuses_event_loop

    def _check_caller(self) -> None:
        """Raise if the calling thread must not block."""
        if not self._refuses_event_loop:
            return
        if asyncio._get_running_loop() is None:  # noqa: SLF001 - exported by asyncio; avoids an exception per call
            return
        raise RuntimeError(
            "this call would block this thread's event loop. Run it with asyncio.to_thread, or await the "
            "AsyncJournal's own method if it has one. If the call returns an iterator, loop over it in that thread too."
        )

    def _checked(self, *, is_write: bool = False) -> Handle:
        """Return the handle, or raise if the caller cannot use it."""
        self._check_caller()
        self._handle.check(is_write=is_write)
        return self._handle

    def _run(self, steps: Steps[T]) -> T:
        return SyncDriver(self._checked()).run(steps)

    def _read(self, function: Callable[..., T], *arguments: Any) -> T:
        self._check_caller()
        return self._handle.read(lambda reader: function(reader, *arguments))

    def _iterate(self, pages: Iterator[list[T]], check: Callable[[Reader], object] = lambda _: None) -> Iterator[T]:
        self._read(check)
        next_page = partial(self._read, lambda _: next(pages, None))
        return FiniteItems(chain.from_iterable(iter(next_page, None)))
