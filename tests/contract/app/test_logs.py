"""An app warns if its logs are dropped."""

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog

import journal


@pytest.fixture
def default_structlog() -> Iterator[None]:
    structlog.reset_defaults()
    yield
    structlog.reset_defaults()


@pytest.mark.lmdb
@pytest.mark.usefixtures("default_structlog")
@pytest.mark.parametrize("setup", ["app", "no structlog", "own logger", "info enabled", "in memory"])
def test_only_bypassed_structlog_gets_a_warning(path: Path, caplog: pytest.LogCaptureFixture, setup: str) -> None:
    if setup != "no structlog":
        structlog.configure()
    if setup == "info enabled":
        caplog.set_level(logging.INFO)
    logger = logging.getLogger("shop") if setup == "own logger" else None
    app = journal.App(":memory:" if setup == "in memory" else path, logger=logger)
    app.journal.append("orders", 1, op_id="1")
    app.close()

    assert ("logs_dropped" in caplog.text) == (setup == "app")
