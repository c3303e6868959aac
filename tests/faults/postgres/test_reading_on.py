"""Outages, failovers and takeovers while a concurrent consumer runs one event and reads the next ones."""

import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Committed, Intent, Journal
from recovery.halts import Halts
from tests.faults.postgres.audit import Open, Restore
from tests.support.live_payments import NAME, Payments, append, open_with, wait_for_cursor
from tests.support.network import Proxy
from tests.support.postgres import Cluster, sql
from tests.support.postgres_modules import import_postgres
from tests.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_for, wait_until

APIS = ["sync", pytest.param("async", marks=pytest.mark.slow(nightly=True))]
WAIT_TIMEOUT = 0.3


@pytest.fixture
def payments(tmp_path: Path) -> Payments:
    return Payments(tmp_path)


@pytest.fixture
def halted(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Return an event that is set when a round halts. A consumer logs nothing until its running effects have ended."""
    halted = threading.Event()
    real_halt = Halts._add

    def halt(*arguments: Any) -> None:
        real_halt(*arguments)
        halted.set()

    monkeypatch.setattr(Halts, "_add", halt)
    return halted


def accepted(j: Journal) -> set[object]:
    return {record.key for record in j.effects(phase="accepted")}


@pytest.mark.parametrize("api", ["sync", "async"])
def test_refund_waits_for_its_charge_after_an_outage_in_a_backlog(
    *, cluster: Cluster, proxy: Proxy, open_journal: Open, payments: Payments, halted: threading.Event, api: str
) -> None:
    def intents(event: Committed) -> list[Intent]:
        if event.op_id == "bob/deposit" and not halted.is_set():
            payments.wait_for("ann/deposit")
            proxy.redirect(None)
        return payments.intents(event)

    client = open_journal()
    payments.hold("ann/deposit")
    append(client, "ann/deposit", "bob/deposit")
    with open_with(api, proxy.url, wait_timeout=WAIT_TIMEOUT) as j, payments.consumer(j, intents=intents):
        wait_for(halted)
        payments.hold("ann/charge")
        last = append(client, "ann/charge", "ann/refund")
        proxy.redirect(cluster.port)
        payments.release("ann/deposit")
        payments.wait_for("ann/charge")
        payments.wait_for("bob/deposit")
        time.sleep(0.2)  # This gives the refund time to start too early.
        during_the_charge = payments.sent()
        payments.release("ann/charge")

        assert "ann/refund" not in during_the_charge
        wait_for_cursor(client, last)

    assert sorted(payments.sent()) == ["ann/charge", "ann/deposit", "ann/refund", "bob/deposit"]


@pytest.mark.parametrize("api", APIS)
def test_outage_while_reading_on_is_reported_once_the_running_event_has_ended(
    proxy: Proxy, open_journal: Open, payments: Payments, halted: threading.Event, api: str
) -> None:
    client, log = open_journal(), RecordingLogger()
    with open_with(api, proxy.url, wait_timeout=WAIT_TIMEOUT, logger=log) as j, payments.consumer(j):
        payments.start(client, "ann/charge")
        with proxy.refusing():
            last = append(client, "ann/refund")
            wait_for(halted)
        assert log.named("consumer_failed") == []
        payments.release("ann/charge")
        wait_for_cursor(client, last)

    assert "JournalUnavailableError" in log.named("consumer_failed")[0].values["error"]
    assert payments.sent() == ["ann/charge", "ann/refund"]


@pytest.mark.parametrize("api", APIS)
def test_outcome_that_a_failover_has_lost_is_recorded_again_before_its_stream_continues(
    *,
    proxy: Proxy,
    copy_server: Callable[[str], Restore],
    payments: Payments,
    halted: threading.Event,
    monkeypatch: pytest.MonkeyPatch,
    api: str,
) -> None:
    """The standby has the cursor's row and every event, so neither shows the loss."""
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 0.2)  # A heartbeat releases the intent.
    found_the_charge: list[bool] = []

    def intents(event: Committed) -> list[Intent]:
        if event.op_id == "bob/refund":
            found_the_charge.append("bob/charge" in accepted(j))
        return payments.intents(event)

    with open_with(api, proxy.url) as j, payments.consumer(j, intents=intents):
        payments.start(j, "ann/charge")
        payments.start(j, "bob/charge")
        fail_over = copy_server("replica")
        payments.release("bob/charge")
        wait_until(lambda: "bob/charge" in accepted(j))
        fail_over()
        j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
        last = append(j, "bob/refund")
        wait_until(lambda: halted.is_set() or found_the_charge)
        payments.release("ann/charge")
        wait_for_cursor(j, last)

        assert all(found_the_charge)
        assert payments.sent() == ["ann/charge", "bob/charge", "bob/refund"]
        assert accepted(j) == set(payments.sent())
        assert list(j.store.verify()) == []


