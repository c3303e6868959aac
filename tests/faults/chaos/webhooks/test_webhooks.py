"""Short campaigns of the webhook service."""

import pytest

from tests.faults.chaos.supervisor import Supervisor
from tests.faults.chaos.webhooks.campaign import generate, run
from tests.support.platforms import needs_fork

pytestmark = [pytest.mark.slow, needs_fork]


@pytest.mark.parametrize("consumers", [0, 2])
def test_requests_are_sent_once_and_in_order_through_kills(supervisor: Supervisor, consumers: int) -> None:
    run(supervisor, generate(30), kills=6, consumers=consumers)


def test_requests_are_sent_once_and_in_order_through_a_failover(postgres_supervisor: Supervisor) -> None:
    run(postgres_supervisor, generate(16), kills=3, consumers=2)
