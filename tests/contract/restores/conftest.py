import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.restores import Shop


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def targets(request: pytest.FixtureRequest, tmp_path: Path) -> list[Any]:
    """Return the locations for two restores. The first is on the store under test."""
    first = request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "first"
    return [first, tmp_path / "second"]


@pytest.fixture
def shop(targets: list[Any], tmp_path: Path) -> Iterator[Shop]:
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, targets)
