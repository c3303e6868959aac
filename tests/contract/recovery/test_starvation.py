"""Events that keep failing don't keep a consumer from its other work."""

import pytest

from tests.contract.recovery.payroll import Payroll
from tests.support.threads import wait_until


@pytest.mark.slow
def test_resend_goes_before_the_backlog_of_an_outage(payroll: Payroll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.scheduler.TAKES_NEWEST", [False])
    monkeypatch.setattr("recovery.scheduling.breaker.Breaker.probe_at", lambda _: float("inf"))
    backlog = [f"firm-{number} 1" for number in range(8)]
    payroll.freeze(*backlog)
    with payroll.consumer(concurrency=2):
        payroll.decline("ann 1")
        payroll.add(*backlog)
        wait_until(lambda: payroll.admin.status().cursors[0].deferred_events == len(backlog))

    payroll.resend("ann 1")

    # Without probes, only the first two groups in the queue get a turn before the circuit breaker opens again.
    with payroll.consumer(concurrency=2):
        wait_until(lambda: payroll.paid == ["ann 1"])
