"""The modules of the PostgreSQL store, for tests that must be importable without psycopg."""

import importlib
from typing import Any

from journal._base.support.imports import late_import
from journal._engine.runtime.paths import requiring_postgres


def import_postgres(module: str) -> Any:
    with requiring_postgres(), late_import():
        return importlib.import_module(f"journal._backends.postgres.{module}")
