"""Regenerates the screenshots in docs/reference.

Run `python -m docs.screenshot` from the repository root. Requires the `dev` group and Chromium.
"""

import contextlib
import io
import logging
import math
import os
import pathlib
import random
import re
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from playwright.sync_api import Browser
from rich.console import Console
from rich.text import Text

import journal
from journal.testing import ManualClock
from journal.ui import create_app
from tests.support.browser import chromium, serve

OUTPUT = pathlib.Path(__file__).parent / "reference"


@dataclass
class Placed:
    """An order of the sample shop."""

    number: int
    email: str
    cents: int


@dataclass
class Cancelled:
    """A second type of event. A journal with only one type doesn't store its name."""


class CardDeclinedError(Exception):
    """A permanent failure of a charge."""


def fill(j: journal.Journal, clock: ManualClock) -> None:
    """Simulate an hour of orders, with a declined card and two receipts that may have been lost."""
    rng = random.Random(5)  # noqa: S311 - reproducible sample data

    def charge(order: Placed) -> str:
        if order.number == 1176:
            raise CardDeclinedError("insufficient funds")
        return f"ch_{rng.randrange(16**8):08x}"

    def send_receipt(order: Placed) -> None:
        if order.number in (1142, 1163):
            raise TimeoutError("the mail server did not answer")

    def fulfil(event: journal.Committed[Placed]) -> Iterator[journal.Intent]:
        order = event.data
        yield journal.Intent(
            event.effect_key("charge"), partial(charge, order), idempotent=False, permanent=CardDeclinedError
        )
        yield journal.Intent(
            event.effect_key("receipt"), partial(send_receipt, order), idempotent=False, on_uncertain="continue"
        )

    for number in range(1000, 1200):
        clock.advance(rng.expovariate(1 / 18))
        email = f"{rng.choice(('ana', 'ben', 'chiara', 'dev', 'emeka'))}@example.org"
        j.append(f"order-{number}", Placed(number, email, rng.randrange(900, 20_000, 50)), op_id="placed")
        j.recover("fulfil", intents=fulfil)


@contextlib.contextmanager
def stuck_consumer(j: journal.Journal) -> Iterator[None]:
    """Run a consumer until it fails on one of the last orders."""
    failed = threading.Event()

    def invoices(event: journal.Committed[Placed]) -> list[journal.Intent]:
        if event.data.number == 1187:
            failed.set()
            raise LookupError("no tax rate for the region 'XI'")
        return []

    with j.consumer("invoices", intents=invoices, start="beginning", retry=journal.Retry(stuck_after=1)):
        failed.wait()
        time.sleep(1)  # for the consumer to store its failure
        yield


def write_payment_history(path: pathlib.Path) -> None:
    """Record a payment that fails, times out and is resolved by an operator."""
    clock = ManualClock()
    with journal.open(path, create=True, clock=clock) as j:

        def attempt(seconds: float, error: Exception) -> None:
            def run() -> None:
                clock.advance(seconds)
                raise error

            with contextlib.suppress(journal.EffectUnresolvedError, journal.EffectFailedError):
                j.effect(("charge", 7), run=run, reconcile=lambda: None)

        attempt(0.2, journal.NotPerformed("connection refused"))
        clock.advance(30)
        attempt(30, TimeoutError("the read operation timed out"))
        clock.advance(5)
        j.effect(("charge", 7), run=lambda: None, reconcile=lambda: None)
        clock.advance(300)
        [record] = j.effects(phase="uncertain")
        outcome = journal.Accepted({"id": "ch_4821"}, "resolve")
        j.admin.resolve(
            ("charge", 7),
            outcome,
            expected_position=record.position,
            actor="ann",
            reason="found in the bank's statement",
        )


def terminal(command: str, directory: str, columns: int) -> str:
    """Run a command and return its terminal output as SVG."""
    environment = os.environ | {"FORCE_COLOR": "1", "TERM": "xterm-256color", "COLUMNS": str(columns)}
    arguments = [sys.executable, "-m", "journal", *shlex.split(command)[1:]]
    result = subprocess.run(arguments, cwd=directory, env=environment, capture_output=True, text=True, check=True)  # noqa: S603 - fixed commands
    console = Console(record=True, width=columns, file=io.StringIO())
    console.print(Text.from_ansi(result.stdout))
    return console.export_svg(title=f"$ {command}")


def save_screenshot(browser: Browser, name: str, svg: str) -> None:
    """Save an SVG image as a PNG file."""
    width, height = (math.ceil(float(side)) for side in re.findall(r'viewBox="0 0 ([\d.]+) ([\d.]+)"', svg)[0])
    with browser.new_page(viewport={"width": width, "height": height}, offline=True) as page:
        page.set_content(f'<body style="margin: 0">{svg}')
        page.screenshot(path=OUTPUT / name)


def save_effect_form(browser: Browser) -> None:
    """Save the page of a receipt whose outcome `recover` could not find out."""

    def send() -> None:
        raise TimeoutError("the mail server did not answer")

    def receipts(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("receipt"), send, idempotent=False)]

    with (
        journal.open(":memory:", events=Placed | Cancelled, grace=0) as j,
        serve(create_app(j, authorize=lambda _request: "ana", allow_writes=True)) as url,
        browser.new_page(viewport={"width": 1280, "height": 1036}) as page,
    ):
        j.append("order-7", Placed(7, "ben@example.org", 1200), op_id="placed")
        for _ in range(2):  # The second call makes the effect uncertain.
            j.recover("receipts", intents=receipts)
        page.goto(url)
        page.locator('a[href*="effect?"]').first.click()
        button = page.get_by_role("button", name="Record outcome")
        bottom = button.evaluate("node => node.getBoundingClientRect().bottom")
        page.set_viewport_size({"width": 1280, "height": round(bottom) + 28})
        page.screenshot(path=OUTPUT / "effect.png")


def main() -> None:
    """Write all screenshots."""
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    clock = ManualClock()
    with (
        tempfile.TemporaryDirectory() as directory,
        chromium() as browser,
        journal.open(":memory:", events=Placed | Cancelled, clock=clock) as j,
    ):
        fill(j, clock)
        with (
            stuck_consumer(j),
            serve(create_app(j, authorize=lambda _request: "ana", allow_writes=True)) as url,
            browser.new_page(viewport={"width": 1280, "height": 1036}) as page,
        ):
            page.goto(url)
            # Find and measure in one step. A live update could replace the element in between, and we would get 0.
            bottom = page.evaluate("document.getElementById('attention').getBoundingClientRect().bottom")
            page.set_viewport_size({"width": 1280, "height": round(bottom) + 20})
            page.screenshot(path=OUTPUT / "ui.png")
        save_effect_form(browser)
        write_payment_history(pathlib.Path(directory) / "shop.journal")
        save_screenshot(browser, "show.png", terminal("journal show shop.journal '[\"charge\",7]'", directory, 150))
        save_screenshot(browser, "demo.png", terminal("journal demo --seed 7", directory, 82))


if __name__ == "__main__":
    main()
