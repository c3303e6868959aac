"""After an erasure, no call returns the data, and no retry stores it again."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from journal import AlreadyCommitted, IdentityConflictError, Journal, StateErasedError
from journal._ops.retention import compaction
from tests.support.operators import BY
from tests.support.postgres import connect
from tests.support.races import Races

ADDRESS = "ann@example.com"
LAST = journal.Reducer(initial=str, apply=lambda _, event: event, type=str)


@pytest.fixture
def j(path: Path) -> Iterator[Journal]:
    """Provide a journal with a reducer, and with an event that was appended without it and so has no snapshot."""
    with journal.open(path, create=True) as importer:
        importer.append("ann", ADDRESS, op_id="signup")
    with journal.open(path, state=LAST) as j:
        yield j
        assert list(j.store.verify(deep=True)) == []


@pytest.mark.parametrize("is_cached", [True, False])
def test_state_without_a_snapshot_is_erased(j: Journal, is_cached: bool) -> None:
    if is_cached:
        j.load("ann")
    j.admin.erase_stream("ann", **BY)

    with pytest.raises(StateErasedError):
        j.load("ann")
    with pytest.raises(StateErasedError):
        j.append("ann", "new", op_id="new", expected=1)


@pytest.mark.parametrize(
    "history",
    [
        "erase reset",
        "erase reset reset",
        "reset erase",
        "compact erase reset",
        "erase compact reset",
        "erase reset compact",
    ],
)
def test_erased_id_is_refused_after_a_reset(j: Journal, history: str) -> None:
    actions: dict[str, Callable[[], object]] = {
        "erase": lambda: j.admin.erase_stream("ann", **BY),
        "reset": lambda: j.store.reset("ann"),
        "compact": lambda: j.store.compact("ann", j.head()),
    }
    for name in history.split():
        actions[name]()
    head = j.head()

    with pytest.raises(IdentityConflictError, match="erased") as caught:
        j.append("ann", ADDRESS, op_id="signup")
    with pytest.raises(IdentityConflictError):
        j.append_all("ann", [("new", "hello"), ("signup", "another address")])
    with pytest.raises(IdentityConflictError):
        j.append_across([("addresses", "signup", ADDRESS), ("ann", "signup", ADDRESS)])

    assert (caught.value.is_erased, caught.value.position) == (True, 1)
    assert (j.head(), j.load("ann").state) == (head, "")


def test_reset_frees_an_id_that_was_first_used_after_the_erasure(j: Journal) -> None:
    j.admin.erase_stream("ann", **BY)
    for _ in range(2):
        j.store.reset("ann")
        assert not j.append("ann", "hello", op_id="new").repeated
        j.store.compact("ann", j.head())


def test_retry_before_the_next_reset_is_a_repeat(j: Journal) -> None:
    j.store.reset("ann")
    j.append("ann", ADDRESS, op_id="signup")
    j.admin.erase_stream("ann", **BY)
    for _ in range(2):
        assert isinstance(j.append("ann", ADDRESS, op_id="signup"), AlreadyCommitted)


@pytest.mark.slow
@pytest.mark.postgres
def test_erasure_applies_to_another_handle_and_its_outbox(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as operator, journal.open(postgres_url, state=LAST) as j:
        operator.append("ann", ADDRESS, op_id="signup")
        j.load("ann")
        operator.admin.erase_stream("ann", **BY)
        with pytest.raises(StateErasedError):
            j.load("ann")
        operator.store.reset("ann")
        with connect(postgres_url) as connection:
            j.enqueue(connection, "ann", ADDRESS, op_id="signup")
            j.enqueue(connection, "ann", "hello", op_id="new")

        for _ in range(2):
            j.drain()
            (entry,) = j.admin.outbox()
            assert "erased" in str(entry.reason)
            assert ADDRESS not in repr(entry)
            j.admin.retry_outbox(entry.id, actor="ann", reason="fixed")
        assert [event.data for event in j.read()] == ["hello"]


def test_append_does_not_continue_from_a_cached_state_that_was_erased(j: Journal) -> None:
    j.append("bob", ADDRESS, op_id="signup")
    j.admin.erase_stream("bob", **BY)

    with pytest.raises(StateErasedError):
        j.append("bob", "hello", op_id="new")


def test_id_that_is_erased_during_a_compaction_stays_refused(j: Journal, races: Races) -> None:
    races.before(compaction, "_without_content", lambda: j.admin.erase_stream("ann", **BY))
    j.store.compact("ann", j.head())
    j.store.reset("ann")

    with pytest.raises(IdentityConflictError, match="erased"):
        j.append("ann", ADDRESS, op_id="signup")


@pytest.mark.slow
@pytest.mark.postgres
def test_retry_of_an_erased_outbox_entry_keeps_its_reason(empty_postgres_journal: str) -> None:
    with journal.open(empty_postgres_journal, events=str) as j:
        j.append("ann", ADDRESS, op_id="signup")
        j.admin.erase_stream("ann", **BY)
        j.store.reset("ann")
        with connect(empty_postgres_journal) as connection:
            j.enqueue(connection, "ann", ADDRESS, op_id="signup")
        j.drain()
        (refused,) = j.admin.outbox()

        j.admin.retry_outbox(refused.id, actor="ann", reason="fixed")
        j.drain()

        assert list(j.admin.outbox()) == [refused]
