"""What the pages say in Chromium about an outage, and about a consumer that doesn't run."""

import subprocess
import sys
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

import journal
from journal import NotPerformed, Retry
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.airline import BY, DOWN, HOUR, QUICK, REFUSING, Airline, passengers
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

pytestmark = pytest.mark.needs("chromium")

START_ADVICE = "No process runs this consumer, so its events wait until you start it."
STUCK_AT_ONCE = Retry(initial=HOUR, stuck_after=1)
KILLED_DURING_A_BACKOFF = """
import os, sys
import journal
from tests.support.airline import REFUSING, Airline
from tests.support.stubs import RecordingLogger

log = RecordingLogger()
airline = Airline(journal.open(sys.argv[1], create=True, logger=log), log)
airline.troubles["payments"] = REFUSING
airline.book("ann", steps=["payments"])
with airline.consumer():
    airline.wait_for_failure("ann")
    os._exit(9)
"""


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def airline(new_journal_location: Any, clock: ManualClock) -> Iterator[Airline]:
    log = RecordingLogger()
    with journal.open(new_journal_location(), create=True, clock=clock, logger=log) as j:
        yield Airline(j, log)


@pytest.fixture
def site(airline: Airline) -> Iterator[str]:
    with mounted(airline.j, allow_writes=True) as client:
        yield str(client.base_url)


def wait_for_total(airline: Airline, streams: int) -> None:
    wait_until(lambda: [outage.groups for outage in airline.status().outages] == [streams])


@pytest.mark.parametrize("orders", [100, 12])
def test_overview_names_the_provider_and_counts_each_stream_once(
    page: Page, airline: Airline, site: str, orders: int
) -> None:
    airline.troubles["payments"] = DOWN
    airline.book(*passengers(orders), steps=["payments"])
    airline.book(*passengers(orders), steps=["seats"])
    total = f"{orders} streams wait for provider 'payments'"
    with airline.consumer(concurrency=32):
        wait_for_total(airline, orders)
        page.goto(site)

        expect(page.locator("#headline")).to_contain_text(total)
        expect(page.locator(".problem:is([data-reason=outage], [data-reason=at-limit])")).to_contain_text(total)


def test_uncertain_effects_that_fill_the_limit_block_the_rest_until_they_are_resolved(
    page: Page, airline: Airline, site: str
) -> None:
    airline.options["payments"] = {"idempotent": False}
    airline.troubles["payments"] = DOWN
    airline.book(*passengers(7), steps=["payments"])
    with airline.consumer(retry=QUICK):
        wait_until(lambda: [(each.groups, each.uncertain) for each in airline.status().outages] == [(7, 4)])
        del airline.troubles["payments"]
        page.goto(site)

        card = page.locator("#problems")
        expect(card).to_contain_text("No retry can settle 4 uncertain effects, even once the provider is back.")
        expect(card).to_contain_text("block the rest until you resolve them")
        expect(card).not_to_contain_text("by itself")

        for effect in airline.j.admin.attention():
            airline.j.admin.resolve(effect.record.key, NotPerformed(), **BY)
        airline.wait_for(*passengers(7))
        expect(page.locator("#headline")).to_have_text("No action required.")


def test_outage_of_four_minutes_has_no_advice_to_touch_single_effects(
    page: Page, airline: Airline, site: str, clock: ManualClock
) -> None:
    airline.troubles["payments"] = DOWN
    airline.book(*passengers(3), steps=["payments"])
    with airline.consumer(retry=STUCK_AT_ONCE):
        wait_for_total(airline, 3)
        clock.advance(timedelta(minutes=4))
        page.goto(site)

        expect(page.locator("#headline")).to_contain_text("'payments', which keeps failing, so someone has to fix it")
        card = page.locator("#problems")
        expect(card).to_contain_text("the consumer will catch up by itself")
        expect(card.locator("[data-remedy=park_event]")).to_have_count(0)
        expect(card).not_to_contain_text("fix the cause", ignore_case=True)

        card.get_by_role("link", name="payments").first.click()
        expect(page.locator("#heading")).to_contain_text("keeps failing, so someone has to fix it")
        expect(page.locator("#heading")).to_contain_text("Its consumer will return to this effect")
        expect(page.locator("#heading")).not_to_contain_text("resolve")
        expect(page.get_by_role("button", name="Record outcome")).to_be_hidden()


def test_stuck_consumer_is_still_stuck_if_it_is_filtered_by_a_healthy_stream(
    page: Page, airline: Airline, site: str
) -> None:
    airline.troubles["ann"] = REFUSING
    airline.book("ann", "bob", steps=["payments"])
    with airline.consumer(retry=STUCK_AT_ONCE):
        airline.wait_for("bob")
        wait_until(lambda: airline.status().is_stuck)
        page.goto(f"{site}consumer?name=trips&stream=bob")

        expect(page.locator("#heading")).to_contain_text("which has none")
        expect(page.locator("#heading .badge")).to_have_text("stuck")


def test_consumer_that_was_stopped_before_its_work_is_to_be_started(page: Page, airline: Airline, site: str) -> None:
    with airline.consumer():
        pass
    airline.book("ann", steps=["payments"])

    for path in ("", "consumers", "consumer?name=trips", "pause?name=trips"):
        page.goto(site + path)
        expect(page.locator("main")).to_contain_text("No process runs")
        expect(page.locator("main .badge").first).to_have_text("stopped")


def test_consumer_that_was_killed_during_a_backoff_promises_no_next_try(page: Page, tmp_path: Path) -> None:
    command = [sys.executable, "-c", KILLED_DURING_A_BACKOFF, str(tmp_path / "journal")]
    assert subprocess.run(command, check=False, cwd=Path(__file__).parents[3]).returncode == 9

    with journal.open(tmp_path / "journal") as j, mounted(j) as client:
        page.goto(f"{client.base_url}consumer?name=trips")

        expect(page.locator("#problems")).to_contain_text(START_ADVICE)
        expect(page.locator(".waiting-events")).to_contain_text("connection refused")
        expect(page.locator("main")).not_to_contain_text("next try")
