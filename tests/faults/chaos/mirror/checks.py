"""Compares a restored journal with what the clients and the provider have seen."""

from collections import Counter

import journal
from journal import Committed, Journal
from journal._engine.consumers.progress import deferred
from journal._engine.log.cursors import read_row
from tests.faults.chaos.mirror.service import STREAM
from tests.faults.chaos.mirror.site import PROCESSES, MirrorSite
from tests.faults.chaos.mirror.tenants import CURSOR, TENANTS, count_passed
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.webhooks.service import requests_of
from tests.support import cli
from tests.support.lines import read_lines


def check_nothing_lost(site: MirrorSite, provider: Provider) -> None:
    with journal.open(site.journal, readonly=True) as j:
        events = list(j.read(STREAM))
        lost = site.seen() - {(event.position, event.at_ns, event.op_id) for event in events}
        assert not lost, f"lost events: {sorted(lost)}"
        check_cursor(site, provider, j, events)
    check_order(site)


def check_end(site: MirrorSite, provider: Provider) -> None:
    check_nothing_lost(site, provider)
    expected = {}
    for slot in range(PROCESSES):
        for webhook in site.acknowledged_webhooks(slot):
            expected[webhook["delivery"]] = webhook
    requests = {request for webhook in expected.values() for request in requests_of(webhook)}
    delivered = Counter(provider.delivered())
    for request in requests:
        assert delivered[request] <= 1, f"repeated effect: {request}"
        assert delivered[request] == 1, f"lost effect: {request}"
    assert set(delivered) == requests, "an effect has no event"
    site.counters.add("events", len(expected))
    site.counters.add("effects", len(requests))

    with journal.open(site.journal, readonly=True) as j:
        for event in j.read(STREAM):
            assert event.data == expected.pop(event.op_id, None), f"changed or repeated event: {event.op_id}"
        assert not expected, f"lost events: {sorted(expected)}"
        assert list(j.unfinished()) == []
        assert list(j.store.verify(deep=True)) == []
    for command in (["status", site.journal], ["store", "verify", site.mirror]):
        result = cli.run(*command)
        assert result.exit_code == 0, result.output


def check_order(site: MirrorSite) -> None:
    requests = read_lines(site.directory / "order")
    for tenant in range(TENANTS):
        positions = [position for each, position in requests if each == tenant]
        assert positions == sorted(positions), f"out of order: tenant {tenant}: {positions}"


def check_cursor(site: MirrorSite, provider: Provider, j: Journal, events: list[Committed]) -> None:
    """Check that the stored cursor has passed only events that were delivered. No process may be running."""
    store = j._handle.store
    delivered = set(provider.delivered())
    if row := read_row(store, CURSOR):
        for event in events:
            is_passed = deferred.has_passed(store, CURSOR, row, event.position)
            is_delivered = requests_of(event.data)[-1] in delivered
            assert not is_passed or is_delivered, f"lost effect: {row} has passed {event.op_id}"
    if passed := count_passed(j):
        site.counters.add("losses with a blocked tenant")
        site.counters.add("events restored as settled past a blocked one", passed)
