"""Copies of the journals that version 0.3 wrote, as a pytest plugin."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal._runtime.handle import import_postgres
from tests.support.old_jobs import FINISHED, SCHEMA
from tests.support.postgres import sql


def load_dump(url: str, source: Path = FINISHED) -> None:
    """Create the PostgreSQL journal as if it had been written in place, by processes that have long been silent."""
    schema = import_postgres("url").parse_url(url).schema
    sql(url, (source / "dump.sql").read_text().replace(SCHEMA, schema))
    sql(url, "UPDATE header SET (object_ids, system_id, timeline, silent_after) = (NULL, NULL, NULL, '0')")


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def new_old_journal(request: pytest.FixtureRequest, tmp_path_factory: Any) -> Callable[..., str]:
    """Return a function that returns the location of another copy of such a journal."""

    def new(source: Path = FINISHED) -> str:
        if request.param == "postgres":
            load_dump(url := request.getfixturevalue("new_postgres_url")(), source)
            return str(url)
        directory: Path = tmp_path_factory.mktemp("old")
        shutil.copy(source / "data.mdb", directory)
        return str(directory)

    return new
