import contextlib
import re
from collections.abc import Iterator
from typing import Any

import httpx
from starlette.routing import Mount, Router

from journal import App, Journal
from journal.ui import create_app
from tests.support.browser import serve

JARGON = re.compile("stalled|unresolved|unfinished|intent|proof", re.IGNORECASE)
"""Words that no page may show."""
HOSTILE = "\"' data-evil </title></select></pre><img data-evil src=x onerror=alert(1)>{{7*7}}/../?&#%\u202e" + "W" * 60
LOST_KEY = ("mail", "lost@example.org")
LOST = 'effect?key=["mail","lost@example.org"]'
POISON = "job?handler=fulfil&id=poison"
ACTION_PATHS = (
    "job",
    "jobs",
    "bulk",
    "effect",
    "effects",
    "duplicate",
    "pause",
    "schedule",
    "restore",
    "consumer",
    "skipped",
    "dismiss",
    "cursor",
    "repair",
)
PAGES = {
    "": "lost@example.org",
    "jobs?status=parked&handler=fulfil&id=": "poison",
    "job?handler=fulfil&id=sent": "message-1",
    POISON: "KeyError",
    "effects?name=mail": "lost@example.org",
    "effects?all=1": "sent@example.org",
    LOST: "TimeoutError: no answer",
    "search?q=LOST@": "lost@example.org",
    "search?q=mail": "sent@example.org",
    "search?q=poison": "KeyError",
    "search?q=keyerr": "poison",
    "jobs?prefix=se": "sent",
    "bulk?action=retry": "Left out: 1 job with an uncertain effect",
    "effects?duplicates=1": "No known duplicates",
    "streams?prefix=or": "3 events",
    "stream?name=orders": "sent@example.org",
    "stream?name=orders&id=lost": "lost@example.org",
    "consumers": "No consumers",
    "handlers": "fulfil",
    "pause?kind=effect&name=mail": "Pause this effect",
    "limits": "No limits",
    "schedules": "No schedules",
    "workers": "No workers",
    "restore": "No restore is waiting",
}
"""Text that each page shows for the `app` fixture."""


@contextlib.contextmanager
def mounted(source: App | Journal, actor: str = "ana", **options: Any) -> Iterator[httpx.Client]:
    """Serve the UI under a prefix, and yield a client that sends same-origin requests."""
    options.setdefault("authorize", lambda _request: actor)
    with (
        serve(Router([Mount("/ops/journal", create_app(source, **options))])) as url,
        httpx.Client(base_url=f"{url}/ops/journal", headers={"Origin": url}, timeout=60, verify=False) as client,
    ):
        yield client
