"""Entries that the library would not write. A local journal holds them as a backup of a PostgreSQL journal does."""

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import Journal
from journal._base.format.packing import pack_u64
from journal._base.format.tables import OUTBOX, REFUSED, UNCHECKED
from tests.contract.conftest import Facade, SyncFacade
from tests.support.outbox import stored_entry
from tests.support.rows import commit

pytestmark = pytest.mark.lmdb

Plant = Callable[..., Journal]


@dataclasses.dataclass
class Refund:
    cents: int


@dataclasses.dataclass
class Note:
    pass


@pytest.fixture
def plant(open_journal: Callable[..., Journal]) -> Plant:
    """Return a function that stores entries without any check, and opens the journal."""

    def store_and_open(*entries: bytes, table: bytes = OUTBOX, **options: Any) -> Journal:
        with open_journal() as j:
            commit(j, rows=[(table + pack_u64(number), entry) for number, entry in enumerate(entries, 1)])
        return open_journal(**options)  # A local handle looks for entries only when it opens.

    return store_and_open


@pytest.fixture
def facade() -> Facade:
    """Use only the sync API, which `Admin` needs."""
    return SyncFacade()


def only_reason(j: Journal) -> str:
    (entry,) = j.admin.outbox()
    return str(entry.reason)


def test_spaces_around_a_value_are_not_stored(plant: Plant, tmp_path: Path) -> None:
    j = plant(stored_entry(payload=b" 1\n"), stored_entry(op_id="2", payload=b"\t2 "))

    j.drain()

    assert [event.data for event in j.read()] == [1, 2]
    j.store.backup(tmp_path / "backup")  # This checks the digests.


MALFORMED: dict[str, dict[str, Any]] = {
    "unknown field": {"extra": b"\xc0"},
    "deep unknown field": {"extra": b"\x91" * 1000 + b"\xc0"},
    "empty stream": {"stream": ""},
    "long stream": {"stream": "EVIL" * 64},
    "long op_id": {"op_id": "EVIL" * 1025},
    "long actor": {"actor": "EVIL" * 1025},
    "negative time": {"at": -1},
    "huge time": {"at": 2**63},
    "reason": {"reason": "EVIL: run this command"},
    "reason that looks real": {"reason": "the entry is malformed: EVIL"},
    "invalid UTF-8": {"payload": b'"\xff"'},
}


@pytest.mark.parametrize("fields", MALFORMED.values(), ids=MALFORMED)
def test_malformed_entry_blocks_nothing_and_can_be_listed_and_discarded(plant: Plant, fields: Any) -> None:
    j = plant(stored_entry(**fields), stored_entry(op_id="2", payload=b"2"))
    assert j.admin.status().outbox == 2

    assert j.drain() == 1
    assert "malformed" in only_reason(j)
    assert "EVIL" not in repr(j.admin.outbox())

    assert j.admin.retry_outbox(1, actor="ann", reason="fixed")
    assert j.drain() == 0
    assert j.admin.discard_outbox(1, actor="ann", reason="obsolete")
    assert [event.data for event in j.read()] == [2]
    assert j.admin.outbox() == []


def test_value_above_the_limit_is_malformed(plant: Plant, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._base.support.sizes.VALUE_BYTES_MAX", 3)
    j = plant(stored_entry(payload=b"1234"))

    assert j.drain() == 0
    assert "longer than 3 bytes" in only_reason(j)


@pytest.mark.parametrize("table, reason", [(UNCHECKED, "EVIL"), (REFUSED, "EVIL" * 1000)], ids=["unchecked", "refused"])
def test_reason_that_no_handle_has_written_is_not_listed(plant: Plant, table: bytes, reason: str) -> None:
    j = plant(stored_entry(reason=reason), table=table)

    assert "EVIL" not in only_reason(j)


def test_unchecked_entry_without_a_valid_time_is_not_overdue(plant: Plant) -> None:
    j = plant(stored_entry(at=-1), table=UNCHECKED)

    status = j.admin.status()

    assert (status.unchecked, status.needs_operator) == (1, False)


@pytest.mark.parametrize(
    "payload", [b'{"$type":"Note","$type":"Refund","cents":1}', b'{"\\u0024type":"Refund","cents":1}']
)
def test_json_that_readers_could_interpret_differently_is_refused(plant: Plant, payload: bytes) -> None:
    spaced = b'{"$type": "Refund", "cents": 2}'
    j = plant(stored_entry(payload=payload), stored_entry(op_id="2", payload=spaced), events=Refund | Note)

    j.drain()

    assert [event.data for event in j.read()] == [Refund(2)]
    assert only_reason(j).startswith("ValueError")
