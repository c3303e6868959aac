"""Builds the golden journal. `python -m tests.support.golden` writes its rows again in `data/`."""

import json
import tempfile
from datetime import timedelta
from pathlib import Path
from unittest.mock import patch

import msgspec

import journal
from journal._backends.lmdb import owners
from journal._base.format.records import FORMAT_VERSION, OwnerRow
from journal._base.format.tables import (
    CURSOR_ACTIONS,
    CURSORS,
    IDENTITIES,
    OPEN_STREAMS,
    OPENING_ORDER,
    STEPS,
    TAG_NEEDS,
    TAGS,
)
from journal._engine.log import hooks
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain
from tests.support.lmdb_files import read_rows
from tests.support.stubs import START, RecordingLogger, raising

DATA = Path(__file__).parent / "data"
GOLDEN = DATA / f"format-{FORMAT_VERSION}"
LONG_KEY = "long-" + "k" * 600
TUPLE_KEY = ("é\x00", -256, 0, 2**64)
REQUEST = {"amount": 5, "currency": "EUR"}
OWNER = (0x1122334455667788, OwnerRow(4_321, 987_654, "boot", 1, 77))
REDUCER = journal.Reducer(int, lambda count, _: count + 1, int)
CODE = bytes([3, 11, *range(16)])
"""Stands for the digest of `REDUCER`, which depends on the version of Python."""


def build(directory: Path) -> None:
    """Create a journal whose rows are the same on every run."""
    with (
        patch("os.urandom", lambda size: bytes(range(size))),
        patch.object(owners, "claim", lambda _: OWNER),
        patch.object(hooks, "code_digest", lambda *_: CODE),
    ):
        j = journal.open(
            directory,
            create=True,
            state=REDUCER,
            clock=lambda: START,
            _map_size=2**20,
            logger=RecordingLogger(),
            grace=0,
        )
    with j:
        j.append_all("compacted", [("1", {"a": 1, "b": 2}), ("2", None)])
        j.store.compact("compacted", 1)
        accept(j, "pruned")
        j.append("orders", {"order": 7}, op_id="order-7", actor="ann")
        j.store.prune_effects(older_than=timedelta(0))
        accept(j, TUPLE_KEY, {"id": "m-1"}, request=REQUEST)
        leave_open(j, "open")
        leave_uncertain(j, "uncertain")
        leave_failed(j, LONG_KEY)
        j.run_effect("cleared", lambda: 1)
        j.clear_effect("cleared", reason="again")
        j.step("step", lambda: ["step", 1.5])
        j.save_cursor("reader", 6, stream="orders")
        j.append("reset-é", "old", op_id="1")
        j.store.reset("reset-é")
        j.append("reset-é", "new", op_id="1")
        j.store.vacuum()


def erasure_rows(directory: Path) -> dict[str, str]:
    """Erase a stream with an effect and a step in a new journal, and return its indexes and its log."""
    with patch("os.urandom", lambda size: bytes(range(size))), patch.object(owners, "claim", lambda _: OWNER):
        j = journal.open(
            directory, create=True, clock=lambda: START, _map_size=2**20, logger=RecordingLogger(), grace=0
        )
    with j:
        j.append("ann", {"name": "Ann"}, op_id="1")
        (event,) = j.read("ann")
        accept(j, event.effect_key("mail"), "sent to Ann")
        j.step(event.effect_key("greeting"), lambda: "Dear Ann")
        j.admin.erase_stream("ann", actor="bob", reason="asked")
    return {key: value for key, value in hex_rows(directory).items() if key >= STEPS.hex()}


def replica_rows(directory: Path) -> dict[str, str]:
    """Bind a replica in a new journal, and return the rows of its streams and its log."""
    with patch("os.urandom", lambda size: bytes(range(size))):
        j = journal.open(
            directory, create=True, clock=lambda: START, _map_size=2**20, logger=RecordingLogger(), grace=0
        )
    with j:
        j.append("orders", 1, op_id="1", actor="ann", replica="phone")
    return {key: value for key, value in hex_rows(directory).items() if key >= IDENTITIES.hex()}


