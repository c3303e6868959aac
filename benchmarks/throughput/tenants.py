"""Whether each of many tenants gets its own rate limit, against an HTTP server that enforces the same limits.

Each tenant's backlog follows that of the previous one in the log, which is the least fair order.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from typing import Final

import httpx

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend
from benchmarks.support.limited_server import SLOW_PATH, SLOW_SECONDS, limited_server
from benchmarks.support.workloads import TIMEOUT_SECONDS
from journal.contrib import http

TENANTS: Final = 50
ALLOWED: Final = 5
WINDOW_SECONDS: Final = 10
RATE: Final = ALLOWED / WINDOW_SECONDS
REQUESTS: Final = 12
QUICK_REQUESTS: Final = 2
WORKERS: Final = 4
SHARE_OF_RATE_MIN: Final = 0.9


def _rate_of(provider: str) -> float | None:
    return RATE if provider.startswith("shop:") else None


class Shops:
    """Sends a request to its tenant's path for each event, and notes when the requests of the quick tenants end."""

    def __init__(self, url: str, requests: int, *, has_slow_tenant: bool) -> None:
        self.url = url
        self.requests = requests
        self.tenants = [SLOW_PATH] * has_slow_tenant + [str(number) for number in range(TENANTS - has_slow_tenant)]
        self.sent_at: dict[str, list[float]] = {tenant: [] for tenant in self.tenants if tenant != SLOW_PATH}
        self.throttled: list[str] = []

    def place(self, j: journal.Journal) -> None:
        """Append the backlogs."""
        for tenant in self.tenants:
            for number in range(self.requests):
                j.append(f"order-{tenant}-{number}", tenant, op_id="placed")

    def intents(self, send: Callable[[str], object], event: journal.Committed) -> list[journal.Intent]:
        """Return an event's only effect."""
        return [journal.Intent(event.effect_key("push"), partial(send, event.data), provider=f"shop:{event.data}")]

    def send(self, client: httpx.Client, tenant: str) -> None:
        """Send a tenant's request."""
        with self._noted(tenant):
            http.send(client, client.build_request("POST", self.url + tenant))

    async def send_async(self, client: httpx.AsyncClient, tenant: str) -> None:
        """Send a tenant's request."""
        with self._noted(tenant):
            await http.send_async(client, client.build_request("POST", self.url + tenant))

    def wait(self) -> None:
        """Wait until the quick tenants have finished."""
        deadline = time.monotonic() + self.requests / RATE + TIMEOUT_SECONDS
        while any(len(times) < self.requests for times in self.sent_at.values()):
            if time.monotonic() > deadline:
                raise RuntimeError("some requests were never sent")
            time.sleep(0.1)

    @contextmanager
    def _noted(self, tenant: str) -> Iterator[None]:
        try:
            yield
        except journal.RetryAfter:
            self.throttled.append(tenant)
            raise
        if tenant != SLOW_PATH:
            self.sent_at[tenant].append(time.perf_counter())


def _with_threads(location: str, shops: Shops) -> None:
    client = httpx.Client(trust_env=False, timeout=TIMEOUT_SECONDS)
    with client, journal.open(location, create=True, rate_limits=_rate_of) as j:
        shops.place(j)
        intents = partial(shops.intents, partial(shops.send, client))
        with j.consumer("shops", intents=intents, start="beginning", concurrency=WORKERS):
            shops.wait()


def _with_asyncio(location: str, shops: Shops) -> None:
    async def main() -> None:
        opening = journal.open_async(location, create=True, rate_limits=_rate_of)
        async with httpx.AsyncClient(trust_env=False, timeout=TIMEOUT_SECONDS) as client, opening as j:
            await asyncio.to_thread(shops.place, j.sync)
            intents = partial(shops.intents, partial(shops.send_async, client))
            async with j.consumer("shops", intents=intents, start="beginning", concurrency=WORKERS):
                await asyncio.to_thread(shops.wait)

    asyncio.run(main())


CASES: Final = {
    "Threads": (_with_threads, False),
    "Threads, one slow tenant": (_with_threads, True),
    "asyncio": (_with_asyncio, False),
    "asyncio, one slow tenant": (_with_asyncio, True),
}


def run(options: measure.Options) -> None:
    """Print a table for each store."""
    on_each_backend(options, CASES, _print_table)


def _print_table(options: measure.Options, backend: Backend) -> None:
    requests = QUICK_REQUESTS if options.quick else REQUESTS
    rows = []
    for name in filter(backend.selects, CASES):
        measure.progress(f"A rate limit for each tenant: {backend.name}, {name}")
        consume, has_slow_tenant = CASES[name]
        with limited_server(ALLOWED, WINDOW_SECONDS) as url:
            shops = Shops(url, requests, has_slow_tenant=has_slow_tenant)
            consume(backend.new_location(), shops)
        rows.append([name, *_describe(shops)])
    measure.print_aligned(
        f"A rate limit for each tenant: {TENANTS} tenants have a backlog of {requests} requests each, and the server"
        f" allows each of them {ALLOWED} in any {WINDOW_SECONDS} s.\nA slow tenant's responses take {SLOW_SECONDS} s."
        " The share of the limit is that of the worst of the other tenants, from its first response to its last.",
        ["Consumer", "Lowest share", "Target", "429s", "Target", "Last tenant starts, s", "Longest gap, s"],
        rows,
    )


def _describe(shops: Shops) -> list[str]:
    tenants = shops.sent_at.values()
    if any(len(times) != shops.requests for times in tenants):
        raise RuntimeError("a request was sent twice")
    share = min((len(times) - 1) / (times[-1] - times[0]) for times in tenants) / RATE
    starts = [times[0] for times in tenants]
    return [
        f"{share:.1%}",
        measure.verdict(f"At least {SHARE_OF_RATE_MIN:.0%}", is_met=share >= SHARE_OF_RATE_MIN),
        str(len(shops.throttled)),
        measure.verdict("None", is_met=not shops.throttled),
        f"{max(starts) - min(starts):.1f}",
        f"{max(later - earlier for times in tenants for earlier, later in pairwise(times)):.2f}",
    ]
