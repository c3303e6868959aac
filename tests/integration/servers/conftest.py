from collections.abc import Iterator
from pathlib import Path

import pytest

from .support import Provider, Server


@pytest.fixture
def provider() -> Iterator[Provider]:
    provider = Provider()
    yield provider
    provider.close()


@pytest.fixture
def server(tmp_path: Path, provider: Provider) -> Iterator[Server]:
    """Provide a server that is not yet started. Afterwards, check its log for leaked tasks and ignored errors."""
    server = Server(tmp_path, provider)
    yield server
    server.close()
    warnings = ("never retrieved", "never awaited", "Exception ignored", "was destroyed")
    assert [line for line in server.log().splitlines() if any(warning in line for warning in warnings)] == []
