"""FastAPI with one uvicorn worker: disconnects, SIGKILL, graceful shutdown and concurrent requests."""

import asyncio
import signal
import sys
from collections.abc import Callable, Sequence
from typing import Any, Literal

import httpx
import pytest

import journal
from tests.support.threads import TIMEOUT_SECONDS, wait_until

from .payments import Payment
from .support import Provider, Server

CLEAN_EXITS = {0, -signal.SIGTERM}
"""Newer versions of uvicorn re-raise SIGTERM after a graceful shutdown."""


def start(server: Server, *options: str, **environment: str) -> None:
    command = [sys.executable, "-m", "uvicorn", f"{__package__}.app:app", "--fd", "{fd}"]
    server.start(*command, *options, **environment)


def pay(server: Server, name: str, **params: Any) -> httpx.Response:
    with server.client() as client:
        return client.post(f"/payments/{name}", json={"cents": 100}, params=params)


def phase(server: Server, name: str) -> str | None:
    with server.client() as client:
        found: str | None = client.get(f"/payments/{name}").json()["phase"]
        return found


def nothing() -> None:
    pass


def post_concurrently(
    server: Server,
    paths: Sequence[str],
    *,
    until: Callable[[], None] = nothing,
    disconnect_count: int = 0,
    then: Callable[[], None] = nothing,
) -> list[Any]:
    """Send concurrent requests and return a response or exception for each.

    While they are pending, call `until`, disconnect the first `disconnect_count` clients, and call `then`.
    """

    async def post_all() -> list[Any]:
        limits = httpx.Limits(max_connections=None)
        async with httpx.AsyncClient(
            base_url=server.url, timeout=TIMEOUT_SECONDS, limits=limits, verify=False
        ) as client:
            requests = [asyncio.create_task(client.post(path, json={"cents": 100})) for path in paths]
            try:
                await asyncio.to_thread(until)
                await disconnect(requests[:disconnect_count])
                await asyncio.to_thread(then)
                return await asyncio.gather(*requests, return_exceptions=True)
            finally:
                await disconnect(requests)

    return asyncio.run(post_all())


async def disconnect(requests: list[asyncio.Task[httpx.Response]]) -> None:
    for task in requests:
        task.cancel()
    await asyncio.gather(*requests, return_exceptions=True)


def proofs(responses: list[Any]) -> list[str]:
    assert [
        response for response in responses if not (isinstance(response, httpx.Response) and response.is_success)
    ] == []
    return [response.json()["proof"] for response in responses]


def start_orphaned_run(server: Server, provider: Provider, name: str) -> None:
    """Start an effect that blocks at the provider, and cancel its handler."""
    provider.hold(name)
    post_concurrently(
        server, [f"/streams/{name}"], until=lambda: provider.wait_until_delivered(name), disconnect_count=1
    )
    wait_until(lambda: len(server.events("cancelled")) == 1)


def check_journal(server: Server, *names: str) -> None:
    with journal.open(server.journal, create=True, events=Payment) as j:
        assert sorted(committed.data.name for committed in j.read()) == sorted(names)
        assert [record.phase for record in j.effects()] == ["accepted"] * len(names)
        assert list(j.store.verify()) == []


def test_run_continues_after_the_client_disconnects(server: Server, provider: Provider) -> None:
    start(server)
    provider.hold("slow")
    post_concurrently(
        server, ["/payments/slow"], until=lambda: provider.wait_until_delivered("slow"), disconnect_count=1
    )

    assert phase(server, "slow") == "intent"
    provider.release()
    wait_until(lambda: phase(server, "slow") == "accepted")

    assert proofs([pay(server, "slow")]) == provider.deliveries("slow") == ["delivery-1"]
    assert pay(server, "slow").json()["via"] == "run"


def test_run_continues_after_the_handler_is_cancelled(server: Server, provider: Provider) -> None:
    start(server)
    start_orphaned_run(server, provider, "slow")

    assert phase(server, "slow") == "intent"
    provider.release()
    wait_until(lambda: phase(server, "slow") == "accepted")

    assert proofs([pay(server, "slow")]) == provider.deliveries("slow") == ["delivery-1"]
    assert pay(server, "slow").json()["via"] == "run"


def test_repeated_request_joins_the_running_effect(server: Server, provider: Provider) -> None:
    start(server)
    start_orphaned_run(server, provider, "slow")

    repeated = post_concurrently(server, ["/payments/slow"] * 5 + ["/payments/slow?within=0.05"], then=provider.release)

    assert repeated[-1].status_code in {200, 202}
    assert proofs(repeated[:5]) == ["delivery-1"] * 5
    assert provider.deliveries("slow") == ["delivery-1"]


