"""The modules of the PostgreSQL store, for tests that must be importable without psycopg."""

import importlib
from typing import Any

from journal._engine.runtime.paths import late_postgres_import


def import_postgres(module: str) -> Any:
    with late_postgres_import():
        return importlib.import_module(f"journal._backends.postgres.{module}")
