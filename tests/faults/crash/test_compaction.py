"""Crashes during `compact` and `reset`."""

import functools
from collections.abc import Callable, Iterator
from typing import NamedTuple

import msgspec
import pytest

import journal
from journal import AlreadyCommitted, Committed
from journal._base.format.tables import DELETIONS
from journal._base.storage import scan_all
from journal._ops.retention import compaction
from journal.errors import CompactedCursorError
from tests.faults.crash.support.injection import CrashInjector
from tests.faults.crash.support.service import Delivery, Workspace
from tests.faults.crash.support.sweep import crash_at_each_point
from tests.support.processes import Process, Processes, receive_from_parent, send_to_parent

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

SHORT, OTHER = "short", "other"
"""The stream to compact (positions 1 to 6) and a second stream (positions 7 and 8)."""
SIZE = 6
THROUGH = 5
DROPPED_AT_ONCE = 2

Act = Callable[[journal.Journal], object]


class StreamState(msgspec.Struct, frozen=True):
    """The state of the stream and the progress of payload deletion."""

    epoch: int
    floor: int
    operations: list[str]
    resent: list[str]
    """The result type of appending each original operation again."""
    others: list[str]
    findings: list[str]
    deleted: list[int]
    pending: list[str]
    """The streams with pending deletions."""


def fill(workspace: Workspace) -> None:
    with workspace.open() as j:
        for number in range(1, SIZE + 1):
            j.append(SHORT, Delivery("authoritative", str(number)), op_id=str(number))
        for number in range(1, 3):
            j.append(OTHER, Delivery("authoritative", str(number)), op_id=str(number))
        j.save_cursor("reader", SIZE, stream=SHORT)


def compact(j: journal.Journal) -> None:
    j.store.compact(SHORT, THROUGH)


def reset(j: journal.Journal) -> None:
    if j.store.epoch(SHORT) == 1:
        j.store.reset(SHORT)


def compact_after_a_reset(j: journal.Journal) -> None:
    reset(j)
    j.store.compact(SHORT, THROUGH)


class Case(NamedTuple):
    """A call to crash, its setup and the states that it may leave."""

    act: Act
    before: Act
    states: list[tuple[int, int, list[str]]]
    """The valid `(epoch, floor, operations)` states, from initial to final."""
    deleted: list[int]
    """The positions whose payloads are deleted once the call completes."""


def nothing(_: journal.Journal) -> None:
    """Skip the setup."""


WHOLE = [str(number) for number in range(1, SIZE + 1)]
DROPPED = list(range(1, THROUGH + 1))
CASES = {
    "compact": Case(compact, nothing, [(1, 0, WHOLE), (1, THROUGH, ["6"])], DROPPED),
    "compact-further": Case(
        compact, lambda j: j.store.compact(SHORT, 2), [(1, 2, WHOLE[2:]), (1, THROUGH, ["6"])], DROPPED
    ),
    "reset": Case(reset, nothing, [(1, 0, WHOLE), (2, 0, [])], []),
    "reset-compacted": Case(reset, compact, [(1, THROUGH, ["6"]), (2, 0, [])], DROPPED),
    "compact-reset": Case(compact_after_a_reset, nothing, [(1, 0, WHOLE), (2, 0, []), (2, THROUGH, [])], DROPPED),
}


def prepare(workspace: Workspace, name: str) -> None:
    fill(workspace)
    with workspace.open() as j:
        CASES[name].before(j)


def act(name: str, workspace: Workspace, injector: CrashInjector) -> None:
    compaction.DROP_RECORDS_MAX = DROPPED_AT_ONCE
    with workspace.open() as j, injector.armed():
        CASES[name].act(j)


def finish_compaction(workspace: Workspace, name: str, other: bool) -> None:
    """Repeat the call without a crash or, if `other` is true, compact the other stream."""
    with workspace.open() as j:
        if other:
            j.store.compact(OTHER, SIZE + 1)
        else:
            CASES[name].act(j)


def read_stream_state(workspace: Workspace) -> StreamState:
    with workspace.open() as j:
        floor = j.store.floor(SHORT)
        if floor and j.store.epoch(SHORT) == 1:
            for stream in (SHORT, None):
                with pytest.raises(CompactedCursorError):
                    j.read(stream, after=floor - 1)
        operations = list(j.read(SHORT, after=floor))
        assert [c.sequence for c in operations] == (list(range(SIZE - len(operations) + 1, SIZE + 1)))
        everything = j.read(after=max(floor, j.store.floor(OTHER)))
        others = [c.op_id for c in everything if c.stream == OTHER]
        return StreamState(
            epoch=j.store.epoch(SHORT),
            floor=int(floor),
            operations=[c.op_id for c in operations],
            resent=[] if j.store.epoch(SHORT) > 1 else [resend(j, number) for number in range(1, SIZE + 1)],
            others=others,
            findings=[repr(finding) for finding in j.store.verify()],
            deleted=[at for at in range(1, SIZE + 3) if not payload_at(j, at)],
            pending=pending_deletions(j),
        )