def test_run_continues_after_the_caller_times_out(server: Server, provider: Provider) -> None:
    start(server)
    provider.hold("slow")

    while not provider.deliveries("slow"):  # the timeout may expire before the effect starts
        assert pay(server, "slow", within=0.05).status_code == 202
    provider.release()
    wait_until(lambda: phase(server, "slow") == "accepted")

    assert proofs([pay(server, "slow", within=TIMEOUT_SECONDS)]) == provider.deliveries("slow") == ["delivery-1"]


def test_tasks_and_threads_share_one_run(server: Server, provider: Provider) -> None:
    start(server)
    provider.hold("shared")

    responses = post_concurrently(
        server,
        ["/payments/shared", "/threads/shared"] * 5,
        until=lambda: provider.wait_until_delivered("shared"),
        then=provider.release,
    )

    assert proofs(responses) == ["delivery-1"] * 10
    assert provider.deliveries("shared") == ["delivery-1"]


def test_sigterm_lets_pending_requests_finish(server: Server, provider: Provider) -> None:
    start(server)
    provider.hold("slow")

    def terminate() -> None:
        server.send(signal.SIGTERM)
        wait_until(lambda: "Shutting down" in server.log())
        provider.release()

    responses = post_concurrently(
        server, ["/payments/slow"], until=lambda: provider.wait_until_delivered("slow"), then=terminate
    )

    assert server.wait_for_exit() in CLEAN_EXITS
    assert len(server.events("closed")) == 1
    assert proofs(responses) == provider.deliveries("slow") == ["delivery-1"]
    check_journal(server, "slow")


def test_close_waits_for_a_run_without_a_caller(server: Server, provider: Provider) -> None:
    start(server)
    start_orphaned_run(server, provider, "slow")

    server.send(signal.SIGTERM)
    wait_until(lambda: len(server.events("closing")) == 1)
    assert server.is_running
    assert server.events("closed") == []
    provider.release()

    assert server.wait_for_exit() in CLEAN_EXITS
    assert len(server.events("closed")) == 1
    assert provider.deliveries("slow") == ["delivery-1"]
    check_journal(server, "slow")


def test_close_waits_for_a_run_after_the_graceful_shutdown_timeout(server: Server, provider: Provider) -> None:
    start(server, "--timeout-graceful-shutdown", "1")
    provider.hold("slow")

    def terminate() -> None:
        server.send(signal.SIGTERM)
        wait_until(lambda: len(server.events("closing")) == len(server.events("cancelled")) == 1)
        provider.release()

    post_concurrently(server, ["/payments/slow"], until=lambda: provider.wait_until_delivered("slow"), then=terminate)

    assert server.wait_for_exit() in CLEAN_EXITS
    assert len(server.events("closed")) == 1
    assert provider.deliveries("slow") == ["delivery-1"]
    check_journal(server, "slow")


def test_run_abandoned_by_close_is_reconciled_after_restart(server: Server, provider: Provider) -> None:
    start(server, PAYMENTS_WAIT_TIMEOUT="0.1")
    start_orphaned_run(server, provider, "never answered")

    assert server.stop() in CLEAN_EXITS
    assert len(server.events("closed")) == 1
    start(server)

    assert [event["reconciled"] for event in server.events("recovered")] == [0, 1]
    assert proofs([pay(server, "never answered")]) == provider.deliveries("never answered") == ["delivery-1"]


@pytest.mark.parametrize("event", ["disconnect", "kill", "terminate"])
def test_concurrent_payments_are_delivered_once_despite_interruption(
    server: Server, provider: Provider, event: Literal["disconnect", "kill", "terminate"]
) -> None:
    names = [f"payment-{number}" for number in range(10)]
    start(server)
    provider.hold(*names)

    def interrupt() -> None:
        if event == "kill":
            server.kill()
        elif event == "terminate":
            server.send(signal.SIGTERM)
        provider.release()
        if event in {"kill", "terminate"}:
            server.wait_for_exit()
            start(server)

    route = "streams" if event == "disconnect" else "payments"
    responses = post_concurrently(
        server,
        [f"/{route}/{name}" for name in names] * 5,
        until=lambda: provider.wait_until_delivered(*names),
        disconnect_count=25 if event == "disconnect" else 0,
        then=interrupt,
    )
    repeated = post_concurrently(server, [f"/payments/{name}" for name in names] * 5)

    delivered = [provider.deliveries(name) for name in names]
    assert [len(each) for each in delivered] == [1] * 10
    assert proofs(repeated) == [delivery for [delivery] in delivered] * 5
    assert {response.json()["via"] for response in repeated} == {"reconcile" if event == "kill" else "run"}
    match event:
        case "disconnect":
            assert [response.text.split()[-1] for response in responses[25:]] == proofs(repeated)[25:]
        case "kill":
            assert server.events("recovered")[-1]["reconciled"] == 10
        case "terminate":
            assert len(server.events("closed")) == 1
    assert server.stop() in CLEAN_EXITS
    check_journal(server, *names)
