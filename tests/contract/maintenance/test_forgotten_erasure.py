"""An erasure of a stream finds the effects that have outlived its forgotten events."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Accepted, Committed, Intent, Journal, NotPerformed
from tests.support.stubs import Clock

ADDRESS = "ann@example.com"
BY = {"actor": "operator", "reason": "requested"}


def welcome(event: Committed) -> list[Intent]:
    return [Intent(("welcome", event.op_id), lambda: event.data, idempotent=False)]


def refuse() -> None:
    raise NotPerformed(f"{ADDRESS} is busy")


@pytest.fixture
def j(path: Path, clock: Clock) -> Iterator[Journal]:
    """Open only the sync API, which `Admin` needs."""
    with journal.open(path, create=True, clock=clock) as opened:
        yield opened


@pytest.mark.parametrize(
    "ending, with_streams", [("recover", False), ("recover", True), ("resolve", True), ("run_effect", True)]
)
def test_erasure_after_forgetting_leaves_no_address_or_deleted_name(
    j: Journal, clock: Clock, tmp_path: Path, ending: str, with_streams: bool
) -> None:
    j.append_all("user-ann", [("1", ADDRESS), ("2", ADDRESS)])
    j.append("user-bob", "bob@example.com", op_id="3")
    j.recover(0, intents=lambda event: [Intent(("welcome", event.op_id), refuse, idempotent=False)])
    if ending == "resolve":
        j.admin.resolve(
            ("welcome", "1"), Accepted(ADDRESS), expected_position=j.head(), actor="ann", reason="sent by hand"
        )
    elif ending == "run_effect":
        j.effect(("welcome", "1"), run=lambda: ADDRESS)
    assert j.recover("mail", intents=welcome, start="beginning").stopped is None
    for _ in range(2):  # A stream is deleted one period after its events.
        clock.advance(2 * 10**9)
        j.store.forget_events("user-", older_than=timedelta(seconds=1), with_streams=with_streams)

    assert j.admin.erase_stream("user-ann", **BY) > 0
    assert j.admin.erase_stream("user-ann", **BY) == 0
    j.store.vacuum()

    assert list(j.store.verify()) == []
    j.store.backup(tmp_path / "copy")  # On PostgreSQL, this is the only file.
    j.close()
    stored = b"".join(file.read_bytes() for file in tmp_path.rglob("data.mdb"))
    assert b"bob@example.com" in stored
    assert ADDRESS.encode() not in stored
    assert (b"user-ann" in stored) is not with_streams
