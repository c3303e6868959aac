"""A username that arrives through the outbox is not given out again, whichever release admits it."""

from typing import Any

import msgspec
import pytest

import journal
from tests.support.outbox import call_function
from tests.support.postgres import connect
from tests.support.usernames import RELEASES, SERVICE, Registered, SignedUp, check_taken, register

pytestmark = pytest.mark.postgres


def enqueue_in_python(url: str, event: Any) -> None:
    """Enqueue as a client that knows only the event's class."""
    with journal.open(url, events=type(event), readonly=True) as client, connect(url) as connection:
        client.enqueue(connection, "user-1", event, op_id="1")


def enqueue_in_sql(url: str, event: Any) -> None:
    with journal.open(url, readonly=True) as client, connect(url) as connection:
        call_function(connection, "enqueue_v6", client.journal_id, stream=b"user-1", payload=msgspec.json.encode(event))


@pytest.mark.parametrize("enqueue", [enqueue_in_python, enqueue_in_sql])
@pytest.mark.parametrize("event", [Registered("Ann"), SignedUp("Ann")], ids=["current class", "upcast class"])
@pytest.mark.parametrize("drainer", ["same release", "no tag", "no types"])
def test_enqueued_name_is_taken_once_it_is_drained(
    empty_postgres_journal: str, enqueue: Any, event: Any, drainer: str
) -> None:
    url = empty_postgres_journal
    with journal.open(url, **RELEASES[drainer].options) as other, journal.open(url, **SERVICE) as j:
        j.execute(register, "2", "Bob", key="2")
        enqueue(url, event)

        assert other.drain() == 1

        check_taken(j, "ann")
        assert list(j.verify(deep=True)) == []
