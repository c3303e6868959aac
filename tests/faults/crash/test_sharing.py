"""Resources that processes share: data and lock files, reader slots, the map size and recovery work."""

import math
import os
import shutil
from typing import Any

import lmdb
import pytest

from journal._backends.lmdb.environment import READERS_MAX
from journal._base.support.sizes import MAP_BYTES_MIN
from journal.errors import JournalBusyError, JournalClosedError
from tests.faults.crash.support.service import STREAM, Delivery, Service, Workspace, lmdb_of
from tests.faults.crash.support.state import check_all, count, recover
from tests.support.processes import KILLED, Process, Processes, receive_from_parent, send_to_parent
from tests.support.provider import KINDS

PAGE_BYTES = 4_096


def prepare(workspace: Workspace, number: int = 1) -> None:
    with workspace.open() as j:
        for index in range(number):
            Service(workspace).append(j, KINDS[index % len(KINDS)], f"operation {index}")


def open_and_use(workspace: Workspace, name: str) -> int:
    """Append one operation and return the total number of operations."""
    with workspace.open(wait_timeout=0.3) as j:
        Service(workspace).append(j, "queryable", name)
        return len(list(j.read()))


# One data file in two directories


@pytest.mark.parametrize("first_readonly", [False, True])
@pytest.mark.parametrize("second_readonly", [False, True])
def test_linked_data_file_opens_through_one_directory_at_a_time(
    processes: Processes,
    workspace: Workspace,
    *,
    first_readonly: bool,
    second_readonly: bool,
) -> None:
    """Each directory has its own lock files, so their readers and writers would not see each other."""
    processes.run(prepare, workspace)
    linked = Workspace(f"{workspace.directory}/linked")
    linked.path.mkdir(parents=True)
    os.link(workspace.path / "data.mdb", linked.path / "data.mdb")
    holder = processes.start(hold_reading, workspace, readonly=first_readonly)
    assert holder.receive() == "open"

    processes.run(open_expecting_busy, linked, readonly=second_readonly)
    holder.send("continue")

    assert holder.value() == 1
    assert processes.run(open_and_use, linked, "alone") == 2


# One lock file for two data files


def hold_reading(workspace: Workspace, *, readonly: bool = False) -> int:
    """Hold the journal open until released. Return the number of operations, or 0 if the data file was replaced."""
    with workspace.open(readonly=readonly) as j:
        send_to_parent("open")
        receive_from_parent()
        try:
            return len(list(j.read()))
        except JournalClosedError:
            return 0


def count_and_verify(workspace: Workspace) -> tuple[int, list[str]]:
    """Return the number of operations and the problems found by `verify`."""
    with workspace.open(wait_timeout=0.3) as j:
        return len(list(j.read())), [finding.problem for finding in j.store.verify()]


def hold_and_use(workspace: Workspace) -> int:
    """Append on each message from the parent. Return the final number of operations."""
    with workspace.open(wait_timeout=0.3) as j:
        send_to_parent("open")
        while (name := str(receive_from_parent())) != "continue":
            try:
                Service(workspace).append(j, "queryable", name)
            except JournalBusyError as error:
                send_to_parent(error.pid)
            else:
                send_to_parent("appended")
        return len(list(j.read()))


def hard_link_copy(workspace: Workspace) -> Workspace:
    """Copy the journal as `cp -al` does."""
    linked = Workspace(f"{workspace.directory}/linked")
    shutil.copytree(workspace.path, linked.path, copy_function=os.link)
    return linked


def vacuum(workspace: Workspace) -> None:
    with workspace.open() as j:
        j.store.vacuum()


@pytest.mark.parametrize("is_link_first", [False, True])
@pytest.mark.parametrize("first_readonly", [False, True])
@pytest.mark.parametrize("second_readonly", [False, True])
def test_linked_lock_file_serves_one_data_file_at_a_time(
    processes: Processes, workspace: Workspace, *, is_link_first: bool, first_readonly: bool, second_readonly: bool
) -> None:
    """After `cp -al` and `vacuum`, two data files would share the transaction counter in one lock file."""
    processes.run(prepare, workspace, 3)
    linked = hard_link_copy(workspace)
    processes.run(vacuum, linked)
    first, second = (linked, workspace) if is_link_first else (workspace, linked)
    holder = processes.start(hold_reading, first, readonly=first_readonly)
    assert holder.receive() == "open"

    blocking_pid = processes.run(open_expecting_busy, second, readonly=second_readonly)
    holder.send("continue")

    assert blocking_pid == holder.pid
    assert holder.value() == 3
    assert processes.run(open_and_use, second, "alone") == 4
    assert [processes.run(count_and_verify, each) for each in (first, second)] == [(3, []), (4, [])]


