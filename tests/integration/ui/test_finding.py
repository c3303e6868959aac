"""An operator finds one payment among many consumers and effects."""

import html
import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

import journal
from tests.integration.ui.support import mounted
from tests.support.cli import run_json
from tests.support.payouts import Payouts
from tests.support.stubs import Stub


def add_healthy_consumers(j: journal.Journal, count: int) -> None:
    for number in range(count):
        j.recover(f"healthy-{number:02}", intents=lambda _: [], start="end")


@pytest.mark.needs("chromium")
def test_declined_payment_is_on_the_overview_of_thirty_consumers(
    page: Page, new_journal_location: Callable[[], str]
) -> None:
    with journal.open(new_journal_location(), create=True) as j, mounted(j) as client:
        event = Payouts(j).refuse("ann")
        add_healthy_consumers(j, 29)

        page.goto(str(client.base_url))
        expect(page.get_by_role("main")).not_to_contain_text("No action required.")
        expect(page.locator(".card", has_text="healthy-00").locator(".row").first).to_contain_text("payouts")
        refusals = page.locator(".problem", has_text="Permanent failures")
        expect(refusals).to_be_in_viewport()
        expect(refusals).to_contain_text("AccountClosedError: ann")
        refusals.get_by_role("link", name="pay for").click()
        expect(page.locator("#heading .badge")).to_have_text("failed-permanently")

        page.locator("#navigation").get_by_role("link", name="Effects").click()
        page.get_by_role("link", name="Permanent failures 1").click()
        expect(page.get_by_role("table")).to_contain_text("AccountClosedError: ann")

        j.admin.dismiss_event("payouts", event.position, actor="ana", reason="paid by hand")
        assert "No action required." in client.get("").text


def test_troubled_consumer_is_on_the_first_page_whatever_its_name(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j) as client:
        Payouts(j).refuse("ann")
        add_healthy_consumers(j, 51)

        text = client.get("/consumers").text

    assert text.index("payouts") < text.index("healthy-00")
    assert "healthy-50" not in text


@pytest.mark.needs("chromium")
def test_reference_of_the_bank_leads_to_its_effect(page: Page, new_journal_location: Callable[[], str]) -> None:
    with journal.open(new_journal_location(), create=True) as j, mounted(j) as client:
        j.effect(("wage", "ann"), run=Stub({"reference": "TR-88213"}))
        j.effect(("wage", "bob"), run=Stub({"reference": "TR-882130"}))

        page.goto(str(client.base_url))
        page.get_by_role("searchbox").fill("TR-88213")
        page.get_by_role("searchbox").press("Enter")
        page.get_by_role("table").get_by_role("link").click()

        expect(page.get_by_role("heading", level=1)).to_contain_text("ann")
        expect(page.locator("#records")).to_contain_text("TR-88213")
        sent_key = page.locator("#heading code").inner_text()
        found = client.get("/search", params={"q": sent_key}).text
        assert ("ann" in found, "Not all effects" in found) == (True, False)


@pytest.mark.usefixtures("small_pages")
def test_search_that_stops_early_prints_the_command_that_finds_the_rest(
    new_journal_location: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.ui.pages._SEARCHED_BYTES_MAX", 3_000)
    location = new_journal_location()
    with journal.open(location, create=True) as j, mounted(j) as client:
        for number in range(40):
            j.effect(("wage", number), run=Stub(f"it's TR {number}"))
        text = client.get("/search", params={"q": "it's TR 39"}).text

    (command,) = re.findall(r"journal (effects [^<]*)", text)
    arguments = shlex.split(html.unescape(command).replace("$JOURNAL_URL", location))
    assert "No results so far" in text
    assert [each["key"] for each in run_json(*arguments)] == [["wage", 39]]
