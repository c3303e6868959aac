"""`Journal` and `AsyncJournal` have the same methods and parameters."""

import inspect
from collections.abc import Callable
from typing import Any

import pytest

import journal
from journal import AsyncJournal, Journal

ITERATORS = {"effects", "follow", "read"}
BLOCKS = {"consumer", "projection"}
METHODS = sorted(name for name, _ in inspect.getmembers(Journal, inspect.isfunction) if not name.startswith("_"))
PROPERTIES = sorted(name for name, _ in inspect.getmembers(Journal, lambda member: isinstance(member, property)))


def parameters(function: Callable[..., Any]) -> list[tuple[str, Any, Any]]:
    return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()]


@pytest.mark.parametrize("name", METHODS)
def test_method_has_the_same_parameters(name: str) -> None:
    assert parameters(getattr(AsyncJournal, name)) == parameters(getattr(Journal, name))


def test_open_async_has_the_same_parameters() -> None:
    assert parameters(journal.open_async) == parameters(journal.open)


@pytest.mark.parametrize("name", METHODS)
def test_method_is_awaited_or_an_async_iterator(name: str) -> None:
    method = getattr(AsyncJournal, name)

    assert inspect.iscoroutinefunction(method) == (name not in ITERATORS | BLOCKS)
    assert not inspect.isasyncgenfunction(method)


def test_async_journal_adds_only_sync_and_aclose() -> None:
    public = {name for name in dir(AsyncJournal) if not name.startswith("_")}

    # `contextlib.aclosing` requires `aclose`.
    assert public == {*METHODS, *PROPERTIES, "sync", "aclose"}
    assert {"path", "journal_id", "admin", "store"} <= set(PROPERTIES)
