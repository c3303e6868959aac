"""A worker process for the guide to sagas, whose providers are behind HTTP.

Run it in a directory with the guide's files: `python -m tests.integration.docs.saga_worker JOURNAL PROVIDERS_URL`.
"""

import importlib
import logging
import os
import sys
import time
from functools import partial
from pathlib import Path

import httpx

import journal
from journal.contrib import http
from tests.support.http_server import TLS
from tests.support.threads import TIMEOUT_SECONDS

POLL_SECONDS = 0.1
GRACE_SECONDS = 0.1
"""The providers answer in order of arrival, so a lookup never overtakes the request that it asks about."""
RUN_TIMEOUT_SECONDS = 600
"""A journal restored on PostgreSQL doesn't know that the old workers are dead. This ends their attempts anyway."""


def clock() -> int:
    """Return the time in all processes of the service. It starts in the past, so that the test can skip ahead."""
    hours_ago = int(Path("hours_ago").read_text(encoding="utf-8"))
    return time.time_ns() - hours_ago * 3600 * 10**9


class HttpProviders:
    """Implements the guide's `Providers`."""

    def __init__(self, url: str) -> None:
        headers = {"Process": str(os.getpid())}
        self._client = httpx.Client(base_url=url, headers=headers, verify=TLS, trust_env=False, timeout=TIMEOUT_SECONDS)
        self._errors = importlib.import_module("providers")

    def reserve(self, item: str) -> str:
        return self._post("reserve", item)

    def release(self, hold: str) -> str:
        return self._post("release", hold)

    def find_at_warehouse(self) -> str:
        return self._find("warehouse")

    def book(self, hold: str) -> str:
        return self._post("book", hold)

    def recall(self, parcel: str) -> str:
        return self._post("recall", parcel)

    def find_at_courier(self) -> str:
        return self._find("courier")

    def track(self, parcel: str) -> str:
        return self._client.get(f"/track/{parcel}").raise_for_status().text

    def charge(self, cents: int) -> str:
        return self._post("charge", str(cents))

    def refund(self, payment: str) -> str:
        return self._post("refund", payment)

    def mail(self, order: str, text: str) -> None:
        self._post("mail", order, text)

    def _post(self, action: str, subject: str, text: str = "") -> str:
        request = self._client.build_request("POST", f"/{action}/{subject}", headers={"Text": text})
        try:
            return http.send(self._client, request).text
        except http.Rejected as error:
            if error.response.status_code == httpx.codes.PAYMENT_REQUIRED:
                raise self._errors.Declined(action) from error
            if error.response.status_code == httpx.codes.GONE:
                raise self._errors.AlreadyShipped(subject) from error
            raise

    def _find(self, provider: str) -> str:
        key = journal.current_attempt().idempotency_key
        response = self._client.get(f"/{provider}/{key}")
        if response.status_code == httpx.codes.NOT_FOUND:
            raise journal.NotPerformed("no such request")
        return response.raise_for_status().text


def main(location: str, url: str) -> None:
    logging.basicConfig(filename="worker.log", encoding="utf-8", level="INFO")
    logging.getLogger("httpx").setLevel("WARNING")
    orders = importlib.import_module("orders")
    process = importlib.import_module("process")
    courier = importlib.import_module("courier")
    providers = HttpProviders(url)
    retry = journal.Retry(initial=0.05, maximum=0.2)

    with journal.open(
        location, create=False, state=orders.state, clock=clock, grace=GRACE_SECONDS, run_timeout=RUN_TIMEOUT_SECONDS
    ) as j:
        intents = partial(process.intents, j, providers)
        with j.consumer("orders", intents=intents, start="beginning", concurrency=16, retry=retry) as done:
            while not done.done():
                courier.poll(j, providers)
                time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    main(*sys.argv[1:])