def test_write_is_rejected_if_the_lock_file_serves_another_data_file(
    processes: Processes, workspace: Workspace
) -> None:
    """Two identical data files cannot be distinguished until one of them is written to."""
    processes.run(prepare, workspace)
    linked = hard_link_copy(workspace)
    (linked.path / "data.mdb").unlink()
    shutil.copy(workspace.path / "data.mdb", linked.path)
    holders = [processes.start(hold_and_use, each) for each in (workspace, linked)]
    assert [holder.receive() for holder in holders] == ["open", "open"]

    replies = []
    for number in range(6):
        holder = holders[number % 2]
        holder.send(f"another {number}")
        replies.append(holder.receive())
    for holder in holders:
        holder.send("continue")

    assert replies[0::2] == ["appended"] * 3
    assert replies[1::2] == [holders[0].pid] * 3
    assert holders[0].value() == 4
    holders[1].value()  # This handle may read the previous commit.
    assert [processes.run(count_and_verify, each) for each in (workspace, linked)] == [(4, []), (1, [])]


@pytest.mark.parametrize("first_readonly", [False, True])
@pytest.mark.parametrize("second_readonly", [False, True])
def test_manually_replaced_data_file_opens_only_after_the_old_one_is_closed(
    processes: Processes, workspace: Workspace, *, first_readonly: bool, second_readonly: bool
) -> None:
    """Any open handle keeps the old file's transaction counter in the lock file."""
    processes.run(prepare, workspace)
    newer = Workspace(f"{workspace.directory}/newer")
    newer.path.mkdir(parents=True)
    shutil.copy(workspace.path / "data.mdb", newer.path)
    for number in range(MORE):
        processes.run(open_and_use, newer, f"newer {number}")
    holder = processes.start(hold_reading, workspace, readonly=first_readonly)
    assert holder.receive() == "open"
    (newer.path / "data.mdb").rename(workspace.path / "data.mdb")

    blocking_pid = processes.run(open_expecting_busy, workspace, readonly=second_readonly)
    holder.send("continue")

    assert blocking_pid == holder.pid
    assert holder.value() == (0 if first_readonly else 1)  # A writable handle notices at its next commit.
    assert processes.run(open_and_use, workspace, "afterwards") == 1 + MORE + 1
    assert processes.run(count_and_verify, workspace) == (1 + MORE + 1, [])


MORE = 4
"""The number of operations that only the newer data file has."""


# Reader slots of killed processes

SLOTS_PER_PROCESS = 300
READERS = READERS_MAX // SLOTS_PER_PROCESS + 2
"""Enough processes to exhaust the reader slots."""


def take_slots(workspace: Workspace) -> None:
    with workspace.open() as j:
        transactions: list[lmdb.Transaction] = []
        try:
            while len(transactions) < SLOTS_PER_PROCESS:
                transactions.append(lmdb_of(j).begin())
        except lmdb.ReadersFullError:
            pass
        send_to_parent(len(transactions))
        receive_from_parent()


def hold_open(workspace: Workspace) -> int:
    with workspace.open() as j:
        list(j.read())
        send_to_parent("open")
        receive_from_parent()
        Service(workspace).append(j, "queryable", "from the open handle")
        return len(list(j.read()))


def open_expecting_busy(workspace: Workspace, *, readonly: bool = False) -> int | None:
    """Check that `open` raises `JournalBusyError`, and return the PID in the error."""
    with pytest.raises(JournalBusyError) as caught:
        workspace.open(wait_timeout=0.3, readonly=readonly)
    return caught.value.pid


def test_commit_frees_the_slots_of_killed_readers(processes: Processes, workspace: Workspace) -> None:
    """Opening fails while all slots are taken, and succeeds after the next commit frees them."""
    processes.run(prepare, workspace)
    bystander = processes.start(hold_open, workspace)
    bystander.receive()
    readers: list[Process[None]] = []
    taken = 0
    while taken < READERS_MAX - 2 and len(readers) < READERS:
        readers.append(processes.start(take_slots, workspace))
        taken += int(str(readers[-1].receive()))
    processes.run(open_expecting_busy, workspace)

    for reader in readers:
        assert reader.kill() == KILLED
    bystander.send("continue")
    number = bystander.value()

    assert (number, processes.run(open_and_use, workspace, "by a newcomer")) == (2, 3)


