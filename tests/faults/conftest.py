"""Fixtures for the fault tests."""

import os
import pathlib
from collections.abc import Iterator

import hypothesis
import pytest

from tests.faults.crash.support.service import Workspace
from tests.support.processes import ForkServer, Processes

UNTIMED = hypothesis.settings(deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow], print_blob=True)
hypothesis.settings.register_profile("dev", UNTIMED)
hypothesis.settings.register_profile("ci", UNTIMED, derandomize=True, database=None)
hypothesis.settings.register_profile("long", UNTIMED, max_examples=20_000)
hypothesis.settings.load_profile("ci" if os.environ.get("CI") else "dev")


@pytest.fixture(scope="session")
def server() -> Iterator[Processes]:
    with ForkServer() as processes:
        yield processes


@pytest.fixture
def processes(server: Processes) -> Iterator[Processes]:
    """Yield the fork server client, and kill any remaining children after the test."""
    yield server
    server.end()


@pytest.fixture
def workspace(tmp_path: pathlib.Path) -> Workspace:
    return Workspace(str(tmp_path))
