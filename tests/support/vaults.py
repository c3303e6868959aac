"""Databases and master keys for the tests of the vault."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
import sqlalchemy as sa
from cryptography.fernet import Fernet

from tests.support import postgres

OLD_KEY, NEW_KEY, WRONG_KEY = (Fernet.generate_key() for _ in range(3))
DATABASES = ["sqlite", pytest.param("postgresql", marks=pytest.mark.postgres)]


@contextlib.contextmanager
def empty_database(request: pytest.FixtureRequest, directory: Path) -> Iterator[sa.Engine]:
    """Provide an engine for the member of `DATABASES` that is the request's parameter."""
    if request.param == "sqlite":
        engine = sa.create_engine(f"sqlite:///{directory / 'keys.db'}")
    else:
        url = request.getfixturevalue("new_postgres_url")()
        postgres.sql(url, f"CREATE SCHEMA {schema_of(url)}")
        engine = sa.create_engine("postgresql+psycopg://", creator=lambda: postgres.connect(url))
    try:
        yield engine
    finally:
        engine.dispose()


def schema_of(url: str) -> str:
    return url.rpartition("schema=")[2]


def stored_keys(engine: sa.Engine) -> dict[str, bytes | None]:
    with engine.connect() as db:
        return {row.subject: row.key for row in db.exec_driver_sql("SELECT subject, key FROM vault_keys")}