def read_until_killed(workspace: Workspace) -> None:
    with workspace.open() as j, lmdb_of(j).begin():
        send_to_parent("reads")
        receive_from_parent()


def commit_with_killed_reader(workspace: Workspace) -> tuple[int, int]:
    """Return the growth of the file in bytes before and after the check for dead readers."""
    with workspace.open() as j:
        position = j.append(STREAM, Delivery("deduplicating", "x"), op_id="first").position

        def commit(number: int) -> int:
            for index in range(number):
                name = f"cursor {index % 50}"
                j.save_cursor(name, 0 if j.cursor(name) else position)  # An unchanged cursor needs no commit.
            return j.store.stats().file_bytes

        before = commit(100)
        store: Any = j._store
        store._sweep_at = math.inf
        send_to_parent("settled")
        reader = str(receive_from_parent())
        held = commit(100)
        assert reader in lmdb_of(j).readers().split()
        store._sweep_at = 0.0
        commit(10)
        assert reader not in lmdb_of(j).readers().split()
        return held - before, commit(300) - held


def test_writer_frees_pages_held_by_a_killed_reader(processes: Processes, workspace: Workspace) -> None:
    """The file stops growing without any process reopening the journal."""
    processes.run(prepare, workspace)
    writer = processes.start(commit_with_killed_reader, workspace)
    assert writer.receive() == "settled"
    reader = processes.start(read_until_killed, workspace)
    reader.receive()
    reader.kill()
    writer.send(reader.pid)

    grown, grown_later = writer.value()

    assert grown > 50 * PAGE_BYTES, "the killed reader held no pages"
    assert grown_later == 0


# Map growth

LARGE_BYTES = 300_000


def append_large(workspace: Workspace, name: str, number: int) -> None:
    with workspace.open(_map_size=MAP_BYTES_MIN) as j:
        send_to_parent("open")
        receive_from_parent()
        for index in range(number):
            Service(workspace).append(j, "deduplicating", f"{name} {index}")
            committed = j.append(STREAM, Delivery("deduplicating", "x" * LARGE_BYTES), op_id=f"{name} {index} large")
            workspace.acknowledge("append", committed.op_id, [committed.position, committed.sequence])
            j.run_effect(f"{name} {index}", lambda: "y" * LARGE_BYTES)


def follow_until(workspace: Workspace, number: int) -> list[int]:
    found: list[int] = []
    with workspace.open(_map_size=MAP_BYTES_MIN) as j:
        send_to_parent("open")
        while len(found) < number:
            found += [committed.position for committed in j.read(after=found[-1] if found else 0)]
        return found


def test_all_processes_follow_map_growth(processes: Processes, workspace: Workspace) -> None:
    """Three writers grow the map while two readers follow the log."""
    processes.run(prepare, workspace)
    readers = [processes.start(follow_until, workspace, 61) for _ in range(2)]
    writers = [processes.start(append_large, workspace, f"writer {n}", 10) for n in range(3)]
    for reader in readers:
        reader.receive()
    for writer in writers:
        writer.receive()
        writer.send("go")
    for writer in writers:
        writer.value()

    recovery, state = processes.run(recover, workspace, check_intent=False)
    assert [reader.value() for reader in readers] == [[one.position for one in state.operations]] * 2
    assert state.findings == []
    assert recovery.stopped is None
    assert sum(record.phase == "accepted" for record in state.records.values()) == 61 + 30


# Concurrent recovery


def recover_on_signal(workspace: Workspace) -> tuple[int, int, str | None]:
    """Wait for the parent, then recover. Return the cursor, the number of effects run and the stop reason."""
    with workspace.open() as j:
        send_to_parent("ready")
        receive_from_parent()
        settled = j.recover(0, intents=Service(workspace, check_intent=False).intents)
        return int(settled), settled.ran, settled.stopped.reason if settled.stopped else None


OPERATIONS = 150


def test_concurrent_recoveries_run_each_effect_once(processes: Processes, workspace: Workspace) -> None:
    """Each effect is run by one process and reused by the other."""
    processes.run(prepare, workspace, OPERATIONS)
    recoverers = [processes.start(recover_on_signal, workspace) for _ in range(2)]
    for recoverer in recoverers:
        recoverer.receive()
    for recoverer in recoverers:
        recoverer.send("go")
    results = [recoverer.value() for recoverer in recoverers]

    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    assert [(cursor, stopped) for cursor, _, stopped in results] == [(OPERATIONS, None)] * 2
    assert sum(ran for _, ran, _ in results) == OPERATIONS
    assert count(recovery) == {"reused": OPERATIONS}
