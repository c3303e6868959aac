import contextlib
import html
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
from playwright.sync_api import Locator, Page, expect
from starlette.routing import Mount, Router

from journal import Committed, Intent, Journal, NotPerformed
from journal.ui import create_app
from tests.support.browser import serve

JARGON = re.compile("stalled|unresolved|unfinished|intent|proof(?!-rejected)", re.IGNORECASE)
"""Words that no page may show. The state `proof-rejected` has the same name everywhere."""
HOSTILE = "\"' data-evil </title></select></pre><img data-evil src=x onerror=alert(1)>{{7*7}}/../?&#%\u202e" + "W" * 60
LOST_KEY = ("mail", "lost@example.org")
LOST = 'effect?key=["mail","lost@example.org"]'
POISON = "consumer?name=fulfil"
PAUSE = "pause?name=fulfil"
ACTION_PATHS = (
    "effect",
    "effects",
    "duplicate",
    "pause",
    "restore",
    "holds",
    "remedy",
    "dismiss",
    "cursor",
    "repair",
    "saga",
)
PAGES = {
    "": "lost@example.org",
    "effects": "lost@example.org",
    "effects?all=1": "sent@example.org",
    "effects?duplicates=1": "No known duplicates",
    LOST: "TimeoutError: no answer",
    "search?q=LOST@": "lost@example.org",
    "search?q=timeouterr": "lost@example.org",
    "search?q=mail": "sent@example.org",
    "search?q=poison": "id=poison",
    "streams?prefix=or": "3 events",
    "stream?name=orders": "sent@example.org",
    "stream?name=orders&id=lost": "lost@example.org",
    "sagas": "No saga is open",
    "consumers": "fulfil",
    POISON: "no such mailbox",
    PAUSE: "Pause this consumer",
    "restore": "No restore is waiting",
    "holds": "Nothing is held",
}
"""Text that each page shows for the `orders` fixture."""


def order(j: Journal, *names: str) -> None:
    """Append an order for each name, and run the consumer "fulfil". The name says what happens to the order's mail."""

    def intents(event: Committed) -> list[Intent]:
        def mail() -> str:
            if event.op_id.startswith("lost"):
                raise TimeoutError("no answer")
            if event.op_id == "poison":
                raise NotPerformed("no such mailbox")
            return "message-1"

        return [Intent(("mail", event.data["to"]), run=mail, idempotent=False, on_uncertain="continue")]

    for name in names:
        j.append("orders", {"to": f"{name}@example.org"}, op_id=name)
        j.recover("fulfil", intents=intents)


@contextlib.contextmanager
def mounted(source: Journal, actor: str = "ana", **options: Any) -> Iterator[httpx.Client]:
    """Serve the UI under a prefix, and yield a client that sends same-origin requests."""
    options.setdefault("authorize", lambda _request: actor)
    with (
        serve(Router([Mount("/ops/journal", create_app(source, **options))])) as url,
        httpx.Client(base_url=f"{url}/ops/journal", headers={"Origin": url}, timeout=60, verify=False) as client,
    ):
        yield client


@contextlib.contextmanager
def journal_ui(directory: Path, *options: str, location: str | None = None, port: int = 0) -> Iterator[str]:
    """Run the command for `directory / "journal"` or another location, and yield its link. It logs to `ui.log`."""
    location = location or str(directory / "journal")
    command = [sys.executable, "-m", "journal", "ui", location, f"--port={port}", "--json", *options]
    with (
        (directory / "ui.log").open("w") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log) as process,
    ):
        assert process.stdout
        try:
            yield json.loads(process.stdout.readline())["url"]
        finally:
            process.terminate()
        assert process.stdout.read() == b""


def remedy(page: Page | Locator, action: str, has_text: str = "") -> Locator:
    """Locate the forms of the remedies with an action."""
    return page.locator(f".remedy[data-remedy={action}]", has_text=has_text)


def apply(page: Page, action: str, confirmation: str, has_text: str = "") -> None:
    """Choose and confirm the first remedy with an action that only needs a reason."""
    remedy(page, action, has_text).first.get_by_role("button").click()
    page.get_by_label("Reason").fill("ticket 47")
    with page.expect_navigation():
        page.locator("#actions").get_by_role("button").click()
    expect(page.get_by_role("status")).to_contain_text(confirmation)
    page.mouse.move(0, 0)  # Live updates would wait if it happened to point at a remedy.


def remedy_request(client: httpx.Client, path: str, command: str) -> dict[str, Any]:
    """Return the arguments of `client.post` that confirm the first remedy on a page whose command matches a pattern."""
    response = client.get(path)
    forms = r'data-command="([^"]*)" method="get" action="([^"]*/remedy)".*?name="kept" value="([^"]*)"'
    for shown, target, query in re.findall(forms, response.text, re.DOTALL):
        if re.search(command, html.unescape(shown)):
            return {"url": response.url.join(html.unescape(f"{target}?{query}")), "data": {"reason": "x"}}
    raise AssertionError(f"{path} has no form for {command}")
