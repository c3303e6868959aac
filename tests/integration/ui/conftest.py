import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from journal import App, Retry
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
def app(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[App]:
    """Yield an app in which job `sent` is completed, and jobs `lost` and `poison` are parked."""
    is_postgres = "postgres_url" in request.fixturenames
    location = request.getfixturevalue("postgres_url") if is_postgres else tmp_path / "journal"
    with contextlib.closing(App(location)) as app:

        @app.effect(once_per=lambda address: address)
        def mail(address: str) -> str:
            if address.startswith("lost"):
                raise TimeoutError("no answer")
            return "message-1"

        @app.handler(retry=Retry(attempts=1))
        def fulfil(order: dict[str, str]) -> str:
            return mail(order["to"])

        for name in ("sent", "lost"):
            fulfil.submit({"to": f"{name}@example.org"}, id=name)
        fulfil.submit({}, id="poison")
        app.journal.append_all("orders", [(name, {"to": f"{name}@example.org"}) for name in ("sent", "lost", "new")])
        app.recover()
        yield app
