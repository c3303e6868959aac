"""Compares the journal and the provider's record with the webhooks that were sent."""

import journal
from journal import Journal
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.webhooks.service import CURSOR, Webhook, requests_of


def check_not_interrupted(j: Journal, requests: set[str]) -> None:
    for request in requests:
        endings = [(each.phase, each.via) for each in j.store.history(request) if each.phase != "intent"]
        assert endings == [("accepted", "run")], f"{request} was interrupted: {endings}"


def check_end(location: str, provider: Provider, webhooks: list[Webhook]) -> None:
    by_id = {webhook["delivery"]: webhook for webhook in webhooks}
    with journal.open(location, readonly=True) as j:
        events = list(j.read())
        assert len(events) == len(by_id), "an event was repeated or lost"
        assert {event.op_id: event.data for event in events} == by_id
        expected = [request for event in events for request in requests_of(event.data)]
        assert provider.delivered() == expected, "a request was repeated, lost or out of order"
        assert list(j.store.verify(deep=True)) == []
        assert j.cursor(CURSOR) >= events[-1].position
