"""The effect of a suspended (SIGSTOP) process on other processes.

Waits are bounded, errors identify the suspended process and no effect runs twice. After it resumes, its call completes
normally and the handles that timed out remain usable.
"""

import fcntl
import os
import pathlib
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

import msgspec
import pytest

import journal
from journal import Committed, EffectUnresolvedError
from journal._backends.lmdb.reader import Snapshot
from journal.errors import EffectInFlightError, JournalBusyError
from tests.faults.crash.support.injection import PauseInjector, instrument_commits
from tests.faults.crash.support.service import STREAM, Delivery, Service, Workspace, key_of, key_text
from tests.faults.crash.support.state import check_all, recover
from tests.support.processes import KILLED, Process, Processes, crash, receive_from_parent, send_to_parent
from tests.support.threads import wait_until

WAIT_SECONDS = 0.3
"""The `wait_timeout` of the other processes. It is long enough for a commit, and the tests wait for it to expire."""


class ProbeResults(msgspec.Struct, frozen=True):
    """The results of calls made while another process was suspended, and the PIDs in their errors."""

    append: str
    effect: str
    phase: str | None
    pids: set[int]
    ran: int


# The suspended process


def append(workspace: Workspace, pauser: PauseInjector) -> None:
    service = Service(workspace, reach=pauser.reach)
    with workspace.open() as j, pauser.armed():
        service.append(j, "queryable", "held")


def settle(workspace: Workspace, pauser: PauseInjector) -> str | None:
    service = Service(workspace, reach=pauser.reach, check_intent=False)
    with workspace.open() as j:
        (committed,) = j.read(limit=1)
        with pauser.armed():
            return service.settle(j, committed)


def run_and_suspend(
    workspace: Workspace, act: Callable[[Workspace, PauseInjector], Any], point: str, occurrence: int
) -> Any:
    pauser = PauseInjector(point, occurrence)
    instrument_commits(pauser)
    return act(workspace, pauser)


# The other processes


def prepare(workspace: Workspace) -> None:
    with workspace.open() as j:
        Service(workspace).append(j, "queryable", "first")


def leave_open(workspace: Workspace) -> None:
    """Deliver an effect and crash before recording its outcome."""

    def reach(point: str) -> None:
        if point == "after delivery":
            crash()

    with workspace.open() as j:
        service = Service(workspace, reach=reach, check_intent=False)
        service.settle(j, service.append(j, "queryable", "first"))


def probe(workspace: Workspace) -> tuple[ProbeResults, str | None]:
    """Try each call while the other process is suspended, then reuse the handle after it resumes."""
    with workspace.open(wait_timeout=WAIT_SECONDS) as j:
        send_to_parent(results := try_all(workspace, j))
        receive_from_parent()
        (committed,) = j.read(limit=1)
        service = Service(workspace, check_intent=False)
        service.append(j, "queryable", "mine")
        return results, service.settle(j, committed)


def try_all(workspace: Workspace, j: journal.Journal) -> ProbeResults:
    """Check that all reads succeed, then try to append and to run the effect."""
    (committed,) = j.read(limit=1)
    key = key_of(committed)
    record = j.get_effect(key)
    assert [event.phase for event in j.store.history(key)][-1:] == ([record.phase] if record else [])
    assert list(j.store.verify()) == []
    assert j.streams() == [STREAM]
    assert j.head() >= 1
    assert j.store.stats().operations >= 1
    assert [found.key for found in j.unfinished()] == ([key] if record and record.phase == "intent" else [])
    runs: list[str] = []
    pids: set[int] = set()

    def run() -> str:
        runs.append("ran")
        return workspace.provider("queryable").deliver(key_text(key))

    def attempt(call: Callable[[], Any]) -> str:
        try:
            result = call()
        except JournalBusyError as error:
            pids.add(error.pid or 0)
            return "busy"
        except EffectInFlightError as error:
            pids.add(error.pid)
            assert error.key == key
            return "in flight"
        except EffectUnresolvedError as error:
            assert isinstance(error.__cause__, JournalBusyError)
            pids.add(error.__cause__.pid or 0)
            return error.reason
        return type(result).__name__

    service = Service(workspace, check_intent=False)
    return ProbeResults(
        append=attempt(lambda: j.append(STREAM, Delivery("authoritative"), op_id="tried")),
        effect=attempt(
            lambda: j.effect(key, run=run, reconcile=lambda: service.lookup(workspace.provider("queryable"), key))
        ),
        phase=record.phase if record else None,
        pids=pids,
        ran=len(runs),
    )


