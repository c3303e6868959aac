"""A write still goes after its stream's enqueued events once the handle has stopped rereading a long outbox."""

import pytest

import journal
from journal._base.format.packing import pack_u64
from journal._base.format.tables import OUTBOX, REFUSED, UNCHECKED
from journal._engine.log import outbox_search
from tests.support.postgres import connect, sql
from tests.support.postgres_modules import import_postgres

pytestmark = pytest.mark.postgres


@pytest.fixture(params=[50, 4096], ids=["several pages", "one page"])
def j(request, empty_postgres_journal, monkeypatch):
    monkeypatch.setattr(outbox_search, "SEARCH_ROWS", request.param)
    with journal.open(empty_postgres_journal, create=True) as j:
        yield j


@pytest.fixture
def enqueue(j, postgres_server):
    def enqueue(streams, op_id="enqueued"):
        with connect(postgres_server) as connection, connection.transaction():
            for stream in streams:
                j.enqueue(connection, stream, "placed", op_id=op_id)

    return enqueue


def others(count=70):
    return [f"other-{number}" for number in range(count)]


def append(j, stream):
    """Append to a stream, and return the IDs of all its events."""
    j.append(stream, "noted", op_id="direct")
    return [event.op_id for event in j.read(stream)]


def test_append_follows_an_entry_that_was_seen_and_one_that_is_new(j, enqueue):
    enqueue(["order", *others()], "seen")
    append(j, "visit")
    enqueue(["order", "later"], "new")

    assert append(j, "order") == ["seen", "new", "direct"]
    assert append(j, "later") == ["new", "direct"]


def test_append_follows_an_entry_that_commits_after_later_ones(j, enqueue, postgres_server):
    enqueue(others(), "before")
    with connect(postgres_server) as connection, connection.transaction():
        j.enqueue(connection, "order", "placed", op_id="slow")
        enqueue(others(), "after")
        append(j, "visit")

    assert append(j, "order") == ["slow", "direct"]


def test_append_follows_an_entry_behind_many_new_ones(j, enqueue):
    enqueue(others(), "seen")
    append(j, "visit")
    enqueue([*others(300), "order"])

    assert append(j, "order") == ["enqueued", "direct"]


@pytest.mark.parametrize("kept_count", [60, 75])
def test_append_follows_an_entry_that_has_the_id_of_a_lost_one(
    j, enqueue, empty_postgres_journal, monkeypatch, kept_count
):
    reader = import_postgres("reader").QueryReader
    scan_back = reader.scan_back

    def scan_back_and_enqueue(self, start, *arguments):
        rows = scan_back(self, start, *arguments)
        if start == UNCHECKED:
            enqueue(others(10), "during the search")
        return rows

    enqueue(others())
    with monkeypatch.context() as patch:
        patch.setattr(reader, "scan_back", scan_back_and_enqueue)
        append(j, "visit")
    # This is what a failover does to entries that the standby hasn't received.
    kept = j.admin.outbox()[:kept_count][-1].id
    sql(empty_postgres_journal, "DELETE FROM map WHERE key > %s AND key < %s", OUTBOX + pack_u64(kept), REFUSED)
    sql(empty_postgres_journal, "SELECT setval('outbox_ids', %s)", kept)
    enqueue(["order", *others(20)], "reused")

    assert append(j, "order") == ["reused", "direct"]


def test_append_follows_an_entry_that_is_deferred_during_the_search(j, enqueue, empty_postgres_journal, monkeypatch):
    reader = import_postgres("reader").QueryReader
    locate = reader.locate

    def locate_and_defer(*arguments):
        found = locate(*arguments)
        if any(found):
            sql(empty_postgres_journal, "UPDATE map SET key = %s WHERE key = %s", UNCHECKED + first, OUTBOX + first)
        return found

    enqueue(["order", *others()])
    append(j, "visit")
    first = pack_u64(j.admin.outbox()[0].id)
    monkeypatch.setattr(reader, "locate", locate_and_defer)

    assert append(j, "order") == ["enqueued", "direct"]
