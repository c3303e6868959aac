"""Gives malformed URLs to real clients, and searches the journal and its logs for their password."""

import logging
import smtplib
import socket
import urllib.request
from collections.abc import Callable
from email import message_from_string
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import httpx
import psycopg
import pytest
import requests

import journal
from journal.contrib import http, smtp
from tests.support import cli
from tests.support.http_server import TLS
from tests.support.threads import wait_until

SECRET = "swordfish99"
PASSWORDS = ["{0}#x", "{0}/x", "{0}?x", "x@{0}", "[{0}]", "{0}\u2100", "{0} {0}", "{0}%zz", "'\"{0}#", "x@{0}é_#"]
URLS = [
    *(f"http://ann:{password.format(SECRET)}@host/" for password in PASSWORDS),
    *(f"{start}ann:{SECRET}@host/" for start in ("http://", "http:/", "http//", "")),
]


def send(url: str, proxy: str | None = None) -> None:
    with httpx.Client(verify=TLS, trust_env=False, proxy=proxy) as client:
        http.send(client, client.build_request("POST", url))


def send_and_wrap(url: str) -> None:
    try:
        send(url)
    except httpx.InvalidURL as error:
        raise RuntimeError(f"gave up after {error!r}") from error


def mail(url: str) -> None:
    def connect() -> smtplib.SMTP:
        parts = urlsplit(url)
        return smtplib.SMTP(parts.hostname or url, parts.port or 0)

    smtp.send(connect, message_from_string("From: shop@example.org\nTo: ann@example.org\n\nHello"))


CLIENTS: dict[str, Callable[[str], object]] = {
    "httpx": send,
    "wrapped": send_and_wrap,
    "proxy of httpx": partial(send, "http://host/"),
    "requests": lambda url: requests.post(url, timeout=60),
    "proxy of requests": lambda url: requests.post("http://host/", proxies={"http": url}, timeout=60),
    "urllib": lambda url: urllib.request.build_opener().open(url),
    "smtp": mail,
    "psycopg": lambda url: psycopg.connect(url.replace("http", "postgresql")),
}


@pytest.fixture(autouse=True)
def no_network(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    monkeypatch.setenv("no_proxy", "*")


def record_failure(path: Path, run: Callable[[], object], caplog: pytest.LogCaptureFixture) -> str:
    """Let a consumer's effect fail, and return all that was stored and logged."""
    caplog.clear()
    caplog.set_level(logging.INFO)
    intent = journal.Intent("notify", run=run, idempotent="forever")
    with journal.open(path, create=True) as j:
        j.append("orders", 1, op_id="1")
        with j.consumer("live", intents=lambda _: [intent], start="beginning"):
            wait_until(lambda: any("traceback" in vars(record) for record in caplog.records))
    return repr(list(map(vars, caplog.records))) + (path / "data.mdb").read_bytes().decode("latin-1")


@pytest.mark.parametrize("client", CLIENTS)
def test_password_of_a_malformed_url_is_neither_stored_nor_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, client: str
) -> None:
    outputs = {
        url: record_failure(tmp_path / str(number), partial(CLIENTS[client], url), caplog)
        for number, url in enumerate(URLS)
    }

    assert [url for url, output in outputs.items() if SECRET in output] == []


@pytest.mark.parametrize(
    "password, kept",
    [("{}#x", "Invalid port: ***"), ("x@{}#x", "sent to ***"), ("x@{}/x", "sent to ***"), ("{}", "sent to host")],
)
def test_masked_error_still_names_the_problem(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, password: str, kept: str
) -> None:
    output = record_failure(tmp_path, partial(send, f"http://ann:{password.format(SECRET)}@host/"), caplog)

    assert kept in output
    assert SECRET not in output


@pytest.mark.parametrize(
    "template",
    [
        "postgresql//ann:{}@host/shop",
        "ann:{}@host/shop",
        "postgresql://host/shop&password={}",
        "postgresql://host/shop?schema=orders?password={}",
    ],
)
def test_malformed_location_is_rejected_without_its_password(template: str) -> None:
    location = template.format(SECRET)

    with pytest.raises(ValueError, match="URL") as caught:
        journal.open(location)

    assert SECRET not in str(caught.value)
    assert SECRET not in cli.run("status", location).output
