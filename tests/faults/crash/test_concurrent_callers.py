"""Threads, processes and forked children that call the same effect key."""

import os
import pathlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import journal
from journal import Accepted
from journal.errors import EffectInFlightError, JournalClosedError
from tests.faults.crash.support.service import Service, Workspace, key_of
from tests.faults.crash.support.state import check_all, count, recover
from tests.support.processes import KILLED, Process, Processes, crash, receive_from_parent, send_to_parent

CALLERS = 8


def unexpected_reconcile() -> None:
    raise AssertionError("reconcile must not be called")


def call_effect(j: journal.Journal, run: Callable[[], Any]) -> object:
    outcome = j.effect("key", run=run, reconcile=unexpected_reconcile)
    assert isinstance(outcome, Accepted)
    return outcome.proof


Call = Callable[[journal.Journal, Callable[[], Any]], Any]
CALLS: dict[str, Call] = {
    "effect": call_effect,
    "run_effect": lambda j, run: j.run_effect("key", run),
    "step": lambda j, run: j.step("key", run),
}


@pytest.mark.parametrize("call", CALLS)
def test_threads_share_one_run_and_get_independent_results(tmp_path: pathlib.Path, call: str) -> None:
    """Mutating one caller's result does not affect the others."""
    barrier = threading.Barrier(CALLERS)
    arrived = threading.Semaphore(0)
    runs: list[int] = []

    def run() -> dict[str, list[str]]:
        for _ in range(CALLERS):
            assert arrived.acquire(timeout=60)  # Wait until every caller has passed the barrier.
        runs.append(threading.get_ident())
        return {"message": ["message-1"]}

    with journal.open(tmp_path / "journal", create=True, grace=0) as j, ThreadPoolExecutor(CALLERS) as threads:

        def caller() -> dict[str, list[str]]:
            barrier.wait(timeout=60)
            arrived.release()
            result: dict[str, list[str]] = CALLS[call](j, run)
            return result

        results = [future.result() for future in [threads.submit(caller) for _ in range(CALLERS)]]
        later = CALLS[call](j, run)

    assert len(runs) == 1
    assert [*results, later] == [{"message": ["message-1"]}] * (CALLERS + 1)
    for result in results:
        result["message"].append("mine")
    assert [len(result["message"]) for result in results] == [2] * CALLERS
    assert later == {"message": ["message-1"]}


def settle_on_signal(workspace: Workspace) -> str | None:
    service = Service(workspace)
    with workspace.open() as j:
        committed = service.append(j, "queryable", "only")
        send_to_parent("ready")
        receive_from_parent()
        return service.settle(j, committed)


def test_eight_processes_on_one_key_deliver_once(processes: Processes, workspace: Workspace) -> None:
    """All callers get the same result, although the provider does not deduplicate."""
    callers = start_callers(processes, workspace, CALLERS)

    for caller in callers:
        caller.send("go")
    results = [caller.value() for caller in callers]

    recovery, state = processes.run(recover, workspace)
    check_all(workspace, recovery, state)
    (record,) = state.records.values()
    assert (record.phase, record.via, record.attempts) == ("accepted", "run", 1)
    assert results == [record.proof] * CALLERS


def start_callers(processes: Processes, workspace: Workspace, number: int) -> list[Process[str | None]]:
    callers = [processes.start(settle_on_signal, workspace) for _ in range(number)]
    for caller in callers:
        assert caller.receive() == "ready"
    return callers


def deliver_and_block(workspace: Workspace) -> None:
    """Deliver an effect, then block inside `run`."""

    def reach(point: str) -> None:
        if point == "after delivery":
            send_to_parent("delivered")
            receive_from_parent()

    service = Service(workspace, reach=reach)
    with workspace.open() as j:
        service.settle(j, service.append(j, "queryable", "only"))


def test_waiters_reconcile_when_the_owner_is_killed(processes: Processes, workspace: Workspace) -> None:
    """None of the waiting processes runs the effect again."""
    owner = processes.start(deliver_and_block, workspace)
    assert owner.receive() == "delivered"
    callers = start_callers(processes, workspace, CALLERS - 1)
    for caller in callers:
        caller.send("go")

    assert owner.kill() == KILLED
    results = [caller.value() for caller in callers]

    recovery, state = processes.run(recover, workspace)
    check_all(workspace, recovery, state)
    ((key, record),) = state.records.items()
    assert (record.phase, record.via, record.attempts) == ("accepted", "reconcile", 1)
    assert state.sent[key].requests == 1
    assert results == [record.proof] * (CALLERS - 1)


