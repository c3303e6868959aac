"""A supervisor for each store."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.chaos.supervisor import Supervisor
from tests.support.processes import Processes


@pytest.fixture
def supervisor(processes: Processes, tmp_path: Path) -> Iterator[Supervisor]:
    with Supervisor(processes, tmp_path) as started:
        yield started


@pytest.fixture
def postgres_supervisor(new_cluster: object, processes: Processes, tmp_path: Path) -> Iterator[Supervisor]:
    """Yield a supervisor with its own servers. `new_cluster` deselects the test if PostgreSQL isn't installed."""
    with Supervisor(processes, tmp_path, "postgres") as started:
        yield started
