from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

import journal
from journal import Journal
from tests.integration.ui.support import order
from tests.support.browser import chromium, find_chromium


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    if find_chromium() is None:
        pytest.skip("chromium is not installed")
    expect.set_options(timeout=30_000)
    with chromium() as launched:
        yield launched


@pytest.fixture
def page(browser: Browser, request: pytest.FixtureRequest) -> Iterator[Page]:
    """Open a page. An indirect parameter has the options of `Browser.new_page`."""
    errors = []
    with browser.new_page(**getattr(request, "param", {})) as opened:
        opened.on("pageerror", lambda error: errors.append(error.message))
        yield opened
    assert errors == []


@pytest.fixture
def orders(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Journal]:
    """Yield a journal in which the mail for `sent` is accepted, and the mail for `lost` is uncertain.

    The consumer "fulfil" has stopped at a third event, `poison`, whose mail has failed.
    """
    is_postgres = "postgres_url" in request.fixturenames
    location = request.getfixturevalue("postgres_url") if is_postgres else tmp_path / "journal"
    with journal.open(location, create=True) as j:
        order(j, "sent", "lost", "poison")
        yield j
