"""A bank on this machine that declines refunds over HTTP, and a saga that needs one."""

import contextlib
from collections.abc import Iterator
from functools import partial

import httpx

from journal import Saga, Step, Undo
from journal.contrib import http
from tests.integration.situations.orders import Declined, Provider
from tests.support.http_server import TLS, Server, serving

OF_OUTAGES = (
    "No action required",
    "has an outage",
    "'bank' keeps",
    "breaker",
    "provider is back",
    "asked for",
    "needn't",
)
"""Phrases that would call a decline an outage, or the saga's own delay the provider's."""


class DecliningBank:
    """Answers refunds with 402 for as long as `server.script` has any left. No order of `saga` can be shipped."""

    def __init__(self, server: Server, client: httpx.Client) -> None:
        self.server = server
        self._client = client
        server.script = [402] * 100
        steps = [
            Step("charge", lambda _: "receipt", undo=Undo(self._refund), provider="bank"),
            Step("ship", partial(Provider(ship="declined").send, "ship"), undo=None),
        ]
        self.saga = Saga("order", dict, steps, permanent=(Declined, http.Rejected))

    @classmethod
    @contextlib.contextmanager
    def open(cls) -> Iterator["DecliningBank"]:
        with serving(Server()) as server, httpx.Client(base_url=server.url, verify=TLS, trust_env=False) as client:
            yield cls(server, client)

    def _refund(self, *_: object) -> str:
        return http.send(self._client, self._client.build_request("POST", "/refunds", json={"cents": 500})).text
