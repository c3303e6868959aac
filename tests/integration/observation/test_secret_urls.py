"""Sends requests to a secret URL, and searches everything that the library and httpx write."""

import asyncio
import contextlib
import logging
import pickle
import re
from collections.abc import Callable, Iterator
from functools import partial
from html import unescape
from pathlib import Path
from typing import Any

import httpx
import pytest

import journal
from journal import Intent, JournalError, NotPerformed
from journal.contrib import http
from tests.integration.ui.support import mounted
from tests.support import cli
from tests.support.http_server import TLS, Server, serve
from tests.support.postgres import free_port
from tests.support.threads import wait_until

MARKER = "7319508642731"
HOOK = f"/hook/path-{MARKER}?t=query-{MARKER}"
FAILURES = (JournalError, NotPerformed, httpx.HTTPError)


@pytest.fixture
def server(caplog: pytest.LogCaptureFixture) -> Iterator[Server]:
    caplog.set_level(logging.DEBUG)
    for server in serve():
        server.headers = {"Location": f"/moved/{MARKER}"}
        yield server


@contextlib.contextmanager
def quoting_rejections() -> Iterator[None]:
    """Put the body of a rejection into an error, as an effect's own code may. `http.send` leaves it out."""
    try:
        yield
    except http.Rejected as error:
        raise httpx.HTTPError(f"{error}: {error.response.text}") from error


def send(url: str) -> None:
    with httpx.Client(verify=TLS, trust_env=False) as client, quoting_rejections():
        http.send(client, client.build_request("POST", url))


async def send_async(url: str) -> None:
    async with httpx.AsyncClient(verify=TLS, trust_env=False) as client:
        with quoting_rejections():
            await http.send_async(client, client.build_request("POST", url))


def look_up(url: str) -> None:
    with httpx.Client(verify=TLS, trust_env=False) as client:
        client.post(url, follow_redirects=True).raise_for_status()


async def look_up_async(url: str) -> None:
    async with httpx.AsyncClient(verify=TLS, trust_env=False) as client:
        (await client.post(url, follow_redirects=True)).raise_for_status()


def one_intent(name: str, run: Callable[[], object]) -> Callable[[Any], list[Intent]]:
    return lambda event: [Intent(event.effect_key(name), run=run, idempotent="forever")]


def has_failed(caplog: pytest.LogCaptureFixture) -> bool:
    return any("traceback" in vars(record) and vars(record).get("consumer") == "live" for record in caplog.records)


def use_every_api(path: Path, url: str, caplog: pytest.LogCaptureFixture) -> None:
    run = partial(send, url)
    with journal.open(path, create=True) as j:
        j.append("orders", {"order": 1}, op_id="1")
        for _ in range(2):  # The second call looks up an unknown outcome.
            with contextlib.suppress(*FAILURES):
                j.effect("once", run=run, reconcile=partial(look_up, url))
        with contextlib.suppress(*FAILURES):
            j.run_effect("repeatable", run=run)
        settled = j.recover("batch", intents=one_intent("batch", run), start="beginning")
        assert MARKER not in str(settled.stopped)
        with j.consumer("live", intents=one_intent("live", run), start="beginning"):
            wait_until(lambda: has_failed(caplog))


async def use_every_async_api(path: Path, url: str, caplog: pytest.LogCaptureFixture) -> None:
    run = partial(send_async, url)
    async with journal.open_async(path, create=True) as j:
        await j.append("orders", {"order": 1}, op_id="1")
        for _ in range(2):
            with contextlib.suppress(*FAILURES):
                await j.effect("once", run=run, reconcile=partial(look_up_async, url))
        with contextlib.suppress(*FAILURES):
            await j.run_effect("repeatable", run=run)
        await j.recover("batch", intents=one_intent("batch", run), start="beginning")
        async with j.consumer("live", intents=one_intent("live", run), start="beginning"):
            await asyncio.to_thread(wait_until, lambda: has_failed(caplog))


def read_pages(path: Path) -> str:
    with journal.open(path, create=True) as j, mounted(j) as client:
        lists = "".join(client.get(page).text for page in ("", "effects?all=1"))
        links = set(re.findall(r'href="[^"]*?\b((?:effect|consumer|cursor)\?[^"]*)"', lists))
        assert links
        return lists + "".join(client.get(unescape(link)).raise_for_status().text for link in links)


@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
@pytest.mark.parametrize(
    "action, kept",
    [
        ("quote the URL", "404 Not Found"),
        ("echo the path", "illegal status"),
        (307, "Redirect"),
        (None, "nothing was sent"),
    ],
)
def test_secret_url_appears_in_no_output(
    tmp_path: Path, server: Server, caplog: pytest.LogCaptureFixture, is_async: bool, action: Any, kept: str
) -> None:
    # The second request is the lookup's, and the third follows its redirect.
    server.script = [action, 307, 404, *[action] * 100]
    host = server.url if action else f"http://127.0.0.1:{free_port()}"
    url = host.replace("//", f"//ann:{MARKER}@") + HOOK

    if is_async:
        asyncio.run(use_every_async_api(tmp_path, url, caplog))
    else:
        use_every_api(tmp_path, url, caplog)

    commands = [("status",), ("status", "--json"), ("log", "--json")]
    outputs = {
        "log": "".join(repr(vars(record)) + record.getMessage() for record in caplog.records),
        "commands": "".join(cli.run(name, tmp_path, *rest).output for name, *rest in commands),
        "pages": read_pages(tmp_path),
        "file": (tmp_path / "data.mdb").read_bytes().decode("latin-1"),
    }
    assert [name for name, text in outputs.items() if MARKER in text] == []
    assert [name for name, text in outputs.items() if kept not in text] == []


def test_secret_is_masked_in_a_group_but_not_pickled_with_it(tmp_path: Path, server: Server) -> None:
    def run() -> None:
        send(server.url + HOOK)
        raise ExceptionGroup("failed", [ValueError(f"path-{MARKER} has moved")])

    with journal.open(tmp_path, create=True) as j, pytest.raises(ExceptionGroup) as caught:
        j.run_effect("notify", run=run)

    assert "ValueError: *** has moved" in cli.run("log", tmp_path, "--json").output
    assert MARKER not in repr(vars(caught.value))
    assert f"query-{MARKER}".encode() not in pickle.dumps(caught.value)


def test_exception_of_two_effects_is_masked_for_both(tmp_path: Path, server: Server) -> None:
    shared = ValueError(f"path-{MARKER} has moved")

    def run(path: str) -> None:
        send(server.url + path)
        raise shared

    with journal.open(tmp_path, create=True) as j:
        for key, path in {"first": HOOK, "second": "/another/long/path"}.items():
            with pytest.raises(ValueError, match="has moved"):
                j.run_effect(key, run=partial(run, path))

    assert MARKER not in cli.run("log", tmp_path, "--json").output


def test_request_after_an_effect_is_logged_unchanged(
    tmp_path: Path, server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.run_effect("notify", run=partial(send, server.url + HOOK))
    assert MARKER not in caplog.text

    look_up(server.url + HOOK)
    assert HOOK in caplog.text
