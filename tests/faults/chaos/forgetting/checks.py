"""Compares the provider's requests, the reads and the journal with the events that were stored."""

from collections import Counter

from journal import Journal
from tests.faults.chaos.forgetting.evidence import Event, Evidence, parse_request_key, request_key
from tests.faults.chaos.forgetting.service import COMPACTED_ACCOUNT, KEPT_ACCOUNT, LONG_STREAMS, check_state
from tests.faults.chaos.provider import Provider


def known_events(evidence: Evidence, provider: Provider) -> list[Event]:
    """Return the events in order. If a kill interrupted an append, only the provider has seen the event."""
    requested = {event for _, event in map(parse_request_key, provider.delivered())}
    return sorted(evidence.acknowledged() | requested)


def check_nothing_repeated(provider: Provider) -> None:
    for key, requests in Counter(provider.delivered()).items():
        action, event = parse_request_key(key)
        allowed = 1
        if action == "decline":  # If a kill loses a decline, the lookup finds no charge and allows another request.
            allowed += len(provider.answered_lookups[request_key("charge", event)])
        assert requests <= allowed, f"repeated effect: {key}"


def check_nothing_lost(provider: Provider, events: list[Event]) -> None:
    expected = set()
    for event in events:
        actions = ("decline", "notify") if event.is_declined else ("charge", "ship", "notify")
        expected |= {request_key(action, event) for action in actions}
    received = set(provider.delivered())
    assert expected <= received, f"lost effects: {expected - received}"
    assert received <= expected, f"effects after a decline: {received - expected}"


def check_no_gaps(evidence: Evidence, events: list[Event]) -> None:
    for read in evidence.reads():
        in_range = [event for event in events if read.after < event.position <= read.through]
        expected = {event.position for event in in_range if read.stream in (None, event.stream)}
        missing = expected - set(read.positions)
        assert not missing, f"silent gap: {read} lacks {sorted(missing)}"
        assert read.positions == sorted(set(read.positions)), f"out of order: {read}"


def check_journal(j: Journal, events: list[Event]) -> None:
    for stream in LONG_STREAMS:
        stored = [event for event in events if event.stream == stream]
        sequences = [event.sequence for event in stored]
        assert sequences == list(range(1, j.sequence(stream) + 1)), f"lost or reused sequence in {stream!r}"
        floor = j.store.floor(stream)
        readable = [Event.of(event) for event in j.read(stream, after=floor)]
        assert readable == [event for event in stored if event.position > floor], f"lost event in {stream!r}"
    assert j.store.floor(KEPT_ACCOUNT) == 0, "an event that a reducer needs was forgotten"
    check_state(j, KEPT_ACCOUNT)
    check_state(j, COMPACTED_ACCOUNT)
    problems = list(j.store.verify(deep=True))
    assert not problems, problems
