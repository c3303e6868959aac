"""Check in a browser that the built site clips nothing, on a desktop and on a phone."""

import json
import subprocess
import sys
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page
from starlette.staticfiles import StaticFiles

from tests.conftest import ROOT
from tests.support.browser import chromium, find_chromium, serve

pytestmark = pytest.mark.needs("chromium")

PAGES = ["index", "start/tutorial", "guides/effects", "reference/limits", "reference/errors", "api/events"]
DESKTOP = 1400
PHONE = 390

WIDE_PARTS = "html, article :is(pre > code, .md-typeset__scrollwrap, table, img)"
CLIPPED = """nodes => nodes
    .filter(node => node.scrollWidth > node.clientWidth + 1 || node.getBoundingClientRect().right > innerWidth)
    .map(node => node.outerHTML.slice(0, 200))"""
# Text has one rectangle for each line that it occupies.
WRAPPED = """blocks => blocks.filter(code => {
    const line = code.appendChild(document.createElement("div")).appendChild(document.createElement("span"));
    line.textContent = "x".repeat(80);
    return line.getClientRects().length > 1;
}).map(code => code.textContent)"""


@pytest.fixture(scope="module")
def page(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Page]:
    """Build only `PAGES`, because the other generated pages are slow, and provide a tab for the result."""
    if find_chromium() is None:
        pytest.skip("chromium is not installed")
    site = tmp_path_factory.mktemp("site")
    config = {
        "INHERIT": str(ROOT / "mkdocs.yml"),
        "exclude_docs": "\n".join(["*.md", "*.py", *(f"!/{name}.md" for name in PAGES)]),
        "use_directory_urls": False,
    }
    subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--quiet", "--no-strict", "--config-file=-", f"--site-dir={site}"],
        input=json.dumps(config),
        text=True,
        cwd=ROOT,
        check=True,
    )
    with chromium() as browser, serve(StaticFiles(directory=site)) as url, browser.new_page(base_url=url) as tab:
        yield tab


def visit(page: Page, name: str, width: int) -> None:
    page.set_viewport_size({"width": width, "height": 900})
    page.goto(f"/{name}.html")


@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_code_tables_and_pictures_are_not_clipped(page: Page, width: int) -> None:
    for name in PAGES:
        visit(page, name, width)

        assert page.locator(WIDE_PARTS).evaluate_all(CLIPPED) == [], name


def test_80_columns_of_code_do_not_wrap_on_a_desktop(page: Page) -> None:
    visit(page, "start/tutorial", DESKTOP)
    blocks = page.locator("article pre > code")

    assert blocks.count() > 0
    assert blocks.evaluate_all(WRAPPED) == []
