"""Processes in separate PID namespaces that share a journal. Creating a namespace usually requires root."""

import os
import pathlib
import signal
from typing import Any

import pytest

from journal.errors import EffectInFlightError, JournalBusyError
from tests.faults.crash.support.containers import can_make_containers, in_container, mount_overlay
from tests.faults.crash.support.injection import PauseInjector, instrument_commits
from tests.faults.crash.support.service import Service, Workspace, key_of, key_text
from tests.faults.crash.support.state import check_all, count, recover
from tests.support.processes import KILLED, Processes, receive_from_parent, send_to_parent

pytestmark = pytest.mark.needs("pid namespaces")


@pytest.fixture(autouse=True)
def containers(processes: Processes) -> None:
    if not processes.run(can_make_containers):
        pytest.skip("this user cannot create a PID namespace")


def deliver_and_block(workspace: Workspace) -> None:
    """Deliver an effect, then block inside `run`."""

    def reach(point: str) -> None:
        if point == "after delivery":
            send_to_parent("delivered")
            receive_from_parent()

    service = Service(workspace, reach=reach, check_intent=False)
    with workspace.open() as j:
        service.settle(j, service.append(j, "queryable", "only"))


def call(workspace: Workspace, wait_timeout: float) -> None:
    """Call the same effect and send the result to the parent."""
    service = Service(workspace, check_intent=False)
    with workspace.open(wait_timeout=wait_timeout) as j:
        (committed,) = j.read(limit=1)
        send_to_parent("calls")
        try:
            send_to_parent(service.settle(j, committed))
        except EffectInFlightError as error:
            send_to_parent([error.pid, error.record is not None and error.record.phase])
        receive_from_parent()


def test_owner_in_another_container_is_alive(processes: Processes, workspace: Workspace) -> None:
    """The owner's PID belongs to another process in the caller's namespace, so only its lock shows that it is alive."""
    owner = processes.start(in_container, 1, deliver_and_block, workspace)
    assert owner.receive() == "delivered"
    caller = processes.start(in_container, 2, call, workspace, 0.3)
    assert caller.receive() == "calls"
    result = caller.receive()

    owner.send("continue")
    owner.value()
    caller.send("end")
    caller.value()

    assert result == [1, "intent"]
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    assert count(recovery) == {"reused": 1}


def test_effect_of_owner_killed_in_another_container_is_reconciled(processes: Processes, workspace: Workspace) -> None:
    """The waiter detects the crash even though the owner's PID exists in its own namespace."""
    owner = processes.start(in_container, 1, deliver_and_block, workspace)
    assert owner.receive() == "delivered"
    caller = processes.start(in_container, 2, call, workspace, 60.0)
    assert caller.receive() == "calls"

    assert owner.kill() == KILLED
    message = caller.receive()
    caller.send("end")
    caller.value()

    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    ((key, record),) = state.records.items()
    assert (record.phase, record.via, record.proof) == ("accepted", "reconcile", message)
    assert state.sent[key].requests == 1


def settle_on_signal(workspace: Workspace, name: str) -> None:
    service = Service(workspace, check_intent=False)
    with workspace.open() as j:
        service.append(j, "deduplicating", name)
        send_to_parent("ready")
        receive_from_parent()
        (committed,) = j.read(limit=1)
        send_to_parent(service.settle(j, committed))
        j.recover(0, intents=service.intents)


def prepare(workspace: Workspace) -> None:
    with workspace.open() as j:
        Service(workspace).append(j, "queryable", "only")


def test_containers_on_one_key_deliver_once(processes: Processes, workspace: Workspace) -> None:
    """Two containers and a process on the host all get the same result."""
    processes.run(prepare, workspace)
    callers: list[Any] = [processes.start(settle_on_signal, workspace, "outside")]
    # The PIDs differ, because processes with the same PID cannot have the journal open together.
    callers += [processes.start(in_container, pid, settle_on_signal, workspace, f"pid {pid}") for pid in (1, 2)]
    for caller in callers:
        assert caller.receive() == "ready"
    for caller in callers:
        caller.send("go")
    results = [caller.receive() for caller in callers]
    for caller in callers:
        caller.value()

    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    assert set(results) == {state.records[key_text(key_of(state.operations[0]))].proof}


