"""Runs the action of another process between the reads that allow an attempt and the commit of its intent.

Unlike `Races.before_commit`, these helpers work with both APIs, and don't depend on how many commits come first.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any
from unittest import mock

from journal._base.codec.keys import decode_key
from journal._base.format.records import INTENT, StoredEffectEvent
from journal._base.storage import Pending
from tests.support.threads import BackgroundCall

_IS_ACTION = ContextVar("is_action", default=False)


@contextmanager
def before_intent(j: Any, name: str, action: Callable[[], object], *, attempt: int = 1) -> Iterator[None]:
    """Run `action` once, before a handle commits the intent of an attempt at the effect with `name` in its key."""
    calls: list[BackgroundCall[object]] = []

    def intercept(writes: list[Pending]) -> None:
        if not calls and any(_has_intent(write, name, attempt) for write in writes):
            calls.append(_run(action))

    with _intercept_commits(j, intercept):
        yield
    assert calls, "the race did not happen"
    calls[0].result()  # Inside the commit, the library could have swallowed the action's error.


@contextmanager
def before_each_commit(j: Any, action: Callable[[], object]) -> Iterator[None]:
    """Run `action` before every commit of a handle, except for the commits of the actions themselves."""
    calls: list[BackgroundCall[object]] = []
    with _intercept_commits(j, lambda _: calls.append(_run(action))):
        yield
    assert calls, "the race did not happen"
    for call in calls:
        call.result()


def _run(action: Callable[[], object]) -> BackgroundCall[object]:
    def act() -> object:
        _IS_ACTION.set(True)
        return action()

    return BackgroundCall(act).join()


def _intercept_commits(j: Any, intercept: Callable[[list[Pending]], None]) -> Any:
    group = j._handle.group
    commit = group.commit

    def intercept_and_commit(writes: list[Pending], *arguments: Any) -> None:
        if not _IS_ACTION.get():
            intercept(writes)
        commit(writes, *arguments)

    return mock.patch.object(group, "commit", intercept_and_commit)


def _has_intent(write: Pending, name: str, attempt: int) -> bool:
    for record in getattr(write.request, "records", ()):
        if isinstance(record, StoredEffectEvent) and record.phase is INTENT and record.attempts == attempt:
            key = decode_key(record.key)
            if name in (key if isinstance(key, tuple) else [key]):
                return True
    return False
