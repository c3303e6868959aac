"""An event kills its process while the consumer reads on."""

import signal
import time
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent
from tests.support.live_payments import Payments, append, open_with, wait_for_cursor
from tests.support.processes import KILLED, Processes, crash, receive_from_parent, send_to_parent

pytestmark = pytest.mark.slow

POISON = "eve/charge"


def consume(api: str, location: str, payments: Payments) -> None:
    def run_poison() -> int:
        send_to_parent("running")
        if receive_from_parent() == "crash":
            crash()
        return payments.provider.deliver(POISON)

    def intents(event: Committed) -> list[Intent]:
        if event.op_id == POISON:
            return [Intent(POISON, run_poison, idempotent="forever")]
        return payments.intents(event)

    with open_with(api, location) as j, payments.consumer(j, intents=intents):
        signal.pause()


@pytest.mark.parametrize("api", ["sync", "async"])
def test_event_that_has_killed_three_processes_runs_alone(processes: Processes, tmp_path: Path, api: str) -> None:
    location, payments = str(tmp_path / "journal"), Payments(tmp_path)
    interrupted = ["bob/charge", "cat/charge", "dan/charge"]
    with journal.open(location, create=True) as j:
        worker = processes.start(consume, api, location, payments)
        payments.start(j, "ann/charge")
        append(j, POISON, "eve/refund")
        for name in interrupted:
            assert worker.receive() == "running"
            payments.start(j, name)
            worker.send("crash")
            assert worker.wait() == KILLED
            worker = processes.start(consume, api, location, payments)

        assert worker.receive() == "running"
        last = append(j, "fay/charge")
        time.sleep(0.2)  # This gives the consumer time to read on.
        assert j.head() == last
        assert payments.provider.lookups("dan/charge") == []
        worker.send("succeed")
        wait_for_cursor(j, last)

        expected = ["ann/charge", *interrupted, POISON, "eve/refund", "fay/charge"]
        assert [name for name, _ in payments.provider.received()] == expected
        assert {record.key for record in j.effects(phase="accepted")} == set(expected)
        assert list(j.store.verify()) == []