def payload_at(j: journal.Journal, position: int) -> bytes:
    (row,) = j._store.read_log(position - 1, 1)
    return bytes(row.record.payload)


def pending_deletions(j: journal.Journal) -> list[str]:
    return [row.key[1:].decode() for row in scan_all(j._store, DELETIONS)]


def resend(j: journal.Journal, number: int) -> str:
    """Append an operation again and return the name of the result type."""
    result = j.append(SHORT, Delivery("authoritative", str(number)), op_id=str(number))
    assert (result.sequence, result.position) == (number, number)
    assert isinstance(result, AlreadyCommitted) or result.repeated
    return type(result).__name__


def check(case: Case, seen: StreamState) -> None:
    assert seen.findings == []
    assert (seen.epoch, seen.floor, seen.operations) in case.states
    if seen.epoch == 1:
        compacted = [AlreadyCommitted.__name__] * seen.floor
        assert seen.resent == compacted + [Committed.__name__] * (SIZE - seen.floor)
    assert set(seen.deleted) <= {*case.deleted, SIZE + 1}


def check_after_crash(name: str, workspace: Workspace, crash_at: int) -> None:
    """Check the state and finish the work. At odd points, first compact the other stream."""
    case = CASES[name]
    first = read_stream_state(workspace)
    check(case, first)
    assert read_stream_state(workspace) == first
    if crash_at % 2:
        finish_compaction(workspace, name, other=True)
        ended = read_stream_state(workspace)
        check(case, ended)
        assert (ended.epoch, ended.floor, ended.pending) == (first.epoch, first.floor, [])
    finish_compaction(workspace, name, other=False)
    last = read_stream_state(workspace)
    check(case, last)
    assert (last.epoch, last.floor, last.operations) == case.states[-1]
    expected = case.deleted + ([SIZE + 1] if crash_at % 2 else [])
    assert (last.deleted, last.pending) == (expected, [])


@pytest.mark.parametrize("granularity", ["steps", "tasks", "commits", "lines"])
@pytest.mark.parametrize("name", CASES)
def test_compact_and_reset_are_atomic_at_every_crash_point(
    processes: Processes, workspace: Workspace, name: str, granularity: str
) -> None:
    """The next compaction of any stream completes the pending deletions."""
    processes.run(prepare, workspace, name)

    killed = crash_at_each_point(
        processes,
        workspace,
        functools.partial(act, name),
        granularity,
        lambda crashed, crash_at: processes.run(check_after_crash, name, crashed, crash_at),
    )

    assert all(killed[:-1])


def compact_on_signal(workspace: Workspace, streams: list[str]) -> list[int]:
    """Wait for the parent, then compact the streams in small steps. Return each new floor."""
    compaction.DROP_RECORDS_MAX = 7
    with workspace.open() as j:
        send_to_parent("open")
        receive_from_parent()
        floors = []
        for through in range(20, MANY + 1, 20):
            for stream in streams:
                floors.append(int(j.store.compact(stream, through)))
                assert floors[-1] >= through
        return floors


MANY = 200


def fill_many(workspace: Workspace) -> None:
    with workspace.open() as j:
        for number in range(MANY // 2):
            for stream in (SHORT, OTHER):
                j.append(stream, Delivery("authoritative", str(number)), op_id=str(number))


def started(processes: Processes, workspace: Workspace, orders: list[list[str]]) -> Iterator[Process[list[int]]]:
    for streams in orders:
        process = processes.start(compact_on_signal, workspace, streams)
        assert process.receive() == "open"
        yield process


def inspect_streams(workspace: Workspace) -> tuple[list[int], list[str], int, list[str]]:
    """Return the floors, the findings, the number of remaining payloads and the pending deletions."""
    with workspace.open() as j:
        return (
            [int(j.store.floor(stream)) for stream in (SHORT, OTHER)],
            [repr(finding) for finding in j.store.verify()],
            sum(bool(payload_at(j, at)) for at in range(1, MANY + 1)),
            pending_deletions(j),
        )


@pytest.mark.parametrize("kills", [False, True])
def test_concurrent_compactions_converge(processes: Processes, workspace: Workspace, kills: bool) -> None:
    """If some processes are killed, the survivor completes their deletions."""
    processes.run(fill_many, workspace)
    running = list(started(processes, workspace, [[SHORT, OTHER], [OTHER, SHORT], [SHORT, OTHER]]))

    for process in running:
        process.send("go")
    if kills:
        for process in running[1:]:
            process.kill()
    results = [process.value() for process in running[: 1 if kills else None]]

    assert all(floors == sorted(floors) for floors in (result[::2] for result in results))
    assert processes.run(inspect_streams, workspace) == ([MANY, MANY], [], 0, [])
