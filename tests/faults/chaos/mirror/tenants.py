"""The webhooks of several tenants, one of which is blocked at a time while a consumer serves the others."""

from zlib import crc32

from journal import Committed, Journal
from journal._engine.consumers.progress import deferred
from journal._engine.log.cursors import read_row
from tests.faults.chaos.mirror.site import MirrorSite
from tests.faults.chaos.webhooks.service import requests_of
from tests.support.lines import append_line, read_lines

CURSOR = "requests"
TENANTS = 5


def tenant_of(event: Committed) -> int:
    return crc32(event.op_id.encode()) % TENANTS


def block(site: MirrorSite, tenant: int | None) -> None:
    """Let the provider reject the requests of one tenant, or of none."""
    append_line(site.directory / "blocked", tenant)


def is_blocked(site: MirrorSite, event: Committed) -> bool:
    return read_lines(site.directory / "blocked")[-1:] == [tenant_of(event)]


def is_delivered(site: MirrorSite, event: Committed) -> bool:
    return site.provider.find(requests_of(event.data)[-1]) is not None


def note_request(site: MirrorSite, event: Committed) -> None:
    append_line(site.directory / "order", [tenant_of(event), event.position])


def count_passed(j: Journal) -> int:
    """Return how many events the stored cursor has passed beyond one that is blocked."""
    store = j._handle.store
    row = read_row(store, CURSOR)
    if row is None or not any(deferred.read_failures(store, CURSOR, row, after=row.cursor)):
        return 0
    return sum(deferred.has_passed(store, CURSOR, row, event.position) for event in j.read(after=row.cursor))
