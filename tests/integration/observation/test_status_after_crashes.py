"""A crash interrupts effects, but says nothing about their provider."""

import subprocess
import sys
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, NotPerformed, Retry
from tests.support.threads import wait_until

CRASH = """
import os, sys, threading
import journal

both = threading.Barrier(2, action=lambda: os._exit(9))

def intents(event):
    return [journal.Intent(event.stream, both.wait, provider="bank", idempotent=False, grace=int(sys.argv[2]))]

with journal.open(sys.argv[1], create=True) as j:
    for customer in ("ann", "bob"):
        j.append(customer, "placed", op_id="order")
    with j.consumer("orders", intents=intents, start="beginning", concurrency=8):
        threading.Event().wait()
"""


def find_nothing() -> None:
    raise NotPerformed("not found")


@pytest.mark.parametrize("grace, reason", [(0, "uncertain"), (3_600, "unresolved")])
def test_interrupted_effects_are_no_outage_of_their_provider(tmp_path: Path, grace: int, reason: str) -> None:
    def intents(event: Committed) -> list[Intent]:
        lookup = find_nothing if grace else None
        return [Intent(event.stream, dict, provider="bank", idempotent=False, grace=grace, reconcile=lookup)]

    def has_retried_both() -> bool:
        (cursor,) = j.admin.consumers()
        return [(each.reason, each.attempts > 1) for each in cursor.waiting] == [(reason, True)] * 2

    assert subprocess.run([sys.executable, "-c", CRASH, tmp_path / "shop", str(grace)], check=False).returncode == 9
    retry = Retry(initial=0.05, maximum=0.1)
    with journal.open(tmp_path / "shop") as j, j.consumer("orders", intents=intents, concurrency=8, retry=retry):
        wait_until(has_retried_both)
        (cursor,) = j.admin.consumers()

    assert ([each.reason for each in cursor.problems], cursor.outages, cursor.unlisted_outages) == ([reason], (), 0)
