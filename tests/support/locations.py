"""Unused locations on each store, as a pytest plugin."""

from collections.abc import Callable

import pytest


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def new_journal_location(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Callable[[], str]:
    """Return a function that returns an unused location, for each store."""
    if request.param == "postgres":
        new_url: Callable[[], str] = request.getfixturevalue("new_postgres_url")
        return new_url
    return lambda: str(tmp_path_factory.mktemp("journal"))
