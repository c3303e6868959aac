"""Signing in, paging, searching and reading in Chromium, with the input that real journals have."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Page, expect

import journal
from journal import Intent, Journal
from tests.integration.ui.support import LOST, journal_ui, mounted, order

pytestmark = pytest.mark.needs("chromium")

FAMILY = "\U0001f468\u200d\U0001f469\u200d\U0001f467"
SCOTLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
PERSIAN = "\u0645\u06cc\u200c\u0631\u0648\u0645"


@pytest.fixture
def j(new_journal_location: Callable[[], str]) -> Iterator[Journal]:
    with journal.open(new_journal_location(), create=True) as opened:
        yield opened


@pytest.fixture
def site(j: Journal) -> Iterator[str]:
    with mounted(j, allow_writes=True) as client:
        yield str(client.base_url)


def submit(page: Page, label: str, text: str) -> None:
    field = page.get_by_label(label, exact=True)
    field.fill(text)
    with page.expect_navigation():
        field.press("Enter")


def test_new_link_signs_in_the_same_tab_after_a_restart(
    page: Page, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    location = new_journal_location()
    journal.open(location, create=True).close()
    with journal_ui(tmp_path, "--actor=ana", location=location) as link:
        page.goto(link)
        expect(page.get_by_role("contentinfo")).to_contain_text("Signed in as ana")

    with journal_ui(tmp_path, "--actor=ben", location=location, port=httpx.URL(link).port) as new_link:
        page.goto(new_link)

        expect(page.get_by_role("contentinfo")).to_contain_text("Signed in as ben")
        assert "token" not in page.url


@pytest.mark.parametrize("count, links", [(10, 0), (11, 1), (30, 1)])
def test_effect_page_lists_the_first_effects_of_its_event_and_links_to_the_rest(
    page: Page, j: Journal, site: str, count: int, links: int
) -> None:
    j.append("orders", "placed", op_id="placed")
    j.recover("shop", intents=lambda _: [Intent(f"mail-{number:02}", str) for number in range(count)])
    names = [re.compile(f"mail-{number:02}") for number in range(count)]
    more = page.get_by_role("link", name="More effects")

    page.goto(f'{site}effect?key="mail-00"')

    expect(page.locator("#records .row")).to_have_text(names[:10])
    expect(more).to_have_count(links)
    if links:
        more.click()
        expect(page.locator("#events .row strong")).to_have_text(names)


def test_outcome_that_cannot_be_determined_is_not_asked_for_again(page: Page, j: Journal, site: str) -> None:
    order(j, "lost", "sent")
    page.goto(site + LOST)
    page.get_by_label("It cannot be determined").check()
    page.get_by_label("Reason").fill("the provider keeps no log")
    page.get_by_role("button", name="Record outcome").click()

    expect(page.locator("#heading .badge")).to_have_text("undetermined")
    for path in (LOST, "stream?name=orders", "consumer?name=fulfil", ""):
        page.goto(site + path)
        expect(page.get_by_role("main")).not_to_contain_text("Check with the provider")
    expect(page.locator("#headline")).to_have_text("No action required.")


@pytest.mark.parametrize("path", ["streams?prefix=order", "effects?all=1", "search?q=mail", "consumers"])
def test_previous_page_leads_back_through_a_list(
    page: Page, j: Journal, site: str, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    monkeypatch.setattr("journal.ui.pages._PAGE_ROWS", 2)
    for number in range(7):
        j.append(f"order-{number}", "placed", op_id="placed")
        j.effect(("mail", number), run=str)
        j.recover(f"shop-{number}", intents=lambda _: [], start="end")
    names = page.locator("main strong > a")

    page.goto(site + path)
    seen = []
    for _ in range(3):
        seen.append(names.all_inner_texts())
        with page.expect_navigation():
            page.get_by_role("link", name="Next page").click()

    for earlier in reversed(seen):
        page.get_by_role("link", name="Previous page").click()
        expect(names).to_have_text(earlier)
    expect(page.get_by_role("link", name="Previous page")).to_have_count(0)


def test_links_stay_short_after_many_pages_of_long_names(
    page: Page, j: Journal, site: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.ui.pages._PAGE_ROWS", 1)
    monkeypatch.setattr("journal.ui.paging._TRAIL_BYTES_MAX", 150)
    for letter in "abcd":
        j.append(letter * 100, "placed", op_id="placed")

    page.goto(f"{site}streams")
    for label in ("Next page", "Next page", "Next page", "Previous page"):
        with page.expect_navigation():
            page.get_by_role("link", name=label).click()

    expect(page.locator("main strong > a")).to_have_text("c" * 100)
    expect(page.get_by_label("Pages").get_by_role("link")).to_have_text(["First page", "Next page"])


def test_text_of_5000_characters_has_no_result_in_any_field(page: Page, j: Journal, site: str) -> None:
    order(j, "sent", "lost")
    for path, label, answer in [
        ("", "Search", "No results"),
        ("streams", "Name starts with", "No streams match"),
        ("stream?name=orders", "Exact event ID", "No event has this ID"),
        ("consumer?name=fulfil", "Stream", "No stream has the name"),
    ]:
        page.goto(site + path)
        submit(page, label, "x" * 5_000)
        expect(page.get_by_role("main")).to_contain_text(answer)


def test_names_with_line_breaks_are_found_as_they_are_shown(page: Page, j: Journal, site: str) -> None:
    j.append("two\nlines", "placed", op_id="first\nid")
    j.recover("my\nshop", intents=lambda _: [])

    for path, label in [("streams", "Name starts with"), ("", "Search")]:
        page.goto(site + path)
        submit(page, label, r"two\nli")
        page.get_by_role("link", name=r"two\nlines").click()
    submit(page, "Exact event ID", r"first\nid")
    expect(page.locator("#events")).to_contain_text(r"Event ID first\nid")

    submit(page, "Search", r"my\nshop")
    page.get_by_role("link", name=r"my\nshop").click()
    submit(page, "Stream", r"two\nlines")
    page.locator("#heading").get_by_role("link", name=r"two\nlines").click()
    expect(page.locator("#events")).to_contain_text("1 event appended")


def test_joined_characters_are_shown_unless_they_could_disguise_a_name(page: Page, j: Journal, site: str) -> None:
    j.append(FAMILY, [SCOTLAND, PERSIAN, "ad\u200dmin"], op_id="placed")
    j.recover("shop", intents=lambda event: [Intent(event.effect_key("mail"), str)])

    page.goto(f"{site}streams")
    page.locator("#streams a").click()
    expect(page.get_by_role("heading", level=1)).to_have_text(FAMILY)
    for shown in (SCOTLAND, PERSIAN, r"ad\u200dmin"):
        expect(page.locator(".payload")).to_contain_text(shown)

    page.get_by_role("link", name="mail").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text(FAMILY)
