"""A username that arrives through the outbox is not given out again, whichever release admits it."""

from typing import Any

import msgspec
import pytest

import journal
from journal._engine.log import append, checks
from journal.errors import JournalBusyError
from tests.support.outbox import call_function
from tests.support.postgres import connect
from tests.support.threads import BackgroundCall
from tests.support.usernames import (
    CASE_SENSITIVE,
    RELEASES,
    SERVICE,
    Registered,
    SignedUp,
    by_name,
    check_taken,
    lowercasing,
    register,
)

pytestmark = pytest.mark.postgres


def enqueue_in_python(url: str, event: Any) -> None:
    """Enqueue as a client that knows only the event's class."""
    with journal.open(url, events=type(event), readonly=True) as client, connect(url) as connection:
        client.enqueue(connection, "user-1", event, op_id="1")


def enqueue_in_sql(url: str, event: Any) -> None:
    with journal.open(url, readonly=True) as client, connect(url) as connection:
        call_function(
            connection, "enqueue_v11", client.journal_id, stream=b"user-1", payload=msgspec.json.encode(event)
        )


@pytest.mark.parametrize("enqueue", [enqueue_in_python, enqueue_in_sql])
@pytest.mark.parametrize("event", [Registered("Ann"), SignedUp("Ann")], ids=["current class", "upcast class"])
@pytest.mark.parametrize("drainer", ["same release", "no tag", "no types"])
def test_enqueued_name_is_taken_once_it_is_drained(
    empty_postgres_journal: str, enqueue: Any, event: Any, drainer: str
) -> None:
    url = empty_postgres_journal
    with journal.open(url, create=True, **RELEASES[drainer].options) as other, journal.open(url, **SERVICE) as j:
        j.execute(register, "2", "Bob", key="2")
        enqueue(url, event)

        assert other.drain() == 1

        check_taken(j, "ann")
        assert list(j.store.verify(deep=True)) == []


def test_name_that_only_the_new_release_converts_is_taken_if_the_old_one_drains_it(empty_postgres_journal: str) -> None:
    url = empty_postgres_journal
    with (
        journal.open(url, create=True, **CASE_SENSITIVE["tagged struct"].options) as old,
        journal.open(url, **lowercasing("Registered")) as j,
    ):
        j.execute(register, "2", "bob", key="2")
        enqueue_in_sql(url, Registered("Ann"))

        assert old.drain() == 1

        check_taken(j, "ann")


def test_entry_keeps_waiting_if_a_process_without_the_tag_times_out(
    empty_postgres_journal: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = empty_postgres_journal
    names = ["bob"] * 10

    def after_a_read(*arguments: Any) -> Any:
        BackgroundCall(lambda: list(j.read(by_name(names.pop())))).result()
        return checks.tagged(*arguments)

    with journal.open(url, create=True, wait_timeout=0) as script, journal.open(url, **SERVICE) as j:
        enqueue_in_sql(url, Registered("Ann"))
        monkeypatch.setattr(append, "tagged", after_a_read)

        with pytest.raises(JournalBusyError, match="tags="):
            script.drain()

        assert j.drain() == 1


def test_event_with_too_many_values_is_refused_and_blocks_no_other(empty_postgres_journal: str) -> None:
    url = empty_postgres_journal
    by_word = journal.Tag("word", Registered, lambda event: event.name.split())
    with journal.open(url, create=True, events=Registered, tags=[by_word]) as j:
        with connect(url) as connection:
            j.enqueue(connection, "users", Registered(" ".join(map(str, range(50_003)))), op_id="large")
            j.enqueue(connection, "users", Registered("7"), op_id="small")

        assert j.drain() == 1

        assert [event.op_id for event in j.read(by_word("7"))] == ["small"]
        assert [entry.op_id for entry in j.admin.outbox()] == ["large"]
