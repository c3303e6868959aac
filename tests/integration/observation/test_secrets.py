"""Plants a marker in each kind of secret, provokes failures, and searches everything that the library writes."""

import asyncio
import contextlib
import dataclasses
import json
import logging
import smtplib
import sys
import types
from collections.abc import Callable, Iterator
from datetime import datetime
from email.message import EmailMessage
from pathlib import Path
from typing import Any
from urllib.parse import quote, quote_plus

import httpx
import msgspec
import psycopg
import pydantic
import pytest
from prometheus_client import CollectorRegistry, generate_latest

import journal
from journal import App, EffectUnresolvedError, JournalError, NotPerformed, Retry
from journal.contrib import http, smtp
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock, fast_forward
from tests.integration.observation.telemetry import Telemetry
from tests.integration.ui.support import mounted
from tests.support import cli
from tests.support.postgres import free_port

MARKER = "7319508642731"  # Digits survive every escape. So many do not appear in a time or an ID by chance.
SECRET = f"hush-{MARKER}"
AWKWARD = f"it's \"é\\ \n/{MARKER}"
URL = f"https://{SECRET}:{SECRET}@api.example/hooks/it's/{SECRET}?code={SECRET}#{SECRET}"
ONCE = Retry(attempts=1)


class Site:
    """An app with all of its outputs turned on."""

    def __init__(self, path: Path, caplog: pytest.LogCaptureFixture) -> None:
        self.path, self._caplog, self._telemetry = path, caplog, Telemetry()
        self.clock = ManualClock()
        logger = self._telemetry.logger()
        self.app = App(path, logger=logger, clock=self.clock, redact=lambda text: text.replace("Ada", "a user"))
        logger.trace_jobs(self.app)

    def run(self, function: Callable[[], object]) -> None:
        """Call a function in a job."""

        @self.app.handler(retry=ONCE)
        def work(_: int) -> None:
            function()

        work.submit(1, id="a")
        self.app.recover()

    def check(self, kept: str) -> None:
        """Check that no output has the marker, and that the job's failure is still reported with `kept`."""
        registry = CollectorRegistry()
        registry.register(JournalCollector(self.app.journal))
        with mounted(self.app) as client:
            pages = [client.get(page).text for page in ("", "jobs", "effects?all=1", "job?handler=work&id=a")]
        metrics = generate_latest(registry).decode()
        self.app.close()
        commands = [("status",), ("jobs",), ("log", "--json"), ("show", "a"), ("show", "a", "--json")]
        reports = {
            "log": "".join(repr(vars(record)) + record.getMessage() for record in self._caplog.records),
            "commands": "".join(cli.run(name, self.path, *rest).output for name, *rest in commands),
            "pages": "".join(pages),
            "files": (self.path / "data.mdb").read_bytes().decode("latin-1"),
        }
        others = {
            "spans": "".join(str(span.status.description) for span in self._telemetry.spans),
            "attributes": "".join(repr(span.attributes) + repr(span.events) for span in self._telemetry.spans),
            "metrics": metrics,
        }
        assert [name for name, text in (reports | others).items() if MARKER in text] == []
        assert [name for name, text in reports.items() if kept not in text] == []


