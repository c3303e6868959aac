"""`append(replica=...)`: binding a replica's name to one actor."""

import logging
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal import Journal, Reducer
from journal.errors import OperationRefusedError
from tests.support.threads import BackgroundCall


def assert_refused(j: Journal, stream: str = "doc", replica: str = "phone") -> None:
    head = j.head()
    with pytest.raises(OperationRefusedError) as caught:
        j.append(stream, 1, op_id="intruder", actor="bob", replica=replica)
    assert (caught.value.stream, caught.value.op_id, caught.value.actor) == (stream, "intruder", "bob")
    assert "ann" not in str(caught.value)
    assert j.head() == head


def test_first_operation_binds_the_replica_to_its_actor(j: Journal) -> None:
    results = j.append_all("doc", [("1", 1), ("2", 2)], actor="ann", replica="phone")
    results.append(j.append("doc", 3, op_id="3", actor="ann", replica="phone"))

    assert results == list(j.read("doc"))
    assert [result.sequence for result in results] == [1, 2, 3]
    binding, *others = j.store.log()
    assert (binding.kind, binding.fields) == ("replica", {"stream": "doc", "replica": "phone", "actor": "ann"})
    assert [entry.kind for entry in others] == ["operation"] * 3
    assert_refused(j)
    assert list(j.store.verify()) == []


def test_other_streams_and_replicas_are_independent(j: Journal) -> None:
    j.append("doc", 1, op_id="1", actor="ann", replica="phone")

    j.append("docp", 1, op_id="1", actor="bob", replica="hone")
    j.append("other", 1, op_id="1", actor="bob", replica="phone")
    j.append("doc", 2, op_id="2", actor="bob", replica="laptop")
    j.append("doc", 3, op_id="3", actor="bob")

    assert j.sequence("doc") == 3


def test_repeat_returns_the_first_result_only_to_the_replicas_actor(j: Journal) -> None:
    first = j.append("doc", 1, op_id="intruder", actor="ann", replica="phone")

    again = j.append("doc", 1, op_id="intruder", actor="ann", replica="phone")

    assert (again.repeated, again.position, j.head()) == (True, first.position, first.position)
    assert_refused(j)


def test_binding_survives_compaction_reset_and_reopening(open_journal: Callable[..., Journal]) -> None:
    stream, replica = "s" * 255, "r" * 255
    with open_journal() as j:
        j.append(stream, 1, op_id="1", actor="ann", replica=replica)
        j.store.compact(stream, j.head())
        j.store.reset(stream)
    j = open_journal()

    assert_refused(j, stream, replica)
    assert j.append(stream, 1, op_id="1", actor="ann", replica=replica).epoch == 2
    assert [entry.kind for entry in j.store.log()].count("replica") == 1


@pytest.mark.lmdb
def test_binding_survives_reindex_vacuum_and_backup(open_journal: Callable[..., Journal], tmp_path: Path) -> None:
    j = open_journal()
    j.append("doc", 1, op_id="1", actor="ann", replica="phone")

    j.store.reindex()
    j.store.vacuum()
    j.store.backup(tmp_path / "copy")

    assert_refused(j)
    assert_refused(open_journal(tmp_path / "copy"))


def test_binding_works_in_memory() -> None:
    with journal.open(":memory:") as j:
        assert j.append("doc", 1, op_id="1", actor="ann", replica="phone") == next(j.read())
        assert_refused(j)
        assert list(j.store.verify()) == []


def test_rejected_operation_binds_nothing(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(authorize=lambda actor, _operation, _state: actor != "mallory")
    with pytest.raises(OperationRefusedError):
        j.append("doc", 1, op_id="1", actor="mallory", replica="phone")

    j.append("doc", 1, op_id="1", actor="ann", replica="phone")

    assert_refused(j)


def test_state_and_snapshot_end_at_the_operation(open_journal: Callable[..., Journal]) -> None:
    reducer = Reducer(int, lambda total, number: total + number, int, snapshot_every=1)
    with open_journal(state=reducer) as j:
        last = j.append_all("doc", [("1", 1), ("2", 2)], actor="ann", replica="phone")[-1]
        cached = j.load("doc")
        assert list(j.store.verify(deep=True)) == []

    assert (cached.state, cached.cursor) == (3, last.position)
    assert open_journal(state=reducer).load("doc") == cached


def test_only_one_of_several_concurrent_actors_gets_the_replica(j: Journal) -> None:
    def try_append(actor: str) -> BackgroundCall[object]:
        return BackgroundCall(lambda: j.append("doc", 1, op_id=actor, actor=actor, replica="phone"))

    calls = [try_append(f"user-{number}") for number in range(8)]

    assert sum(isinstance(call.join().raised, OperationRefusedError) for call in calls) == 7
    assert j.sequence("doc") == 1


def test_binding_is_logged_and_does_not_shift_sequences(j: Journal, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "journal"):
        j.append_all("doc", [("1", 1), ("2", 2)], actor="ann", replica="phone")

    logged = [(line.message.split()[0], vars(line)["position"], vars(line).get("sequence")) for line in caplog.records]
    assert logged == [("replica_bound", 1, None), ("operation_committed", 2, 1), ("operation_committed", 3, 2)]


@pytest.mark.parametrize("replica", ["", "r" * 256], ids=["empty", "long"])
@pytest.mark.invalid_input
def test_invalid_replica_is_rejected(j: Journal, replica: str) -> None:
    with pytest.raises(ValueError, match="replica"):
        j.append("doc", 1, op_id="1", replica=replica)
