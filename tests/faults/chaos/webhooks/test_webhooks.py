"""Short campaigns. Use `python -m tests.faults.chaos.webhooks` for a long one."""

from pathlib import Path

import pytest

from tests.faults.chaos.webhooks.campaign import generate, run
from tests.support.platforms import needs_fork
from tests.support.replication import replicated_server

pytestmark = [pytest.mark.slow, needs_fork]


@pytest.mark.parametrize("consumers", [0, 2])
def test_requests_are_sent_once_and_in_order_through_kills(tmp_path: Path, consumers: int) -> None:
    run(tmp_path, str(tmp_path / "journal"), generate(30), kills=6, consumers=consumers)


@pytest.mark.usefixtures("new_cluster")  # Deselects the test if PostgreSQL is not installed.
def test_requests_are_sent_once_and_in_order_through_a_failover(tmp_path: Path) -> None:
    with replicated_server() as (url, fail_over):
        run(tmp_path, url, generate(16), kills=3, consumers=2, fail_over=fail_over)
