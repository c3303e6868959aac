import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from journal import App
from journal.app import decorators
from journal.app._engine.running import branches, path as path_checks, withholding
from journal.app.worker import runner
from tests.support.service import Site


@pytest.fixture
def site(path: Any) -> Iterator[Site]:
    yield from verified_site(path)


@pytest.fixture
def cluster(empty_postgres_journal: str) -> Iterator[Site]:
    """Provide a site whose releases can run at the same time. On LMDB, each would need its own process."""
    yield from verified_site(empty_postgres_journal)


def verified_site(location: Any) -> Iterator[Site]:
    with contextlib.closing(Site(location)) as site:
        yield site
        assert list(site.deploy().journal.verify()) == []


@pytest.fixture
def app(site: Site) -> App:
    return site.app


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the second for which an execution waits for its branches. Use it only if that wait has to expire."""
    for module in (decorators, withholding, branches, path_checks, runner):
        monkeypatch.setattr(module, "QUIET_SECONDS", 0.05)