@pytest.mark.parametrize("api", APIS)
@pytest.mark.parametrize("concurrency", [pytest.param(4, id="idle workers"), pytest.param(3, id="full")])
def test_waiting_event_that_a_failover_has_lost_does_not_start(
    proxy: Proxy, copy_server: Callable[[str], Restore], payments: Payments, concurrency: int, api: str
) -> None:
    with open_with(api, proxy.url) as j, payments.consumer(j, concurrency=concurrency):
        payments.start(j, "eve/charge")  # This keeps the cursor in place. A save would also reveal the failover.
        payments.start(j, "ann/charge")
        append(j, "ann/kept")
        fail_over = copy_server("replica")
        append(j, "ann/lost")
        payments.start(j, "bob/charge")
        assert "ann/lost" in payments.read
        fail_over()
        j.admin.confirm_restored(
            without_logs=True, trust_lookups=True, actor="ann", reason="restored"
        )  # From now on, the restore holds no effect.
        last = append(j, "bob/charge", "ann/refund")  # Only Bob repeats his lost request.
        payments.release("ann/charge")
        wait_until(lambda: "ann/charge" in accepted(j))
        time.sleep(0.2)  # This gives the waiting events time to start.
        during_the_round = payments.sent()
        payments.release("bob/charge")
        payments.release("eve/charge")
        wait_for_cursor(j, last)

        assert during_the_round == ["eve/charge", "ann/charge", "bob/charge"]
        assert payments.sent() == [*during_the_round, "ann/kept", "ann/refund"]
        assert accepted(j) == set(payments.sent())
        assert list(j.store.verify()) == []


@pytest.mark.parametrize("concurrency", [1, 4])
def test_retry_finds_an_orphan_whose_outcome_a_failover_has_lost(
    proxy: Proxy,
    copy_server: Callable[[str], Restore],
    payments: Payments,
    concurrency: int,
) -> None:
    signed: dict[str, Any] = {"actor": "eve", "reason": "test"}

    def lose_reply() -> None:
        raise TimeoutError

    def old_intents(event: Committed) -> list[Intent]:
        if event.stream == "bob":
            raise KeyError(event.stream)
        return [Intent("old key", lose_reply, idempotent=3600)]

    def parked() -> list[tuple[str, object]]:
        return [(each.action, each.key) for each in admin.status().cursors[0].parked]

    with open_with("sync", proxy.url) as j:
        admin, ann, bob = j.admin, append(j, "ann/charge"), append(j, "bob/charge")
        assert j.recover(NAME, intents=old_intents, start="beginning").stopped
        for position in (ann, bob):
            admin.park_event(NAME, position, force=True, **signed)
        fail_over = copy_server("replica")
        admin.resolve("old key", Accepted(None), **signed)

        with payments.consumer(j, concurrency=concurrency):
            admin.retry_consumer(NAME, position=bob, **signed)
            wait_until(lambda: len(parked()) == 1)
            fail_over()
            j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
            admin.retry_consumer(NAME, position=ann, **signed)
            wait_until(lambda: admin.status().cursors[0].waiting or ("retry", "old key") not in parked())

        assert payments.sent() == ["bob/charge"]
        assert [key for _, key in parked()] == ["old key", None]


def consume(api: str, url: str, payments: Payments) -> list[str]:
    """Run the consumer until the parent sends a message. Return the events that it has read."""
    with open_with(api, url) as j, payments.consumer(j):
        send_to_parent("running")
        receive_from_parent()
    return payments.read


@pytest.mark.parametrize("api", APIS)
def test_frozen_consumer_repeats_nothing_and_reads_no_further_after_a_takeover(
    cluster: Cluster, open_journal: Open, processes: Processes, payments: Payments, api: str
) -> None:
    j = open_journal()
    frozen = processes.start(consume, api, cluster.url, payments)
    frozen.receive()
    payments.start(j, "ann/charge")
    payments.hold("ann/refund")
    append(j, "ann/refund", "ann/mail")
    payments.start(j, "bob/charge")
    frozen.stop()
    sql(cluster.url, "UPDATE header SET silent_after = '0.5 seconds'")

    with payments.consumer(j):
        payments.wait_for("ann/refund")
        wait_until(lambda: "bob/charge" in accepted(j))
        sql(cluster.url, "UPDATE header SET silent_after = '1 hour'")
        taken_over = append(j, "bob/refund")
        payments.wait_for("bob/refund")
        frozen.resume()
        payments.release("ann/charge")
        time.sleep(0.3)  # This gives the old owner time to read on, or to overtake the refund.
        assert "ann/mail" not in payments.sent()
        payments.release("ann/refund")
        wait_for_cursor(j, taken_over)

    payments.release("bob/charge")
    wait_for_cursor(j, append(j, "bob/mail"))  # The old owner has the cursor again.
    frozen.send("stop")

    assert frozen.value() == ["ann/charge", "ann/refund", "ann/mail", "bob/charge", "bob/mail"]
    assert payments.sent() == ["ann/charge", "bob/charge", "ann/refund", "bob/refund", "ann/mail", "bob/mail"]
    assert list(j.store.verify()) == []
