"""An operator handles an outage of a billing service's payment provider, in Chromium.

Set `JOURNAL_TEST_FULL_SIZE=1` for 200 invoices instead of 20.
"""

import os
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from journal.admin import Admin
from tests.integration.ui.support import mounted
from tests.support.invoice_jobs.harness import Billing

pytestmark = pytest.mark.needs("chromium")

INVOICES = [f"in-{number}" for number in range(200 if os.environ.get("JOURNAL_TEST_FULL_SIZE") else 20)]


@pytest.fixture
def billing(tmp_path: Path) -> Iterator[Billing]:
    service = Billing(tmp_path / "journal", f"sqlite:///{tmp_path}/billing.sqlite", workers=1)
    with ThreadPoolExecutor(1) as thread:  # The providers need an event loop, and Playwright occupies this thread's.
        yield thread.submit(service.__enter__).result()
        thread.submit(service.close).result()


def fail_until_parked(billing: Billing) -> None:
    billing.providers.charge_fault = billing.providers.lookup_fault = "refuse"
    billing.clock.advance(timedelta(hours=23))
    while Admin(billing.app.journal).status().parked < len(INVOICES):
        billing.clock.advance(timedelta(seconds=10))  # Skip the rate limit and the pauses between retries.
        time.sleep(0.1)


def confirm(page: Page, button: str, reason: str) -> None:
    page.get_by_label("Reason").fill(reason)
    page.get_by_role("button", name=button, exact=True).click()
    expect(page.get_by_role("status")).to_be_visible()


def test_operator_recovers_parked_invoices_and_each_is_charged_once(page: Page, billing: Billing) -> None:
    for number in range(len(INVOICES) // 2):
        billing.add_customer(str(number), "good")
    billing.add_invoices((invoice, str(number // 2)) for number, invoice in enumerate(INVOICES))
    fail_until_parked(billing)

    with mounted(billing.app, allow_writes=True) as client:
        page.goto(str(client.base_url))
        group = page.locator(".groups .row")
        expect(group).to_have_count(1)
        expect(group).to_contain_text(re.compile(f"{len(INVOICES)} jobs.*collect.*charge.*Stripe is down", re.DOTALL))

        group.get_by_role("link", name="Pause effect").click()
        confirm(page, "Pause", "Stripe is down")

        group.locator("small a").click()
        expect(page.locator(".traceback pre", has_text="in find_charge").first).to_contain_text("Stripe is down")

        page.get_by_role("searchbox").fill("cus_7")
        page.get_by_role("searchbox").press("Enter")
        found = page.locator("section", has_text="Jobs with the label").locator("td.id")
        expect(found).to_have_text(["in-15", "in-14"])
        found.get_by_role("link", name="in-14").click()
        expect(page.locator("#details")).to_contain_text("nightly")

        billing.providers.charge_fault = billing.providers.lookup_fault = None
        billing.clock.advance(timedelta(minutes=2))
        page.get_by_role("link", name="Overview").click()
        group.get_by_role("link", name="Retry").click()
        confirm(page, f"Retry {len(INVOICES)} jobs", "Stripe is back")
        expect(page.get_by_role("status")).to_have_text(f"Retried {len(INVOICES)} jobs.")
        billing.wait_until_idle()
        assert {job.reason for job in billing.app.jobs(handler="collect")} == {"paused"}
        assert billing.providers.charges() == []

        page.locator(".row", has_text="Paused by ana").get_by_role("link", name="Resume").click()
        confirm(page, "Resume", "Stripe is back")
        while any(billing.app.jobs(status="waiting")):
            billing.wait_until_idle()
        billing.wait_until_idle()
        expect(page.locator("#attention")).to_contain_text("No job or effect needs attention")

    assert sorted(billing.providers.charges()) == sorted(INVOICES)
    assert billing.payments() == dict.fromkeys(INVOICES, 1)
