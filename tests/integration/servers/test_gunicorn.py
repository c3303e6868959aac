"""gunicorn with a preloaded application."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.threads import wait_until

from .payments import Payment, key_of
from .support import Provider, Server

CONFIG = Path(__file__).with_name("gunicorn_config.py")


def start(server: Server, opened: str, worker_count: int, *options: str, **environment: str) -> None:
    command = [sys.executable, "-m", "gunicorn", "--config", str(CONFIG), "--bind", "fd://{fd}"]
    server.start(*command, "--workers", str(worker_count), *options, PAYMENTS_OPENED=opened, **environment)
    wait_until(lambda: len(server.events("forked")) >= worker_count)


def pay(server: Server, name: str, path: str = "/payments/") -> Any:
    with server.client() as client:
        response = client.post(f"{path}{name}", json={"cents": 100})
        assert response.is_success, response.text
        return response.json()


@pytest.mark.parametrize("opened", ["in post_fork", "at first request"])
def test_workers_with_their_own_handles_run_effects_concurrently(
    server: Server, provider: Provider, opened: str
) -> None:
    names = ["first", "second", "third"]
    start(server, opened, worker_count=3)
    provider.hold(*names)

    with ThreadPoolExecutor() as threads:
        responses = [threads.submit(pay, server, name) for name in names]
        provider.wait_until_delivered(*names)
        provider.release()
        paid = [response.result() for response in responses]

    assert {response["pid"] for response in paid} == {event["pid"] for event in server.events("forked")}
    assert [provider.deliveries(name) for name in names] == [[response["proof"]] for response in paid]
    assert server.stop() == 0
    assert len(server.events("closed")) == 3
    with journal.open(server.journal, events=Payment) as j:
        assert {committed.data.name for committed in j.read()} == set(names)
        assert list(j.store.verify()) == []


def test_one_key_through_all_workers_is_delivered_once(server: Server, provider: Provider) -> None:
    start(server, "in post_fork", worker_count=3)
    provider.hold("one")

    with ThreadPoolExecutor() as threads:
        responses = [threads.submit(pay, server, "one", "/gates/together/payments/") for _ in range(3)]
        provider.wait_until_visited("together", times=3)
        provider.wait_until_delivered("one")
        provider.release()
        paid = [response.result() for response in responses]
        later = list(threads.map(lambda _: pay(server, "one"), range(30)))

    assert len({response["pid"] for response in paid}) == 3
    assert provider.deliveries("one") == ["delivery-1"]
    assert {response["proof"] for response in paid + later} == {"delivery-1"}
    assert {response["position"] for response in paid + later} == {1}


def test_replacement_worker_reconciles_the_killed_workers_effect(server: Server, provider: Provider) -> None:
    start(server, "in post_fork", worker_count=2)
    provider.hold("interrupted")

    with ThreadPoolExecutor() as threads, server.client() as client:
        response = threads.submit(client.post, "/payments/interrupted", json={"cents": 100})
        provider.wait_until_delivered("interrupted")
        with journal.open(server.journal, events=Payment, readonly=True) as j:
            record = j.get_effect(key_of("interrupted"))
        assert record is not None
        assert record.phase == "intent"
        [running] = server.events("running")
        os.kill(running["pid"], signal.SIGKILL)
        assert response.exception() is not None
    wait_until(lambda: len(server.events("recovered")) == 3)

    newest = server.events("recovered")[-1]
    assert newest["pid"] not in {event["pid"] for event in server.events("forked")[:2]}
    assert (newest["reconciled"], newest["ran"], newest["stopped"]) == (1, 0, None)
    assert pay(server, "interrupted") | {"pid": 0} == {
        "pid": 0,
        "position": 1,
        "proof": "delivery-1",
        "via": "reconcile",
    }
    assert provider.deliveries("interrupted") == ["delivery-1"]


def test_recovery_stops_at_an_effect_running_in_another_worker(server: Server, provider: Provider) -> None:
    start(server, "in post_fork", 2, PAYMENTS_WAIT_TIMEOUT="3")  # It also limits the wait for the writer lock.
    provider.hold("slow")

    with ThreadPoolExecutor() as threads:
        response = threads.submit(pay, server, "slow")
        provider.wait_until_delivered("slow")
        [running] = server.events("running")
        [idle] = {event["pid"] for event in server.events("forked")} - {running["pid"]}
        os.kill(idle, signal.SIGKILL)
        wait_until(lambda: len(server.events("recovered")) == 3)
        provider.release()
        paid = response.result()

    newest = server.events("recovered")[-1]
    assert (newest["stopped"], newest["ran"], newest["reconciled"]) == ("in_flight", 0, 0)
    assert (paid["pid"], paid["via"]) == (running["pid"], "run")
    assert provider.deliveries("slow") == [paid["proof"]]


def test_threads_of_several_workers_deliver_each_key_once(server: Server, provider: Provider) -> None:
    names = ["one", "two", "three"]
    start(server, "in post_fork", 2, "--threads", "8")
    provider.hold(*names)

    with ThreadPoolExecutor(12) as threads:
        responses = [threads.submit(pay, server, name) for name in names * 4]
        provider.wait_until_delivered(*names)
        provider.release()
        paid = [response.result() for response in responses]

    assert [provider.deliveries(name) for name in names] == [[response["proof"]] for response in paid[:3]]
    assert [response["proof"] for response in paid] == [response["proof"] for response in paid[:3]] * 4


def test_recycled_workers_deliver_each_key_once(server: Server, provider: Provider) -> None:
    names = [f"payment-{number}" for number in range(8)]
    start(server, "in post_fork", 2, "--max-requests", "3")

    with ThreadPoolExecutor(4) as threads:
        paid = list(threads.map(lambda name: pay(server, name), names * 3))
    wait_until(lambda: len(server.events("closed")) >= 6)

    assert [provider.deliveries(name) for name in names] == [[response["proof"]] for response in paid[:8]]
    assert [response["proof"] for response in paid] == [response["proof"] for response in paid[:8]] * 3
    assert {response["via"] for response in paid} == {"run"}


def test_inherited_handle_raises_forked_error(server: Server, provider: Provider) -> None:
    start(server, "at import", worker_count=2)
    provider.hold("together")

    with ThreadPoolExecutor() as threads, server.client() as one, server.client() as other:
        path = "/gates/together/payments/refused"
        requests = [threads.submit(client.post, path, json={"cents": 100}) for client in (one, other)]
        provider.wait_until_visited("together", times=2)
        provider.release()
        responses = [response.result() for response in requests]

    assert [response.status_code for response in responses] == [500, 500]
    assert {response.json()["pid"] for response in responses} == {event["pid"] for event in server.events("forked")}
    assert {response.json()["error"] for response in responses} == {"JournalClosedError"}
    assert provider.deliveries("refused") == []


def test_master_handle_remains_usable_after_forks(server: Server, provider: Provider) -> None:
    start(server, "at import", worker_count=2)
    with server.client() as client:
        assert client.post("/payments/refused", json={"cents": 100}).status_code == 500
    os.kill(server.events("forked")[0]["pid"], signal.SIGKILL)
    wait_until(lambda: len(server.events("forked")) == 3)

    assert server.stop() == 0

    appended = server.events("appended")
    assert [event["sequence"] for event in appended] == [1, 2, 3, 4]
    assert {event["pid"] for event in appended} == {server.pid}
    with journal.open(server.journal, events=Payment) as j:
        assert [committed.data.cents for committed in j.read("master")] == [0, 1, 2, 3]
        assert list(j.store.verify()) == []
