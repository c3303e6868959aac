"""Read-only handles."""

from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Intent, Journal, Uncertain
from journal.errors import JournalUsageError
from tests.support.journals import accept, data_file, leave_failed, leave_open, leave_uncertain, phases
from tests.support.peer import Peer
from tests.support.provider import FileProvider
from tests.support.stubs import unused


@pytest.fixture
def reader(open_journal: Callable[..., Journal]) -> Journal:
    j = open_journal()
    j.append("s", {"n": 1}, op_id="1")
    accept(j, "accepted", "m-1")
    leave_uncertain(j, "uncertain")
    leave_open(j, "open")
    leave_failed(j, "failed")
    j.run_effect("result", lambda: [1])
    j.step("step", lambda: 2)
    j.save_cursor("c", 1)
    j.close()
    return open_journal(readonly=True)


def do_nothing(tx: object) -> None:
    pass


WRITES: dict[str, Callable[[Journal, Any], Any]] = {
    "append": lambda j, called: j.append("s", 2, op_id="2"),
    "import_events": lambda j, called: j.store.import_events(
        [{"stream": "s", "op_id": "new", "at": 10**18, "data": 1}]
    ),
    "append_across": lambda j, called: j.append_across([("s", "2", 2)]),
    "append_all": lambda j, called: j.append_all("s", [("2", 2)]),
    "execute": lambda j, called: j.execute(do_nothing, key="1"),
    "effect new": lambda j, called: j.effect("new", run=called, reconcile=called),
    "effect open": lambda j, called: j.effect("open", run=called, reconcile=called),
    "effect failed": lambda j, called: j.effect("failed", run=called, reconcile=called),
    "run_effect": lambda j, called: j.run_effect("new", called),
    "step": lambda j, called: j.step("new", called),
    "resolve": lambda j, called: j.admin.resolve(
        "open", Uncertain(), expected_position=_position(j, "open"), actor="ann", reason="r"
    ),
    "clear_effect": lambda j, called: j.clear_effect("accepted", reason="r"),
    "prune_effects": lambda j, called: j.store.prune_effects(older_than=timedelta(0), keep=called),
    "save_cursor": lambda j, called: j.save_cursor("c", 2),
}


def _position(j: Journal, key: str) -> int:
    record = j.get_effect(key)
    assert record is not None
    return record.position


@pytest.mark.parametrize("name", WRITES)
def test_write_is_rejected(reader: Journal, name: str) -> None:
    called = unused()
    head = reader.head()

    with pytest.raises(JournalUsageError):
        WRITES[name](reader, called)

    assert called.count == 0
    assert (reader.head(), reader.cursor("c")) == (head, 1)
    assert phases(reader, "open") == ["intent", "released"]


def test_settled_effects_are_returned(reader: Journal) -> None:
    called = unused()

    assert reader.effect("accepted", run=called, reconcile=called) == Accepted("m-1", "run")
    assert reader.effect("uncertain", run=called, reconcile=called) == Uncertain()
    assert reader.run_effect("result", called) == [1]
    assert reader.step("step", called) == 2
    assert called.count == 0


def test_all_queries_work(reader: Journal) -> None:
    assert [c.data for c in reader.read()] == [{"n": 1}]
    assert reader.streams() == ["s"]
    assert [r.key for r in reader.effects()] == ["accepted", "failed", "open", "result", "uncertain"]
    assert [r.key for r in reader.unfinished()] == ["failed", "open"]
    assert phases(reader, "accepted") == ["intent", "accepted"]
    assert reader.cursor("c") == 1
    assert reader.store.stats() is not None


def test_settled_operations_are_recovered(reader: Journal) -> None:
    settled = reader.recover(0, intents=lambda _: [Intent("accepted", unused(), reconcile=unused())])

    assert (settled, settled.stopped, settled.reused) == (1, None, 1)


@pytest.mark.lmdb
def test_reads_do_not_modify_data_file(reader: Journal, path: Path) -> None:
    before = data_file(path).read_bytes()

    list(reader.read())
    list(reader.effects())
    reader.effect("accepted", run=unused(), reconcile=unused())
    reader.close()

    assert data_file(path).read_bytes() == before


@pytest.mark.lmdb
@pytest.mark.parametrize("options", [{}, {"create": True}], ids=repr)
def test_missing_journal_is_not_created(path: Path, options: dict[str, Any]) -> None:
    with pytest.raises((FileNotFoundError, JournalUsageError)):
        journal.open(path, readonly=True, **options)

    assert not path.exists()


@pytest.mark.slow
def test_reader_sees_what_another_process_writes(reader: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("write")
    peer.expect("opened")
    for command in ("a", "b"):
        peer.send(command)
        position = peer.expect("written")["position"]
        assert (reader.head(), reader.cursor(command)) == (position, position)

    assert [c.data for c in reader.read("written")] == ["a", "b"]
    peer.finish()


@pytest.mark.slow
def test_reader_in_other_process_sees_commits(
    j: Journal, start_peer: Callable[..., Peer], provider: FileProvider
) -> None:
    j.append("s", 1, op_id="1")
    accept(j, "k", "m-1")
    peer = start_peer("look", options={"readonly": True})
    message = peer.expect("looked")

    assert (message["head"], message["operations"], message["records"]) == (
        3,
        [["s", 1, 1, 1]],
        [["k", "accepted", 1, "m-1"]],
    )


@pytest.mark.slow
def test_reader_does_not_block_writer(reader: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("call", key="open", run=["deliver"], reconcile=["find"])
    peer.expect("opened")
    peer.expect("uncertain")

    assert reader.effect("open", run=unused(), reconcile=unused()) == Uncertain()
    peer.finish()