def in_child(target: Callable[[], None]) -> int:
    """Call `target` in a fork of this process and return the exit code."""
    pid = os.fork()
    if pid == 0:
        try:
            target()
        except BaseException as error:
            send_to_parent(f"{error!r}")
            os._exit(1)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


CHILD_CALLS: dict[str, Callable[[journal.Journal], object]] = {
    "head": lambda j: j.head(),
    "read": lambda j: list(j.read()),
    "get_effect": lambda j: j.get_effect("key"),
    "append": lambda j: j.append("s", {}, op_id="child"),
    "effect": lambda j: j.effect("key", run=lambda: "child", reconcile=unexpected_reconcile),
    "run_effect": lambda j: j.run_effect("key", lambda: "child"),
    "step": lambda j: j.step("key", lambda: "child"),
    "recover": lambda j: j.recover(0, intents=lambda committed: []),
}


def fork_and_use_inherited_handle(workspace: Workspace) -> list[str]:
    with journal.open(workspace.path, create=True, grace=0) as j:
        j.append("s", {"by": "parent"}, op_id="before")

        def child() -> None:
            for call in CHILD_CALLS.values():
                with pytest.raises(JournalClosedError) as caught:
                    call(j)
                assert f"process {os.getppid()} opened it before a fork" in str(caught.value)

        assert in_child(child) == 0
        j.append("s", {"by": "parent"}, op_id="after")
        assert j.run_effect("key", lambda: "parent") == "parent"
        return [committed.op_id for committed in j.read()]


def test_inherited_handle_raises_forked_error(processes: Processes, workspace: Workspace) -> None:
    """The error has the parent's PID, and the parent's handle remains usable."""
    assert processes.run(fork_and_use_inherited_handle, workspace) == ["before", "after"]


def fork_and_open(workspace: Workspace) -> list[str]:
    with journal.open(workspace.path, create=True, grace=0) as j:
        j.append("s", {}, op_id="parent")

        def child() -> None:
            with journal.open(workspace.path, grace=0) as own:
                own.append("s", {}, op_id="child")
                assert own.run_effect("child's", lambda: "child") == "child"

        assert in_child(child) == 0
        j.append("s", {}, op_id="parent again")
        assert j.run_effect("child's", lambda: "never") == "child"
        return [committed.op_id for committed in j.read()]


def test_forked_child_can_open_its_own_handle(processes: Processes, workspace: Workspace) -> None:
    """The parent and the child both write to the journal."""
    assert processes.run(fork_and_open, workspace) == ["parent", "child", "parent again"]


def fork_in_run_and_crash(workspace: Workspace) -> None:
    """Fork after the delivery and crash. The forked child stays alive until the test releases it."""

    def reach(point: str) -> None:
        if point == "after delivery":
            read_end, write_end = os.pipe()
            if os.fork() == 0:
                try:
                    send_to_parent("child is alive")
                    os.write(write_end, b"!")
                    receive_from_parent()
                finally:
                    os._exit(0)
            os.read(read_end, 1)
            crash()

    service = Service(workspace, reach=reach)
    with workspace.open() as j:
        service.settle(j, service.append(j, "queryable", "only"))


def test_forked_child_does_not_keep_its_dead_parent_as_owner(processes: Processes, workspace: Workspace) -> None:
    """Inherited file descriptors must not make the owner appear alive."""
    owner = processes.start(fork_in_run_and_crash, workspace)
    assert owner.receive() == "child is alive"
    assert owner.wait() == KILLED

    recovery, state = processes.run(recover, workspace)
    owner.send("go")

    assert count(recovery) == {"reconciled": 1}
    check_all(workspace, recovery, state)


def call_in_flight_effect(workspace: Workspace) -> int:
    """Call an effect that another process is running. Return the PID in the error."""
    with workspace.open(wait_timeout=0.01) as j:
        (committed,) = j.read()
        with pytest.raises(EffectInFlightError) as caught:
            Service(workspace).settle(j, committed)
        assert caught.value.key == key_of(committed)
        return caught.value.pid


def test_effect_with_live_owner_raises_in_flight_error(processes: Processes, workspace: Workspace) -> None:
    """The caller times out without running or reconciling the effect."""
    owner = processes.start(deliver_and_block, workspace)
    assert owner.receive() == "delivered"

    reported_pid = processes.run(call_in_flight_effect, workspace)
    owner.send("go")
    owner.value()

    assert reported_pid == owner.pid
    recovery, state = processes.run(recover, workspace)
    check_all(workspace, recovery, state)
    assert count(recovery) == {"reused": 1}