def append_and_suspend(workspace: Workspace) -> None:
    """Suspend this process while it holds the writer lock."""
    pauser = PauseInjector("after begin")
    instrument_commits(pauser)
    with workspace.open() as j, pauser.armed():
        Service(workspace).append(j, "queryable", "slow")


def append_expecting_busy(workspace: Workspace) -> None:
    with workspace.open(wait_timeout=0.3) as j:
        try:
            Service(workspace).append(j, "queryable", "rejected")
        except JournalBusyError as error:
            send_to_parent(error.pid)
        receive_from_parent()
        Service(workspace).append(j, "queryable", "later")


def test_writer_lock_held_in_another_container_raises_busy_error(processes: Processes, workspace: Workspace) -> None:
    """The error has no PID, and the handle remains usable."""
    # PID 1 of a namespace cannot suspend itself.
    writer = processes.start(in_container, 2, append_and_suspend, workspace)
    assert writer.receive() == "after begin"
    other = processes.start(in_container, 1, append_expecting_busy, workspace)
    holder_pid = other.receive()

    os.kill(only_child(only_child(writer.pid)), signal.SIGCONT)
    writer.value()
    other.send("continue")
    other.value()

    assert holder_pid is None
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)


def only_child(pid: int) -> int:
    (child,) = pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="ascii").split()
    return int(child)


# Two processes with the same PID


def hold_open(workspace: Workspace) -> None:
    with workspace.open() as j:
        send_to_parent("open")
        receive_from_parent()
        Service(workspace).append(j, "queryable", "by the first")


def open_and_append(workspace: Workspace, wait_timeout: float) -> None:
    send_to_parent("opens")
    try:
        with workspace.open(wait_timeout=wait_timeout) as j:
            Service(workspace).append(j, "queryable", f"after {wait_timeout}")
    except JournalBusyError as error:
        send_to_parent((error.pid, error.advice))
    else:
        send_to_parent("opened")


def test_open_with_duplicate_pid_raises_busy_error(processes: Processes, workspace: Workspace) -> None:
    """LMDB identifies readers by PID. Opening succeeds once the first process has exited."""
    first = processes.start(in_container, 1, hold_open, workspace)
    assert first.receive() == "open"

    second = processes.start(in_container, 1, open_and_append, workspace, 0.3)
    assert second.receive() == "opens"
    holder_pid, advice = second.receive()
    second.value()
    first.send("end")
    first.value()
    third = processes.start(in_container, 1, open_and_append, workspace, 0.3)
    assert third.receive() == "opens"

    assert holder_pid == 1
    assert "the Recreate strategy or a StatefulSet" in advice
    assert third.receive() == "opened"
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    assert {committed.op_id for committed in state.operations} == {"by the first", "after 0.3"}


@pytest.mark.parametrize("is_killed", [False, True])
def test_open_with_duplicate_pid_waits_for_the_first_process(
    processes: Processes, workspace: Workspace, *, is_killed: bool
) -> None:
    """This happens when a container is replaced during a deployment."""
    first = processes.start(in_container, 1, hold_open, workspace)
    assert first.receive() == "open"
    second = processes.start(in_container, 1, open_and_append, workspace, 60.0)
    assert second.receive() == "opens"

    if is_killed:
        assert first.kill() == KILLED
    else:
        first.send("end")
        first.value()

    assert second.receive() == "opened"
    second.value()


def read_on_overlay(workspace: Workspace) -> list[int]:
    """Return the head before and after another process writes, or `[]` if an overlay cannot be mounted."""
    with workspace.open():
        pass
    try:
        mount_overlay(workspace.path)
    except OSError:
        return []
    with workspace.open(readonly=True) as reader:
        before = reader.head()
        writer = os.fork()
        if writer == 0:
            with workspace.open() as j:
                j.step("one", lambda: 1)
            os._exit(0)
        os.waitpid(writer, 0)
        return [before, reader.head()]


def test_reader_on_overlay_sees_later_writes(processes: Processes, workspace: Workspace) -> None:
    """The first write copies the file to the upper layer. A reader of the lower file would never see it."""
    heads = processes.run(read_on_overlay, workspace)
    if not heads:
        pytest.skip("cannot mount an overlay file system here")

    assert heads == [0, 1]
