"""Runs a `sql.ReadModel` named "sales" on a `Journal`, or on the `AsyncJournal` behind a `LoopJournal`."""

import re
from contextlib import AbstractContextManager
from typing import Any

from journal import Retry
from journal.admin import Admin
from journal.contrib.sql import ReadModel
from journal.values.admin import CursorStatus
from tests.support.async_adapter import LoopJournal
from tests.support.threads import wait_until

QUICK = Retry(initial=0.01, maximum=0.05, stuck_after=10**6)


def running(model: ReadModel, j: Any, retry: Retry = QUICK) -> AbstractContextManager[Any]:
    if isinstance(j, LoopJournal):
        return j._enter(model.running(j._journal, retry=retry))
    block: AbstractContextManager[Any] = model.running(j, retry=retry)
    return block


def rebuild(model: ReadModel, j: Any) -> None:
    if isinstance(j, LoopJournal):
        j._loop.run(lambda: model.rebuild_async(j._journal))
    else:
        model.rebuild(j)


def catch_up(model: ReadModel, j: Any) -> None:
    with running(model, j):
        j.wait_for_cursor("sales", j.head())


def status(j: Any) -> CursorStatus:
    admin: Admin = j.admin
    return next(cursor for cursor in admin.status().cursors if cursor.name == "sales")


def wait_for_error(j: Any, pattern: str) -> CursorStatus:
    wait_until(lambda: re.search(pattern, status(j).error or ""))
    return status(j)
