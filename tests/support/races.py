"""Runs the action of another process at one point of the library's code."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from journal import Journal
from tests.support.threads import BackgroundCall


class Races:
    """Each action runs once, in its own thread. The library's code waits for it.

    Attributes:
        pending: The names of the functions whose actions have not run yet.
    """

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.pending: list[str] = []
        self._patch = patch

    def before(self, owner: Any, name: str, action: Callable[[], object]) -> None:
        """Run `action` before the next call of a function of a module, class or object."""
        original = getattr(owner, name)

        def intercept(*arguments: Any, **options: Any) -> Any:
            self._run_once(name, action)
            return original(*arguments, **options)

        self._replace(owner, name, intercept)

    def after(self, owner: Any, name: str, action: Callable[[], object]) -> None:
        """Run `action` when the next call of a function has returned."""
        original = getattr(owner, name)

        def intercept(*arguments: Any, **options: Any) -> Any:
            result = original(*arguments, **options)
            self._run_once(name, action)
            return result

        self._replace(owner, name, intercept)

    def before_commit(self, j: Journal, action: Callable[[], object]) -> None:
        """Run `action` before a sync handle's next commit, and so after the reads that have led to that commit."""
        self.before(j._handle.group, "commit", action)

    def _replace(self, owner: Any, name: str, intercept: Callable[..., Any]) -> None:
        self.pending.append(name)
        self._patch.setattr(owner, name, intercept)

    def _run_once(self, name: str, action: Callable[[], object]) -> None:
        if name in self.pending:
            self.pending.remove(name)
            BackgroundCall(action).result()


@pytest.fixture
def races(monkeypatch: pytest.MonkeyPatch) -> Iterator[Races]:
    yield (races := Races(monkeypatch))
    assert races.pending == [], "the race did not happen"
