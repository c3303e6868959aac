"""How closely a consumer follows `rate_limits`, against an HTTP server that answers 429 above the same limit."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from statistics import median
from typing import Final

import httpx

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend
from benchmarks.support.limited_server import limited_server
from benchmarks.support.measure import two_digits
from benchmarks.support.workloads import TIMEOUT_SECONDS
from journal.contrib import http

RATE: Final = 20
TEXTS: Final = 1_000
QUICK_TEXTS: Final = 10
WORKERS: Final = 8
MAIL_EVERY_SECONDS: Final = 0.25
SHARE_OF_RATE_MIN: Final = 0.9
SHARE_THROTTLED_MAX: Final = 0.01


class Shop:
    """Sends a text through the limited server for each "text" event, and notes the latency of each "mail" event."""

    def __init__(self, url: str, texts: int) -> None:
        self.url = url
        self.texts = texts
        self.requests = 0
        self.sent_at: list[float] = []
        self.mail_latencies_ms: list[float] = []
        self._lock = threading.Lock()

    def intents(self, send: Callable[[], object], event: journal.Committed) -> list[journal.Intent]:
        """Return an event's only effect."""
        if event.data == "text":
            return [journal.Intent(event.effect_key("text"), send, provider="sms")]
        return [journal.Intent(event.effect_key("mail"), partial(self._mail, event.data), provider="mail")]

    def send(self, client: httpx.Client) -> None:
        """Send a text."""
        with self._counted():
            http.send(client, client.build_request("POST", self.url))

    async def send_async(self, client: httpx.AsyncClient) -> None:
        """Send a text."""
        with self._counted():
            await http.send_async(client, client.build_request("POST", self.url))

    def place_texts(self, j: journal.Journal) -> None:
        """Append the backlog."""
        for number in range(self.texts):
            j.append(f"text-{number}", "text", op_id="text")

    def mail_until_sent(self, j: journal.Journal, *, has_mails: bool) -> None:
        """Wait for all texts, and keep appending mails meanwhile if `has_mails`."""
        deadline = time.monotonic() + self.texts / RATE + TIMEOUT_SECONDS
        while len(self.sent_at) < self.texts:
            if time.monotonic() > deadline:
                raise RuntimeError(f"only {len(self.sent_at)} of {self.texts} texts were sent")
            time.sleep(MAIL_EVERY_SECONDS)
            if has_mails:
                appended_at = time.perf_counter()
                j.append(f"mail-{appended_at}", appended_at, op_id="mail")

    def _mail(self, appended_at: float) -> None:
        self.mail_latencies_ms.append((time.perf_counter() - appended_at) * 1000)

    @contextmanager
    def _counted(self) -> Iterator[None]:
        with self._lock:
            self.requests += 1
        yield
        self.sent_at.append(time.perf_counter())


def _with_threads(location: str, shop: Shop, *, concurrency: int) -> None:
    with httpx.Client(trust_env=False) as client, journal.open(location, create=True, rate_limits={"sms": RATE}) as j:
        shop.place_texts(j)
        intents = partial(shop.intents, partial(shop.send, client))
        with j.consumer("shop", intents=intents, start="beginning", concurrency=concurrency):
            shop.mail_until_sent(j, has_mails=concurrency > 1)


def _with_asyncio(location: str, shop: Shop) -> None:
    async def main() -> None:
        opening = journal.open_async(location, create=True, rate_limits={"sms": RATE})
        async with httpx.AsyncClient(trust_env=False) as client, opening as j:
            await asyncio.to_thread(shop.place_texts, j.sync)
            intents = partial(shop.intents, partial(shop.send_async, client))
            async with j.consumer("shop", intents=intents, start="beginning", concurrency=WORKERS):
                await asyncio.to_thread(shop.mail_until_sent, j.sync, has_mails=True)

    asyncio.run(main())


CASES: Final[dict[str, Callable[[str, Shop], None]]] = {
    "One worker": partial(_with_threads, concurrency=1),
    "Threads": partial(_with_threads, concurrency=WORKERS),
    "asyncio": _with_asyncio,
}


def run(options: measure.Options) -> None:
    """Print a table for each store."""
    on_each_backend(options, CASES, _print_table)


def _print_table(options: measure.Options, backend: Backend) -> None:
    texts = QUICK_TEXTS if options.quick else TEXTS
    rows = []
    for name in filter(backend.selects, CASES):
        measure.progress(f"A rate limit: {backend.name}, {name}")
        with limited_server(RATE) as url:
            shop = Shop(url, texts)
            CASES[name](backend.new_location(), shop)
        rows.append([name, *_describe(shop)])
    measure.print_aligned(
        f"A rate limit: a backlog of {texts:,} texts goes to an HTTP server that allows {RATE} requests in any second."
        f"\nWith `concurrency={WORKERS}`, mails for another provider arrive meanwhile. Their latency is in ms, from the"
        " append to the start of the effect.",
        ["Consumer", "Texts per second", "Target", "429s", "Target", "Mails, median", "Mails, maximum"],
        rows,
    )


def _describe(shop: Shop) -> list[str]:
    if len(shop.sent_at) != shop.texts:
        raise RuntimeError("a text was sent twice")
    rate = (shop.texts - 1) / (max(shop.sent_at) - min(shop.sent_at))
    throttled = shop.requests - shop.texts
    rate_min, throttled_max = SHARE_OF_RATE_MIN * RATE, SHARE_THROTTLED_MAX * shop.texts
    latencies_ms = shop.mail_latencies_ms
    return [
        f"{rate:.1f}",
        measure.verdict(f"At least {rate_min:g}", is_met=rate >= rate_min),
        str(throttled),
        measure.verdict(f"At most {throttled_max:g}", is_met=throttled <= throttled_max),
        *([two_digits(median(latencies_ms)), two_digits(max(latencies_ms))] if latencies_ms else ["", ""]),
    ]