@pytest.fixture
def site(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> Iterator[Site]:
    caplog.set_level(logging.INFO)
    site = Site(tmp_path / "journal", caplog)
    with contextlib.closing(site.app):
        yield site


def answering(status: int, location: str = "") -> httpx.Client:
    def answer(request: httpx.Request) -> httpx.Response:
        text = f"no route {request.url.path}, and no code {request.url.params.get('code')}"
        return httpx.Response(status, headers={"Location": location}, text=text)

    return httpx.Client(transport=httpx.MockTransport(answer), headers={"Authorization": f"Token {SECRET}"})


@pytest.mark.parametrize(
    "status, location",
    [(500, ""), (404, ""), (302, URL), (303, f"next {SECRET}"), (307, f"/next?code={SECRET}")],
    ids=["500", "404", "302", "303", "307"],
)
@pytest.mark.parametrize("uses_helper", [True, False])
def test_url_of_a_failed_request_is_masked(site: Site, status: int, location: str, uses_helper: bool) -> None:
    @site.app.effect
    def notify() -> None:
        with answering(status, location) as client:
            if uses_helper:
                http.send(client, client.build_request("POST", URL))
            client.post(URL).raise_for_status()

    site.run(notify)
    site.check("api.example")


@pytest.mark.parametrize("status", [302, 404, 500])
def test_exception_from_send_names_only_the_host(site: Site, status: int) -> None:
    @site.app.effect(once_per=lambda: 1)
    def notify() -> None:
        with answering(status, URL) as client:
            http.send(client, client.build_request("POST", URL))

    with pytest.raises(EffectUnresolvedError) as caught:
        notify()

    error = caught.value.__cause__
    assert isinstance(error, httpx.HTTPStatusError)
    assert error.response.status_code == status
    assert "from api.example" in str(error)
    assert MARKER not in str(error)


@pytest.mark.parametrize(
    "text",
    [
        f"cannot connect to {URL}",
        f"wss://api.example?{SECRET}",
        f"https://{MARKER}:pa#ss@api.example/",
        json.dumps({"url": URL}).replace("/", "\\/"),
        f"Max retries exceeded with url: /hooks/{SECRET} (Caused by a timeout)",
        f"Cannot POST /hooks/{SECRET}",
        f"no route to hooks?code={SECRET}",
        f"Illegal header value b'{SECRET}\\n'",
        f"{{'Authorization': 'Token {SECRET}', 'Cookie': 'session={SECRET}'}}",
    ],
)
def test_url_or_header_in_a_chained_exception_is_masked(site: Site, text: str) -> None:
    @site.app.effect(retry=ONCE)
    def notify() -> None:
        raise NotPerformed("no connection") from ExceptionGroup("all failed", [httpx.ConnectError(text)])

    site.run(notify)
    site.check("ConnectError")


@pytest.mark.parametrize("credential", [f"Bearer {SECRET}", f"ann:{SECRET}", f"session={SECRET}; theme=dark"])
def test_token_within_an_excluded_string_is_masked(site: Site, credential: str) -> None:
    @site.app.effect(exclude=["credential"], retry=ONCE)
    def notify(credential: str) -> None:
        raise NotPerformed(f"{SECRET} has expired")

    site.run(lambda: notify(credential))
    site.check("has expired")


def test_smtp_password_is_masked(site: Site) -> None:
    @site.app.effect(exclude=["password", "message"], retry=ONCE)
    def mail(password: bytes, message: EmailMessage) -> str:
        def connect() -> smtplib.SMTP:
            raise smtplib.SMTPAuthenticationError(535, password + b" is wrong for " + message["From"].encode())

        return smtp.send(connect, message)

    message = EmailMessage()
    message["From"], message["To"] = f"{MARKER}@example.org", "ann@example.org"
    site.run(lambda: mail(SECRET.encode(), message))
    site.check("is wrong for")


def test_postgresql_password_is_masked(site: Site) -> None:
    url = f"postgresql://shop:{SECRET}@127.0.0.1:{free_port()}/shop"

    @site.app.step(retry=ONCE)
    def count() -> None:
        try:
            psycopg.connect(url)
        except psycopg.Error as error:
            raise RuntimeError(f"cannot read {url}") from error

    site.run(count)
    site.check("cannot read postgresql://shop:***@127.0.0.1")
    output = cli.run("status", url).output
    assert "127.0.0.1" in output
    assert MARKER not in output


@dataclasses.dataclass(slots=True)
class Login:
    value: Any


class Card(msgspec.Struct):
    value: Any


class Customer(pydantic.BaseModel):
    value: Any


class Client:
    def __init__(self) -> None:
        self._settings = {"value": SECRET}
        self.itself = self

    def __repr__(self) -> str:
        return f"Client({self._settings})"


@pytest.mark.parametrize(
    "value, show",
    [
        (AWKWARD.encode(), repr),
        (bytearray(AWKWARD.encode()), bytearray.decode),
        (bytes.fromhex(f"ff{MARKER}fff"), bytes.hex),
        (int(f"4242{MARKER}"), str),
        ({"value": SECRET, f"{MARKER}@example.org": 1}, repr),
        ([({SECRET},)], repr),
        (Login(Card(Customer(value=[AWKWARD]))), repr),
        (Client(), repr),
        (pydantic.SecretStr(SECRET), pydantic.SecretStr.get_secret_value),
        (httpx.Headers({"X-Shop": SECRET}), dict),
        ({"value": SECRET}, lambda value: value.pop("value")),
        (f"{SECRET}\n", str.strip),
        (f"{'long ' * 100}{SECRET * 10_000}", str),
        (f"password=two {SECRET}", str),
        ("https://api.example", lambda base: f"{base}/{SECRET}"),
        (AWKWARD, json.dumps),
        (AWKWARD, ascii),
        (AWKWARD, quote),
        (AWKWARD, quote_plus),
        (AWKWARD, lambda value: repr(json.dumps(value).encode())),
        (f"it's {SECRET}", lambda value: repr(f'"{value}"')),
    ],
    ids=lambda value: type(value).__name__,
)
def test_excluded_argument_is_masked(site: Site, value: Any, show: Callable[[Any], Any]) -> None:
    @site.app.effect(exclude=["value"])
    def log_in(value: Any) -> None:
        raise ValueError(f"refused {show(value)}")

    site.run(lambda: log_in(value))
    site.check("ValueError: refused")


@pytest.mark.parametrize("place", ["step", "lookup", "key", "handler", "hook", "low level"])
@pytest.mark.parametrize("is_direct", [False, True])
def test_excluded_argument_is_masked_in_the_errors_of_related_code(site: Site, place: str, is_direct: bool) -> None:
    app, login = site.app, Login(SECRET)

    def refuse(*_: object) -> Any:
        raise ValueError(f"refused {login}")

    @app.step(once_per=lambda: 1, exclude=["login"], retry=ONCE)
    def with_secret(login: Login) -> None:
        refuse(login)

    @app.effect(once_per=lambda login: refuse(login) if place == "key" else 1, exclude=["login"], retry=ONCE)
    def charge(login: Login) -> None:
        if place == "low level":
            app.journal.effect("low", run=refuse, reconcile=refuse)
        elif place != "handler":
            raise TimeoutError

    def call() -> None:
        if place == "step":
            with_secret(login)
        charge(login)
        refuse()

    if is_direct:
        site.run(lambda: 1 / 0)  # Some outputs are about a failed job.
    if place == "lookup":
        charge.reconcile(lambda login: refuse(login))  # noqa: PLW0108 - the parameter's name matters
    elif place == "hook":
        app.on_error(refuse)
    if is_direct:
        for _ in range(2):
            with contextlib.suppress(ValueError, JournalError):
                call()
    else:
        site.run(call)
        fast_forward(app, site.clock)
    site.check("Error")


def test_excluded_arguments_of_concurrent_async_calls_are_masked(site: Site) -> None:
    @site.app.effect(once_per=lambda number: number, exclude=["login"])
    async def charge(number: int, login: Login) -> None:
        raise ValueError(f"refused {number} for {login}")

    async def pay(number: int) -> None:
        await charge(number, Login(f"{SECRET}-{number}"))

    @site.app.handler
    async def work(_: int) -> None:
        await asyncio.gather(pay(1), pay(2))

    with pytest.raises(EffectUnresolvedError, match=r"refused 3 for Login\(value='\*\*\*'\)"):
        asyncio.run(pay(3))
    work.submit(1, id="a")
    site.app.recover()
    site.check("refused 1 for")


@pytest.mark.parametrize("kind", [ValueError, OSError])
def test_error_of_an_audit_is_masked(site: Site, monkeypatch: pytest.MonkeyPatch, kind: type[Exception]) -> None:
    @site.app.effect
    def charge() -> None: ...

    @charge.audit
    def charges(_since: datetime, _until: datetime) -> None:
        raise kind(f"{URL} refused Ada")

    journal.open(site.path).close()
    monkeypatch.setitem(sys.modules, "audited", types.SimpleNamespace(app=site.app))
    monkeypatch.setattr(sys, "path", [*sys.path])
    output = cli.run("audit", "providers", "audited:app", "--since", "25h").output

    assert "refused a user" in output
    assert MARKER not in output


def test_names_and_stored_arguments_stay_readable(site: Site) -> None:
    @site.app.effect(exclude=["customer"])
    def mail(address: str, customer: dict[str, str]) -> None:
        raise ValueError(f"{address} lacks a postcode in {[*customer.items()]}")

    site.run(lambda: mail("ann@example.org", {"address": "ann@example.org", "postcode": SECRET}))
    site.check("ann@example.org lacks a postcode")


@pytest.mark.parametrize("repeats", [1, 1_000])
def test_exception_cannot_forge_a_log_line(tmp_path: Path, caplog: pytest.LogCaptureFixture, repeats: int) -> None:
    hostile = "forged\nforged\rforged\x1b[2Jforged\u2028forged\x85" * repeats
    with contextlib.closing(App(tmp_path)) as app:

        @app.effect
        def mail() -> None:
            raise ValueError(hostile) from ExceptionGroup(hostile, [OSError(hostile) for _ in range(3)])

        @app.handler
        def work(_: int) -> None:
            mail()

        work.submit(1, id="a")
        app.recover()

    lines = [line for record in caplog.records for line in record.getMessage().split("\n")]
    assert all(line.isprintable() for line in lines)
    assert all(getattr(record, "error", "").isprintable() for record in caplog.records)
    traceback = next(vars(record)["traceback"] for record in caplog.records if "traceback" in vars(record))
    assert "forged\\nforged" in traceback
    assert all(
        line.startswith(("  ", "Traceback", "The above", "ValueError", "ExceptionGroup"))
        for line in traceback.split("\n")
        if line
    )
