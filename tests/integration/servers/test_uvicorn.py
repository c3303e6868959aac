"""FastAPI with two uvicorn workers."""

import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations

import httpx

import journal
from tests.support.threads import TIMEOUT_SECONDS, wait_until

from .payments import Payment
from .support import Provider, Server


def start(server: Server) -> None:
    command = [sys.executable, "-m", "uvicorn", f"{__package__}.app:app", "--fd", "{fd}"]
    server.start(*command, "--workers", "2", "--timeout-keep-alive", "600", "--timeout-worker-healthcheck", "600")
    wait_until(lambda: len(server.events("recovered")) == 2)


def test_every_worker_appends_and_runs(server: Server, provider: Provider) -> None:
    start(server)
    provider.hold("closed")

    with ThreadPoolExecutor() as threads, server.client() as one, server.client() as other:
        first = one.post("/payments/first", json={"cents": 100}).json()
        # Reuse the connection to block the same worker.
        blocked = threads.submit(one.get, "/gates/closed")
        provider.wait_until_visited("closed")
        second = other.post("/payments/second", json={"cents": 100}).json()
        provider.release()
        assert blocked.result().json()["pid"] == first["pid"]

    assert {first["pid"], second["pid"]} == {event["pid"] for event in server.events("recovered")}
    assert [provider.deliveries("first"), provider.deliveries("second")] == [[first["proof"]], [second["proof"]]]
    assert server.stop() == 0
    assert len(server.events("closed")) == 2
    with journal.open(server.journal, events=Payment) as j:
        assert [committed.data.name for committed in j.read()] == ["first", "second"]
        assert list(j.store.verify()) == []


def test_one_key_through_both_workers_is_delivered_once(server: Server, provider: Provider) -> None:
    start(server)
    provider.hold("shared", "closed")

    with ThreadPoolExecutor() as threads, server.client() as one, server.client() as two, server.client() as three:
        # Two of three connections are to the same worker.
        workers = {client: client.get("/health").json()["pid"] for client in (one, two, three)}
        pair = next(pair for pair in combinations(workers, 2) if workers[pair[0]] == workers[pair[1]])
        first = threads.submit(pair[0].post, "/payments/shared", json={"cents": 100})
        provider.wait_until_delivered("shared")
        blocked = threads.submit(pair[1].get, "/gates/closed")
        provider.wait_until_visited("closed")
        second = threads.submit(
            httpx.post, f"{server.url}/payments/shared", json={"cents": 100}, timeout=TIMEOUT_SECONDS
        )
        wait_until(lambda: len(server.events("appended")) == 2)
        with server.client() as other:
            serving = other.get("/health").json()["pid"]
        provider.release()
        paid = [first.result().json(), second.result().json()]
        blocked.result()

    assert {paid[0]["pid"], paid[1]["pid"]} == {event["pid"] for event in server.events("recovered")}
    assert serving == paid[1]["pid"]
    assert [response["proof"] for response in paid] == provider.deliveries("shared") * 2 == ["delivery-1"] * 2
