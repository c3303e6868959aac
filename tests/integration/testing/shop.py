"""An incorrect service, in a separate file from the test that calls it."""

from __future__ import annotations

import journal
from journal.testing import FakeProvider


def serve(path: str, provider: FakeProvider) -> None:
    """Send one email before recording it and another after recording it."""
    with journal.open(path) as j:
        if not list(j.read()):
            provider.deliver("after")
            j.append("done", {}, op_id="1")
            provider.deliver("before")
