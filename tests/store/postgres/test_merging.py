"""Decisions that become one write: conflicts, refusals, lost replies, retired owners and restores."""

import contextlib
from collections.abc import Callable
from typing import Any

import pytest

from journal import App
from journal._codec.keys import encode_key
from journal._core.requests import Suspended
from journal._core.rows import combine
from journal._core.stored_jobs.states import appended
from journal._format.job_index import LIMITS, count_key
from journal._format.records import AT_MOST_ONCE, INTENT, StoredEffectEvent
from journal._store import STEPS, Conflict, Decision, Reader, Receipt, SpaceClass, Write
from journal.app._engine.limits.limits import LimitStates, read_slots
from journal.errors import JournalClosedError, JournalUnavailableError
from tests.store.postgres.statements import Network, commit, network, step
from tests.support.postgres import sql

__all__ = ["network"]

COUNT = count_key("provider", b"")


class Taker:
    """A handle that takes the slots of one limit."""

    def __init__(self, app: App) -> None:
        app.limit("provider", concurrency=100)
        self.journal = app.journal
        self.context = app._opener.get().app

    def take(self, permit: int, write: Write | None = None, error: BaseException | None = None) -> Decision:
        """Return a decision that takes a slot, and then raises `error` or adds `write`, by default a step."""

        def decide(reader: Reader, cache: Any) -> Write:
            counts = LimitStates.of(self.context, reader, cache)
            counts.load([COUNT])[0].take(b"", 1, permit)
            if error:
                raise error
            own = write or step(str(permit))
            return combine([own, *counts.writes()])

        return Decision(decide, merges=True)

    def commit(self, *requests: Write | Decision) -> list[type]:
        return [type(result) for result in commit(self.journal, *requests)]

    def held(self) -> list[int]:
        return sorted(slot.permit for slot in read_slots(self.journal._store).values())


@pytest.fixture
def new_taker(postgres_url: str) -> Any:
    with contextlib.ExitStack() as stack:
        yield lambda: Taker(stack.enter_context(contextlib.closing(App(postgres_url, wait_timeout=0))))


@pytest.fixture
def taker(new_taker: Callable[[], Taker]) -> Taker:
    return new_taker()


@pytest.mark.parametrize("faults", [[], [None, "request"], [None, "reply"]])
def test_starts_share_one_record_that_is_written_once(taker: Taker, network: Network, faults: Any) -> None:
    head = taker.journal.head()
    network.count, network.faults = 0, list(faults)

    receipts = commit(taker.journal, *map(taker.take, (1, 2, 3)))

    assert network.count == 2 + bool(faults)
    assert [[row.position - head for row in appended(receipt)] for receipt in receipts] == [[1, 4], [2, 4], [3, 4]]
    assert (taker.held(), taker.journal.head()) == ([1, 2, 3], head + 4)


@pytest.mark.parametrize("fault, held", [("request", []), ("reply", [1, 2])])
def test_every_part_learns_that_the_result_is_unknown(taker: Taker, network: Network, fault: str, held: Any) -> None:
    network.faults = [None, *[fault] * 9]

    errors = commit(taker.journal, taker.take(1), taker.take(2))
    network.faults = []

    assert [(type(error), error.may_have_committed) for error in errors] == [(JournalUnavailableError, True)] * 2
    assert taker.held() == held


def test_part_that_fails_takes_nothing_and_spares_the_others(taker: Taker) -> None:
    taker.commit(step("stored"))
    failing = [
        taker.take(2, step("stored")),
        taker.take(3, step("1")),
        taker.take(4, error=Suspended()),
        taker.take(5, error=KeyError()),
        taker.take(6, step("6", basis={(1, bytes(16))})),
    ]

    results = taker.commit(taker.take(1), *failing, taker.take(7))

    assert results == [Receipt, Conflict, Conflict, Suspended, KeyError, Conflict, Receipt]
    assert (taker.held(), list(taker.journal.verify())) == ([1, 7], [])


def test_part_sees_the_write_of_an_earlier_part(taker: Taker) -> None:
    def look(reader: Reader, _: object) -> Write:
        return Write(answer=reader.get([STEPS + encode_key("1")]) != [None])

    assert commit(taker.journal, taker.take(1), Decision(look, merges=True))[1].write.answer


def test_parts_are_repeated_if_another_process_changes_the_count(taker: Taker, new_taker: Callable[[], Taker]) -> None:
    other = new_taker()

    def interfere(reader: Reader, _: object) -> Write:
        reader.get([LIMITS + COUNT])
        if not other.held():
            other.commit(other.take(3))
        return Write()

    assert taker.commit(taker.take(1), taker.take(2), Decision(interfere, merges=True)) == [Receipt] * 3
    assert taker.held() == [1, 2, 3]


def test_retired_owner_records_outcomes_but_starts_nothing(taker: Taker, new_taker: Callable[[], Taker]) -> None:
    other = new_taker()
    other.journal._store.retire_owner(taker.journal._store.owner)  # type: ignore[attr-defined]  # only this store has it

    results = taker.commit(taker.take(1), taker.take(2, step("2", space_class=SpaceClass.OUTCOME)), taker.take(3))

    assert (results, other.held()) == ([JournalClosedError, Receipt, JournalClosedError], [2])


@pytest.mark.parametrize("restore", ["marked", "lost commits"])
def test_parts_from_before_a_restore_conflict(
    taker: Taker, new_taker: Callable[[], Taker], postgres_url: str, restore: str
) -> None:
    store = taker.journal._store
    taker.commit(step("lost"))
    intent = Write(records=[StoredEffectEvent(INTENT, encode_key("k"), 1, 0, 1, 1, AT_MOST_ONCE, store.owner)])
    outdated = [taker.take(2, intent), taker.take(3, step("3", restored_at=store.restored_at))]
    if restore == "marked":
        new_taker().journal._store.mark_restored()  # type: ignore[attr-defined]  # only this store has it
    else:
        sql(postgres_url, "TRUNCATE log, map")

    assert taker.commit(taker.take(1), *outdated, taker.take(4)) == [Receipt, Conflict, Conflict, Receipt]
    assert taker.held() == [1, 4]