def count_operations(workspace: Workspace, *, readonly: bool) -> int:
    with workspace.open(readonly=readonly, create=False, wait_timeout=WAIT_SECONDS) as j:
        return len(list(j.read()))


def probe_while_suspended(
    processes: Processes,
    workspace: Workspace,
    act: Callable[[Workspace, PauseInjector], Any],
    point: str,
    occurrence: int = 1,
) -> ProbeResults:
    """Suspend `act` at a point, probe the journal from other processes, resume it and check the invariants."""
    first = processes.start(run_and_suspend, workspace, act, point, occurrence)
    assert first.receive() == point
    first.wait_until_stopped()
    other: Process[tuple[ProbeResults, str | None]] = processes.start(probe, workspace)
    other.receive()
    assert processes.run(count_operations, workspace, readonly=True) >= 1
    assert processes.run(count_operations, workspace, readonly=False) >= 1

    first.resume()
    held = first.value()
    other.send("continue")
    results, message = other.value()

    assert results.pids <= {first.pid}
    assert results.ran == 0
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    (sent,) = [sent for key, sent in state.sent.items() if '"first"' in key]
    assert (sent.deliveries, sent.message) == (1, message)
    assert act is append or held == message
    return results


LOCKED_POINTS = ["before begin", "after begin", "after a put", "before LMDB's commit", "after LMDB's commit"]
"""Points at which the writer lock is held. LMDB's own lock is held at all but the first."""


@pytest.mark.parametrize("point", [*LOCKED_POINTS, "after the transaction"])
def test_suspended_writer_causes_busy_error_with_its_pid(
    processes: Processes, workspace: Workspace, point: str
) -> None:
    """Other writers time out, and no effect starts."""
    processes.run(prepare, workspace)

    results = probe_while_suspended(processes, workspace, append, point)

    assert (results.append, results.effect, results.phase) == ("busy", "busy", None)
    assert len(results.pids) == 1


@pytest.mark.parametrize(
    "point, occurrence, expected",
    [
        ("before begin", 1, ("busy", "busy", None)),
        ("before LMDB's commit", 1, ("busy", "busy", None)),
        ("after LMDB's commit", 1, ("busy", "in flight", "intent")),
        ("before delivery", 1, ("Committed", "in flight", "intent")),
        ("after delivery", 1, ("Committed", "in flight", "intent")),
        ("before begin", 2, ("busy", "in flight", "intent")),
        ("after begin", 2, ("busy", "in flight", "intent")),
        ("before LMDB's commit", 2, ("busy", "in flight", "intent")),
        ("after LMDB's commit", 2, ("busy", "Accepted", "accepted")),
    ],
)
def test_effect_of_suspended_owner_is_not_taken_over(
    processes: Processes, workspace: Workspace, point: str, occurrence: int, expected: tuple[str, str, str | None]
) -> None:
    """The owner can still resume and act. The first commit is the intent and the second is the outcome."""
    processes.run(prepare, workspace)

    results = probe_while_suspended(processes, workspace, settle, point, occurrence)

    assert (results.append, results.effect, results.phase) == expected


@pytest.mark.parametrize("point", ["after lookup", "before begin", "before LMDB's commit"])
def test_process_suspended_in_reconcile_does_not_own_the_effect(
    processes: Processes, workspace: Workspace, point: str
) -> None:
    """Another process can settle the effect unless the suspended one holds the writer lock."""
    assert processes.start(leave_open, workspace).wait() == KILLED

    results = probe_while_suspended(processes, workspace, settle, point)

    if point == "after lookup":
        assert (results.append, results.effect, results.pids) == ("Committed", "Accepted", set())
    else:
        # The lookup succeeded but could not be recorded, and nothing ran.
        assert (results.append, results.effect) == ("busy", "outcome-unrecorded")