def cursor_rows(directory: Path) -> dict[str, str]:
    """Let `recover` fail at the retry of a parked event, and then at a provider. Return its row and its actions."""

    def intents(event: journal.Committed) -> list[journal.Intent]:
        if event.op_id == "parked":
            raise KeyError("address")
        return [journal.Intent("charge", raising(journal.NotPerformed("503")), provider="payments")]

    with patch("os.urandom", lambda size: bytes(range(size))):
        j = journal.open(directory, create=True, clock=lambda: START, logger=RecordingLogger())
        with j:
            j.recover("payments", intents=intents)
            position = j.append("orders", 1, op_id="parked").position
            j.append("orders", 2, op_id="failing")
            j.admin.park_event("payments", position, force=True, actor="ann", reason="no address")
            j.admin.retry_consumer("payments", position=position, actor="ann", reason="fixed")
            j.recover("payments", intents=intents)
    tables = (CURSORS.hex(), CURSOR_ACTIONS.hex())
    return {key: value for key, value in hex_rows(directory).items() if key.startswith(tables)}


class Registered(msgspec.Struct, tag=True):
    name: str


def tag_rows(directory: Path) -> dict[str, str]:
    """Build a tag in a new journal, add an event, and reset its stream. Return the rows of tags and the log."""
    by_name = journal.Tag("username", Registered, lambda event: event.name)
    with patch("os.urandom", lambda size: bytes(range(size))):
        j = journal.open(
            directory, create=True, events=Registered, tags=[by_name], clock=lambda: START, logger=RecordingLogger()
        )
    with j:
        j.append("users", Registered("ann"), op_id="1")
        list(j.read(by_name("ann")))
        j.append("users", Registered("bob"), op_id="2")
        j.store.reset("users")
    rows = hex_rows(directory)
    return {key: value for key, value in rows.items() if key >= TAGS.hex() or key.startswith(TAG_NEEDS.hex())}


def saga_rows(directory: Path) -> dict[str, str]:
    """Start a saga in a new journal, and return the rows that mark it as open."""
    orders = journal.Saga("order", int, [journal.Wait("payment", timeout=timedelta(days=1))])
    with journal.open(directory, create=True, state=orders.reducer, clock=lambda: START, logger=RecordingLogger()) as j:
        orders.start(j, "17", 5)
    tables = (OPEN_STREAMS.hex(), OPENING_ORDER.hex())
    return {key: value for key, value in hex_rows(directory).items() if key.startswith(tables)}


def gap_rows(directory: Path) -> dict[str, str]:
    """Open the backup of a new journal, and return its indexes and its log."""
    with (
        patch("os.urandom", lambda size: bytes(range(size))),
        journal.open(directory / "original", create=True, grace=0) as j,
    ):
        j.store.backup(directory / "copy")
    with patch("time.time_ns", lambda: START):
        journal.open(directory / "copy", clock=lambda: START, logger=RecordingLogger()).close()
    return {key: value for key, value in hex_rows(directory / "copy").items() if key >= STEPS.hex()}


def hex_rows(directory: Path) -> dict[str, str]:
    return {key.hex(): value.hex() for key, value in read_rows(directory).items()}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        build(Path(name))
        (GOLDEN / "rows.json").write_text(json.dumps(hex_rows(Path(name)), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as name:
        (DATA / "replica-rows.json").write_text(json.dumps(replica_rows(Path(name)), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as name:
        (DATA / "erasure-rows.json").write_text(json.dumps(erasure_rows(Path(name)), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as name:
        (DATA / "tag-rows.json").write_text(json.dumps(tag_rows(Path(name)), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as name:
        (DATA / "saga-rows.json").write_text(json.dumps(saga_rows(Path(name)), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as name:
        (DATA / "gap-rows.json").write_text(json.dumps(gap_rows(Path(name)), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as name:
        (DATA / "cursor-rows.json").write_text(json.dumps(cursor_rows(Path(name)), indent=1) + "\n")
