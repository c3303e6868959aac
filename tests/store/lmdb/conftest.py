import contextlib
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from journal._backends.lmdb.store import LmdbStore
from tests.support.golden import GOLDEN
from tests.support.lmdb_files import OpenStore


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "journal"


@pytest.fixture
def golden(path: Path) -> Path:
    """Put a copy of the golden journal at `path`."""
    path.mkdir()
    shutil.copyfile(GOLDEN / "data.mdb", path / "data.mdb")
    return path


@pytest.fixture
def open_store(path: Path) -> Iterator[OpenStore]:
    defaults = {"readonly": False, "create": True, "map_size": 2**20, "max_size": None, "wait_timeout": 0}
    with contextlib.ExitStack() as stack:

        def open_store(directory: Path = path, **options: Any) -> LmdbStore:
            options = defaults | options
            return stack.enter_context(contextlib.closing(LmdbStore(str(directory), clock=time.time_ns, **options)))

        yield open_store


@pytest.fixture
def store(open_store: OpenStore) -> LmdbStore:
    return open_store()