def recover_until_stopped(workspace: Workspace) -> tuple[str | None, str, int]:
    """Recover and return the operation ID, the reason and the owner's PID of the stop."""
    with workspace.open(wait_timeout=WAIT_SECONDS) as j:
        settled = j.recover(0, intents=Service(workspace, check_intent=False).intents)
        stop = settled.stopped
        assert stop is not None
        assert isinstance(stop.error, EffectInFlightError)
        return stop.op_id, stop.reason, stop.error.pid


def test_recovery_stops_at_effect_of_suspended_owner(processes: Processes, workspace: Workspace) -> None:
    """After the owner resumes, the next recovery reuses its outcome."""
    processes.run(prepare, workspace)
    owner = processes.start(run_and_suspend, workspace, settle, "after delivery", 1)
    owner.receive()
    owner.wait_until_stopped()

    stopped = processes.run(recover_until_stopped, workspace)
    owner.resume()
    owner.value()

    assert stopped == ("first", "in_flight", owner.pid)
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    assert (recovery.reused, recovery.ran, recovery.reconciled) == (1, 0, 0)


# Suspension during a flush, a read, open or close


FDATASYNC_NUMBERS = {"x86_64": 75, "aarch64": 83}
"""The system call number of `fdatasync` on each architecture."""

FLUSH_TIMEOUT_SECONDS = 120
"""How long to try to catch the writer inside a flush."""


def append_forever(workspace: Workspace) -> None:
    with workspace.open() as j:
        send_to_parent("open")
        for index in range(1_000_000):
            Service(workspace).append(j, "queryable", f"flood {index}")


def is_in_a_flush(process: Process[None]) -> bool:
    call = pathlib.Path(f"/proc/{process.pid}/syscall").read_text(encoding="ascii").split()[0]
    return call == str(FDATASYNC_NUMBERS[os.uname().machine])


def stop_inside_a_flush(process: Process[None]) -> None:
    """Suspend a writer between LMDB's flush of the data pages and its write of the meta page.

    Poll before sending SIGSTOP. A process that is suspended repeatedly may never reach its next commit.
    """
    deadline = time.monotonic() + FLUSH_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if not is_in_a_flush(process):
            continue
        process.stop()
        if is_in_a_flush(process):
            return
        process.resume()
    raise AssertionError("could not suspend the writer inside a flush")


