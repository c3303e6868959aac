"""A process that stores its share of the webhooks, reads those of the others, and runs their effects."""

import signal
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import journal
from journal import Committed, Intent, Journal, NotPerformed, Reducer, Retry
from journal.errors import JournalError
from tests.faults.chaos.mirror import probes, tenants
from tests.faults.chaos.mirror.site import PROCESSES, MirrorSite
from tests.faults.chaos.webhooks.service import Webhook, requests_of
from tests.support.stubs import RecordingLogger
from tests.support.threads import TIMEOUT_SECONDS

STREAM = "webhooks"
POLL_SECONDS = 0.01
GRACE_SECONDS = 0.02
BACKLOG_MAX = 30  # The effects would otherwise fall ever further behind the appends.
RETRY = Retry(stuck_after=1000, initial=POLL_SECONDS, maximum=POLL_SECONDS)

# A mirror switches files only if rows are overwritten or deleted, as these snapshots are.
LATEST_WEBHOOKS = Reducer(list, lambda latest, webhook: [*latest[-5:], webhook], list[Any], snapshot_every=1)


def options_of(site: MirrorSite) -> dict[str, Any]:
    return {"mirror": site.mirror, "state": LATEST_WEBHOOKS, "grace": GRACE_SECONDS, "logger": RecordingLogger()}


def send(site: MirrorSite, request: str) -> str:
    site.crash_points.reach("before-request")
    proof = site.provider.deliver(request)
    site.crash_points.reach("after-request")
    return proof


def look_up(site: MirrorSite, request: str) -> str:
    site.counters.add("lookups")
    return site.provider.look_up(request)


def append(site: MirrorSite, j: Journal, webhook: Webhook) -> None:
    result = j.append(STREAM, webhook, op_id=webhook["delivery"])
    if isinstance(result, Committed):
        site.add_seen(result)


def store_webhooks(site: MirrorSite, j: Journal, slot: int, catch_up: Callable[[], None]) -> None:
    """Store webhooks until the campaign ends. Like a real sender, never repeat one that was acknowledged."""
    while True:
        append(site, j, site.webhook(slot + PROCESSES * site.count_acknowledged(slot)))
        site.acknowledge(slot)
        site.crash_points.reach("after-acknowledgement")
        j.load(STREAM)
        catch_up()
        for event in j.read(STREAM, backwards=True, limit=PROCESSES):
            site.add_seen(event)
        if site.is_announced("campaign ended"):
            return


def serve_with_recover(site: MirrorSite, slot: int) -> None:
    def intents(event: Committed) -> list[Intent]:
        site.add_seen(event)
        return [
            Intent(request, run=partial(send, site, request), reconcile=partial(look_up, site, request))
            for request in requests_of(event.data)
        ]

    def settle() -> None:
        while j.recover(tenants.CURSOR, intents=intents, start="beginning").stopped:
            time.sleep(POLL_SECONDS)

    with journal.open(site.journal, create=True, **options_of(site)) as j:
        store_webhooks(site, j, slot, settle)


def serve_with_consumer(site: MirrorSite, slot: int) -> None:
    """Each process has another concurrency. The last one also calls `recover` beside whichever consumer runs."""

    def send_unless_blocked(event: Committed, request: str) -> str:
        if tenants.is_blocked(site, event):
            raise NotPerformed("the account is frozen")
        tenants.note_request(site, event)
        return send(site, request)

    def intents(event: Committed) -> list[Intent]:
        site.add_seen(event)
        return [
            Intent(request, run=partial(send_unless_blocked, event, request), reconcile=partial(look_up, site, request))
            for request in requests_of(event.data)
        ]

    def wait_for_backlog() -> None:
        if slot == PROCESSES - 1:
            j.recover(tenants.CURSOR, intents=intents)
        *_, earlier = j.read(STREAM, backwards=True, limit=BACKLOG_MAX)
        while not (tenants.is_delivered(site, earlier) or tenants.is_blocked(site, earlier)):
            time.sleep(POLL_SECONDS)

    options: dict[str, Any] = {"concurrency": 2 + slot, "ordered_by": tenants.tenant_of, "retry": RETRY}
    with (
        journal.open(site.journal, create=True, **options_of(site)) as j,
        j.consumer(tenants.CURSOR, intents=intents, start="beginning", **options),
    ):
        store_webhooks(site, j, slot, wait_for_backlog)
        (last,) = j.read(STREAM, backwards=True, limit=1)
        j.wait_for_cursor(tenants.CURSOR, last.position, timeout=TIMEOUT_SECONDS)


SERVICES = {"recover": serve_with_recover, "consumer": serve_with_consumer}


def main(site: MirrorSite, service: str, slot: int, bug: str | None) -> None:
    probes.install(site, bug)
    try:
        SERVICES[service](site, slot)
    except (JournalError, FileNotFoundError):
        if not site.deletion_marker.exists():
            raise
        site.crash_points.signal_self(signal.SIGKILL)  # The campaign has deleted the journal, and is about to kill us.
