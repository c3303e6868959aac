"""Compares the provider's requests, the reads and the journal with the events that were stored."""

from journal import Journal
from tests.faults.chaos.forgetting.evidence import Event, Evidence
from tests.faults.chaos.forgetting.service import COMPACTED_ACCOUNT, KEPT_ACCOUNT, LONG_STREAMS, check_state


def known_events(evidence: Evidence) -> list[Event]:
    """Return the events in order. If a kill interrupted an append, only the provider has seen the event."""
    requested = {Event(*fields) for _, *fields in evidence.provider.known_keys()}
    return sorted(evidence.acknowledged() | requested)


def check_nothing_repeated(evidence: Evidence) -> None:
    provider = evidence.provider
    for key in provider.known_keys():
        action, *event = key
        allowed = 1
        if action == "decline":  # If a kill loses a refusal, the lookup finds no charge and allows another request.
            allowed += len(provider.lookups(("charge", *event)))
        assert provider.requests(key) <= allowed, f"repeated effect: {key}"


def check_nothing_lost(evidence: Evidence, events: list[Event]) -> None:
    expected = set()
    for event in events:
        actions = ("decline", "notify") if event.is_refused else ("charge", "ship", "notify")
        expected |= {(action, *event) for action in actions}
    received = evidence.provider.known_keys()
    assert expected <= received, f"lost effects: {expected - received}"
    assert received <= expected, f"effects after a refusal: {received - expected}"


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
        floor = j.floor(stream)
        readable = [Event.of(event) for event in j.read(stream, after=floor)]
        assert readable == [event for event in stored if event.position > floor], f"lost event in {stream!r}"
    assert j.floor(KEPT_ACCOUNT) == 0, "an event that a reducer needs was forgotten"
    check_state(j, KEPT_ACCOUNT)
    check_state(j, COMPACTED_ACCOUNT)
    problems = list(j.verify(deep=True))
    assert not problems, problems