@pytest.fixture
def disk_workspace() -> Iterator[Workspace]:
    """Yield a workspace on a real disk. On tmpfs a flush is too short to observe."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        yield Workspace(directory)


def test_writer_suspended_in_flush_causes_busy_error(processes: Processes, disk_workspace: Workspace) -> None:
    """Its flushed but uncommitted pages are invisible to readers."""
    workspace = disk_workspace
    processes.run(prepare, workspace)
    writer = processes.start(append_forever, workspace)
    writer.receive()
    stop_inside_a_flush(writer)
    before = len(workspace.acknowledged("append"))
    other: Process[tuple[ProbeResults, str | None]] = processes.start(probe, workspace)
    other.receive()
    seen = processes.run(count_operations, workspace, readonly=True)

    writer.resume()
    wait_until(lambda: len(workspace.acknowledged("append")) > before)
    writer.kill()  # On a busy disk, one of its flushes can take longer than `WAIT_SECONDS`.
    other.send("continue")
    results, _ = other.value()

    assert (results.append, results.effect, results.pids) == ("busy", "busy", {writer.pid})
    assert seen == before
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)


def read_and_suspend(workspace: Workspace) -> list[str]:
    """Read the journal, suspending this process inside the read transaction."""
    pauser = PauseInjector("inside a read")
    read = Snapshot.read_operations

    def slow_read(*arguments: Any) -> Any:
        value = read(*arguments)
        pauser.reach("inside a read")
        assert read(*arguments) == value, "the snapshot changed"
        return value

    Snapshot.read_operations = slow_read
    with workspace.open() as j, pauser.armed():
        return [committed.op_id for committed in j.read()]


def append_many(workspace: Workspace, number: int) -> None:
    with workspace.open() as j:
        for index in range(number):
            committed = j.append(STREAM, Delivery("queryable", "x" * 10_000), op_id=f"more {index}")
            assert isinstance(committed, Committed)


def test_suspended_reader_keeps_its_snapshot_without_blocking_writers(
    processes: Processes, workspace: Workspace
) -> None:
    """Writers do not reuse the pages of the snapshot."""
    processes.run(prepare, workspace)
    reader = processes.start(read_and_suspend, workspace)
    assert reader.receive() == "inside a read"
    reader.wait_until_stopped()

    processes.run(append_many, workspace, 300)
    reader.resume()

    assert reader.value()[0] == "first"
    assert processes.run(count_operations, workspace, readonly=True) == 301


def lock_reader_table_and_suspend(workspace: Workspace) -> None:
    """Suspend this process while it holds the lock that LMDB takes to initialize the reader table."""
    descriptor = os.open(workspace.path / "lock.mdb", os.O_RDWR)
    fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1)
    send_to_parent("alone")
    os.kill(os.getpid(), signal.SIGSTOP)
    os.close(descriptor)


def open_expecting_busy(workspace: Workspace) -> int | None:
    with pytest.raises(JournalBusyError) as caught:
        workspace.open(wait_timeout=WAIT_SECONDS)
    return caught.value.pid


def test_open_times_out_if_the_first_opener_is_suspended(processes: Processes, workspace: Workspace) -> None:
    """LMDB alone would wait forever. Opening succeeds after the process resumes."""
    processes.run(prepare, workspace)
    opener = processes.start(lock_reader_table_and_suspend, workspace)
    opener.receive()
    opener.wait_until_stopped()

    reported_pid = processes.run(open_expecting_busy, workspace)
    opener.resume()
    opener.value()

    assert reported_pid == opener.pid
    assert processes.run(count_operations, workspace, readonly=False) == 1


def open_close_and_suspend(workspace: Workspace, occurrence: int) -> int:
    """Open and close the journal, suspending at the given executed line. Return the number of lines executed."""
    package = str(pathlib.Path(journal.__file__).parent / "_backends")
    pauser = PauseInjector("a line", occurrence)

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        if not frame.f_code.co_filename.startswith(package):
            return None
        if event == "line":
            pauser.reach("a line")
        return trace

    sys.settrace(trace)
    with pauser.armed():
        workspace.open().close()
    sys.settrace(None)
    return pauser.count


def use_all(workspace: Workspace, name: str) -> None:
    with workspace.open(wait_timeout=WAIT_SECONDS) as j:
        assert len(list(j.read())) >= 1
        Service(workspace).append(j, "queryable", name)


LINES_TRIED = 15


def lines_to_try(count: int) -> list[int]:
    """Spread the pauses over a run of `count` lines. The last leaves a margin, because another run can be shorter."""
    step = count // LINES_TRIED
    return [*range(1, step * LINES_TRIED, step), count - step // 2]


def try_open(workspace: Workspace) -> int:
    """Try to open the journal. Return 0 on success, or the PID of the blocking process."""
    try:
        workspace.open(wait_timeout=WAIT_SECONDS).close()
    except JournalBusyError as error:
        return error.pid or -1
    return 0


@pytest.mark.slow
def test_suspended_creator_is_identified_if_it_blocks_open(
    processes: Processes, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Another process either creates the journal itself or gets an error with the creator's PID."""
    number = processes.run(open_close_and_suspend, Workspace(str(tmp_path_factory.mktemp("whole"))), 0)
    results = set()

    for occurrence in lines_to_try(number):
        workspace = Workspace(str(tmp_path_factory.mktemp("made")))
        slow = processes.start(open_close_and_suspend, workspace, occurrence)
        slow.receive()
        slow.wait_until_stopped()
        results.add(processes.run(try_open, workspace) == slow.pid)
        assert processes.run(try_open, workspace) in {0, slow.pid}
        slow.resume()
        slow.value()
        processes.run(prepare, workspace)
        assert processes.run(count_operations, workspace, readonly=True) == 1
        processes.release(slow)

    assert results == {True, False}


@pytest.mark.slow
def test_process_suspended_in_open_or_close_does_not_block_others(processes: Processes, workspace: Workspace) -> None:
    """Opening and closing an existing journal do not take the writer lock."""
    processes.run(prepare, workspace)
    number = processes.run(open_close_and_suspend, workspace, 0)

    for occurrence in lines_to_try(number):
        slow = processes.start(open_close_and_suspend, workspace, occurrence)
        slow.receive()
        slow.wait_until_stopped()
        processes.run(use_all, workspace, f"beside line {occurrence}")
        slow.resume()
        assert slow.value() >= occurrence
        processes.release(slow)
