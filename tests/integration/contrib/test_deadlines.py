"""The helpers for HTTP and SMTP keep the promise of `run_timeout`, which is to send nothing after it."""

import asyncio
import smtplib
import time
from collections.abc import Callable, Iterator
from email.message import EmailMessage
from functools import partial
from typing import Any

import httpx
import pytest
from aiosmtpd.controller import Controller

import journal
from journal import Accepted, EffectFailedError, Journal
from journal.contrib import http, smtp
from tests.support.http_server import TLS, Server, serve
from tests.support.postgres import free_port
from tests.support.stubs import Stub

RUN_TIMEOUT = 600


class SlowTime:
    """Replaces the module `time` for the deadlines, so that a test can use up `run_timeout` without waiting."""

    def __init__(self) -> None:
        self._seconds_ahead = 0

    def monotonic(self) -> float:
        return time.monotonic() + self._seconds_ahead

    def pass_deadline(self) -> None:
        self._seconds_ahead = RUN_TIMEOUT


@pytest.fixture
def slow_time(monkeypatch: pytest.MonkeyPatch) -> SlowTime:
    slow_time = SlowTime()
    monkeypatch.setattr("journal._engine.runtime.attempts.time", slow_time)
    return slow_time


@pytest.fixture
def server() -> Iterator[Server]:
    yield from serve()


@pytest.fixture(params=["sync", "async"])
def post(request: pytest.FixtureRequest, server: Server, slow_time: SlowTime) -> Callable[[str], object]:
    """Return a function that makes one attempt, in which the deadline passes at a step of the exchange."""

    def trace(slow_step: str, step: str, _details: object) -> None:
        if step.endswith(slow_step):
            slow_time.pass_deadline()

    def post(slow_step: str) -> object:
        with journal.open(":memory:") as j, httpx.Client(verify=TLS, trust_env=False) as client:
            order = client.build_request("POST", server.url, json=1, extensions={"trace": partial(trace, slow_step)})
            return j.effect("ship", run=lambda: http.send(client, order).status_code, run_timeout=RUN_TIMEOUT)

    async def post_async(slow_step: str) -> object:
        async def trace_async(step: str, details: object) -> None:
            trace(slow_step, step, details)

        async def ship() -> int:
            order = client.build_request("POST", server.url, json=1, extensions={"trace": trace_async})
            return (await http.send_async(client, order)).status_code

        async with journal.open_async(":memory:") as j, httpx.AsyncClient(verify=TLS, trust_env=False) as client:
            return await j.effect("ship", run=ship, run_timeout=RUN_TIMEOUT)

    return post if request.param == "sync" else lambda slow_step: asyncio.run(post_async(slow_step))


def test_request_is_not_sent_if_connecting_outlasts_the_deadline(post: Callable[[str], object], server: Server) -> None:
    with pytest.raises(EffectFailedError, match="run_timeout expired before the request was sent"):
        post("connect_tcp.complete")

    assert server.keys == []


def test_response_that_comes_after_the_deadline_is_a_success(post: Callable[[str], object]) -> None:
    assert post("receive_response_headers.started") == Accepted(200, "run")


def test_transport_that_reports_nothing_gets_no_request_after_the_deadline(j: Journal, slow_time: SlowTime) -> None:
    courier = Stub(httpx.Response(200))

    def ship() -> None:
        slow_time.pass_deadline()
        with httpx.Client(transport=httpx.MockTransport(courier)) as client:
            http.send(client, client.build_request("POST", "https://courier.example"))

    with pytest.raises(EffectFailedError, match="run_timeout expired"):
        j.effect("ship", run=ship, run_timeout=RUN_TIMEOUT)

    assert courier.count == 0


class MailServer(Controller):
    def __init__(self) -> None:
        super().__init__(self, "127.0.0.1", free_port(), ready_timeout=60)
        self.delivered = 0

    def connect(self) -> smtplib.SMTP:
        return smtplib.SMTP(self.hostname, self.port, "localhost", 60)

    async def handle_DATA(self, *_: Any) -> str:  # noqa: N802 - aiosmtpd hook
        self.delivered += 1
        return "250 stored"


@pytest.fixture
def mail_server() -> Iterator[MailServer]:
    mail_server = MailServer()
    mail_server.start()
    yield mail_server
    mail_server.stop()


def receipt() -> EmailMessage:
    message = EmailMessage()
    message["From"] = "shop@example.org"
    message["To"] = "ann@example.org"
    message.set_content("Thanks")
    return message


def test_mail_is_abandoned_if_connecting_outlasts_the_deadline(
    j: Journal, mail_server: MailServer, slow_time: SlowTime
) -> None:
    def connect_slowly() -> smtplib.SMTP:
        slow_time.pass_deadline()
        return mail_server.connect()

    with pytest.raises(EffectFailedError, match="run_timeout expired"):
        j.effect("mail", run=lambda: smtp.send(connect_slowly, receipt()), run_timeout=RUN_TIMEOUT)

    assert mail_server.delivered == 0


def test_shared_connection_stays_open_if_a_mail_gets_its_turn_too_late(
    j: Journal, mail_server: MailServer, slow_time: SlowTime
) -> None:
    def send_late() -> str:
        slow_time.pass_deadline()
        return smtp.send(connection, receipt())

    with mail_server.connect() as connection:
        with pytest.raises(EffectFailedError, match="run_timeout expired"):
            j.effect("mail", run=send_late, run_timeout=RUN_TIMEOUT)
        j.effect("mail", run=lambda: smtp.send(connection, receipt()))

    assert mail_server.delivered == 1
