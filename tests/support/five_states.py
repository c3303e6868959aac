"""The states in which an operator most often looks at a journal. Each is built in an empty folder."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

import journal
from tests.support.restored_payouts import RestoredPayouts
from tests.support.tenants import Tenants
from tests.support.threads import wait_until
from tests.support.timer_incidents import failing_timers, set_expiry

JOURNAL = "shop.journal"
"""The name of the journal's directory within the folder."""


@contextlib.contextmanager
def healthy(folder: Path) -> Iterator[journal.Journal]:
    """Run a consumer that has handled every event, next to a timer that isn't due."""
    with journal.open(folder / JOURNAL, create=True) as j:
        tenants = Tenants(j)
        set_expiry(j, "ann", days=1)
        tenants.append("ann-1", "bob-1")
        with tenants.running():
            tenants.catch_up()
            yield j


@contextlib.contextmanager
def uncertain_effect(folder: Path) -> Iterator[journal.Journal]:
    """Let a request time out that isn't idempotent, with another event of its stream waiting behind it."""
    with journal.open(folder / JOURNAL, create=True, grace=0) as j:
        tenants = Tenants(j)
        tenants.at_most_once.add("bob")
        tenants.errors["bob-1"] = TimeoutError("no answer")
        tenants.append("ann-1", "bob-1", "bob-2")
        tenants.recover()
        with tenants.running():
            tenants.wait_for(blocked=1, deferred=2)
            wait_until(lambda: tenants.status().reason == "uncertain")
            yield j


@contextlib.contextmanager
def outage(folder: Path) -> Iterator[journal.Journal]:
    """Let every request time out, until the consumer is stuck at its in-doubt limit, with events ten minutes old."""

    def time_out() -> None:
        raise TimeoutError("no answer")

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("post"), time_out, reconcile=time_out)]

    with journal.open(folder / JOURNAL, create=True, clock=lambda: time.time_ns() - 600 * 10**9) as j:
        Tenants(j).append("ann-1", "bob-1", "cat-1", "dan-1", "eve-1", "fay-1")
    with journal.open(folder / JOURNAL, grace=3_600) as j:
        tenants = Tenants(j)
        retry = journal.Retry(stuck_after=1_000_000, initial=0.05, maximum=60)
        with tenants.running(intents=intents, concurrency=2, retry=retry):
            wait_until(lambda: tenants.status().blocked_groups == 4)
            wait_until(lambda: tenants.status().is_at_limit)
            yield j


def failing_timer(folder: Path) -> contextlib.AbstractContextManager[journal.Journal]:
    """Let a business rule refuse the event of a timer."""
    return failing_timers(str(folder / JOURNAL), ["order-7"])


@contextlib.contextmanager
def restore(folder: Path) -> Iterator[journal.Journal]:
    """Restore a backup without confirming it. The service's log is `old.log` in the folder."""
    RestoredPayouts(folder, folder / JOURNAL)
    with journal.open(folder / JOURNAL, create=True) as j:
        yield j


STATES = {build.__name__: build for build in (healthy, uncertain_effect, outage, failing_timer, restore)}
