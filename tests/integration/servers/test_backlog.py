"""Three workers of gunicorn or uvicorn start and stop while a backlog remains."""

import signal
import sys
from collections.abc import Callable

import pytest

import journal
from tests.support.threads import wait_until

from . import backlog
from .support import Provider, Server

WORKERS = 3
PAYOUTS = 1_500  # These take longer than a test may wait.
REQUESTS = [f"{action}-{number}" for number in range(PAYOUTS) for action in backlog.ACTIONS]
ARGUMENTS = {
    "gunicorn": [f"{backlog.__name__}:wsgi", "--bind", "fd://{fd}", "--config", f"python:{backlog.__name__}"],
    "uvicorn": [f"{backlog.__name__}:asgi", "--fd", "{fd}", "--timeout-worker-healthcheck", "600"],
}


@pytest.fixture(params=ARGUMENTS)
def command(request: pytest.FixtureRequest) -> list[str]:
    return [sys.executable, "-m", request.param, *ARGUMENTS[request.param], "--workers", str(WORKERS)]


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    with journal.open(location, create=True) as j:
        j.append_all("payouts", [(str(number), {}) for number in range(PAYOUTS)])
    return location


def stop_during_held_request(server: Server, provider: Provider) -> None:
    server.send(signal.SIGTERM)
    wait_until(lambda: len({event["pid"] for event in server.events("signalled")}) == WORKERS)
    provider.release()
    assert server.wait_for_exit() == 0
    assert len(server.events("closed")) == WORKERS, server.log()


def check_stopped_between_events(location: str, provider: Provider) -> None:
    with journal.open(location, readonly=True) as j:
        unread = list(j.read(after=j.cursor(backlog.CURSOR)))
        assert unread
        finished = REQUESTS[: (PAYOUTS - len(unread)) * len(backlog.ACTIONS)]
        assert provider.names() == finished
        assert {effect.key: effect.phase for effect in j.effects()} == dict.fromkeys(finished, "accepted")


def test_workers_serve_during_a_backlog_and_stop_between_events(
    server: Server, provider: Provider, command: list[str], location: str
) -> None:
    server.launch(*command, PAYMENTS_JOURNAL=location)
    wait_until(lambda: len(server.events("recovered")) == WORKERS)
    assert {event["stopped"] for event in server.events("recovered")} == {"timeout"}

    # Every call of `recover` has returned, so a consumer sends this request.
    transfers = [name for name in REQUESTS if name.startswith("transfer")]
    provider.hold(*transfers)
    provider.wait_until_holding()
    with server.client() as client:
        assert client.get("/health").status_code == 200
    stop_during_held_request(server, provider)

    check_stopped_between_events(location, provider)


def test_sigterm_during_startup_interrupts_no_effect(
    server: Server, provider: Provider, command: list[str], location: str
) -> None:
    provider.hold(REQUESTS[0])
    server.launch(*command, PAYMENTS_JOURNAL=location)
    wait_until(lambda: len(server.events("starting")) == WORKERS)
    provider.wait_until_holding()

    stop_during_held_request(server, provider)

    check_stopped_between_events(location, provider)
