"""An effect returns the response of its HTTP client, instead of checking the status."""

import asyncio
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import aiohttp
import httpx
import pytest
import requests
import urllib3

import journal
from journal import Intent, NotPerformed
from tests.support.cli import run


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(int(self.path[1:]))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def provider():
    """Provide the URL of a server that answers with the status in its path."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def post_with_aiohttp(url):
    async def post():
        async with aiohttp.ClientSession() as session, session.post(url) as response:
            return response

    return asyncio.run(post())


def post_with_urllib3(url):
    with urllib3.PoolManager() as pool:
        return pool.request("POST", url)


@pytest.mark.parametrize("post", [requests.post, httpx.post, post_with_aiohttp, post_with_urllib3])
@pytest.mark.parametrize("status, reason", [(201, "proof-rejected"), (401, "run-failed"), (503, "run-failed")])
def test_only_a_response_without_an_error_counts_as_a_success(provider, post, status, reason):
    with journal.open(":memory:") as j, pytest.raises(journal.EffectUnresolvedError) as caught:
        j.effect("charge", run=lambda: post(f"{provider}/{status}"), reconcile=lambda: None)

    assert caught.value.reason == reason


def test_operator_can_say_that_an_effect_with_an_error_response_did_not_happen(provider, tmp_path):
    def recover(status):
        def charge():
            response = requests.post(f"{provider}/{status}", timeout=5)
            return "paid" if response.ok else response

        return j.recover("orders", intents=lambda _: [Intent("charge", charge)])

    with journal.open(tmp_path / "shop", create=True, grace=0) as j:
        j.append("order-1", "placed", op_id="1")
        recover(401)
        assert recover(201).stopped.reason == "uncertain"
    report = run("status", tmp_path / "shop").output

    with journal.open(tmp_path / "shop") as j:
        j.admin.resolve("charge", NotPerformed(), actor="operator", reason="the provider has no such charge")

        assert recover(201).stopped is None
        assert j.result("charge") == "paid"
    assert "status 401" in report
    assert "The effect happened" not in report


def test_request_of_aiohttp_that_was_never_awaited_has_an_unknown_outcome(provider):
    async def main():
        async def charge():
            return session.post(f"{provider}/201")

        async with aiohttp.ClientSession() as session, journal.open_async(":memory:") as j:
            await j.effect("charge", run=charge, reconcile=lambda: None)

    with pytest.raises(journal.EffectUnresolvedError, match=r"never awaited.*may have happened"):
        asyncio.run(main())
