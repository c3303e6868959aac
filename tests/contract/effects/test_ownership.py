"""Ownership of intents and of the writer lock across processes."""

import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, EffectFailedError, EffectUnresolvedError, Journal, NotPerformed, Uncertain
from journal.errors import EffectInFlightError, JournalBusyError
from tests.support.journals import leave_open, phases
from tests.support.peer import Peer
from tests.support.platforms import needs_fork, needs_signals
from tests.support.provider import FileProvider
from tests.support.stubs import Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until

Start = Callable[..., Peer]


def start_owner(start_peer: Start, **arguments: Any) -> Peer:
    """Start a process that blocks inside the run of effect "k" until it receives a command."""
    peer = start_peer("call", **{"key": "k", "run": ["deliver", "running", "listen"], **arguments})
    peer.expect("opened")
    peer.expect("running")
    return peer


# Live owner


@pytest.mark.slow
def test_exiting_process_keeps_ownership_until_dead(path: Path) -> None:
    """A daemon thread can still perform the effect during interpreter shutdown."""
    program = f"""
        import atexit, sys, threading

        atexit.register(lambda: (print("ends", flush=True), sys.stdin.read()))  # first, so that it is called last

        import journal

        def run():
            runs.set()
            threading.Event().wait()

        runs = threading.Event()
        j = journal.open({str(path)!r}, create=True)
        threading.Thread(target=lambda: j.effect("k", run=run, reconcile=lambda: None), daemon=True).start()
        runs.wait()
    """
    called = unused()
    with subprocess.Popen(
        [sys.executable, "-c", textwrap.dedent(program)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as ending:
        assert ending.stdout is not None
        assert ending.stdout.readline() == "ends\n"
        with journal.open(path, wait_timeout=0) as j, pytest.raises(EffectInFlightError) as caught:
            j.effect("k", run=called, reconcile=called)
        assert caught.value.pid == ending.pid


@pytest.mark.slow
@pytest.mark.parametrize("method", ["effect", "run_effect"])
def test_call_waits_for_the_owners_outcome(j: Journal, start_peer: Start, method: str) -> None:
    owner = start_owner(start_peer, method=method)
    called = unused()
    call: BackgroundCall[Any] = BackgroundCall(
        lambda: j.effect("k", run=called, reconcile=called) if method == "effect" else j.run_effect("k", called)
    )
    call.wait_until_blocked()
    waited = not call.is_done
    owner.send("return")
    owner.expect("accepted")

    assert waited
    assert call.result() == (Accepted(owner.pid, "run") if method == "effect" else owner.pid)
    assert called.count == 0
    owner.finish()


@pytest.mark.slow
@pytest.mark.parametrize("method, seconds", [("effect", 0.3), ("run_effect", 0.3), ("effect", 0)])
def test_wait_timeout_raises_in_flight_error(
    open_journal: Callable[..., Journal], start_peer: Start, method: str, seconds: float
) -> None:
    j = open_journal(wait_timeout=seconds)
    owner = start_owner(start_peer, method=method)
    called = unused()
    started = time.monotonic()

    with pytest.raises(EffectInFlightError) as caught:
        if method == "effect":
            j.effect("k", run=called, reconcile=called)
        else:
            j.run_effect("k", called)

    assert time.monotonic() - started >= seconds
    assert (caught.value.key, caught.value.pid) == ("k", owner.pid)
    assert (called.count, j.head()) == (0, 1)
    owner.send("return")
    owner.expect("accepted")
    assert phases(j, "k") == ["intent", "accepted"]


@pytest.mark.slow
@needs_signals
def test_suspended_process_keeps_ownership(open_journal: Callable[..., Journal], start_peer: Start) -> None:
    j = open_journal(wait_timeout=0.3)
    owner = start_owner(start_peer)
    owner.send_signal(signal.SIGSTOP)
    called = unused()

    with pytest.raises(EffectInFlightError) as caught:
        j.effect("k", run=called, reconcile=called)

    assert (caught.value.pid, called.count) == (owner.pid, 0)
    owner.send_signal(signal.SIGCONT)
    owner.send("return")
    owner.expect("accepted")
    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted(owner.pid, "run")


@pytest.mark.slow
def test_settled_effect_does_not_wait_for_live_owner(open_journal: Callable[..., Journal], start_peer: Start) -> None:
    j = open_journal(wait_timeout=0.01)
    owner = start_owner(start_peer)
    owner.send("return")
    owner.expect("accepted")

    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted(owner.pid, "run")


@pytest.mark.slow
def test_owner_does_not_block_other_keys(j: Journal, start_peer: Start) -> None:
    start_owner(start_peer)

    assert j.effect("other", run=lambda: 1, reconcile=unused()) == Accepted(1, "run")
    assert j.append("s", 1, op_id="1").sequence == 1


@pytest.mark.slow
def test_waiter_runs_after_owner_reports_not_performed(j: Journal, start_peer: Start) -> None:
    owner = start_owner(start_peer, run=["running", "listen"])
    call = BackgroundCall(lambda: j.effect("k", run=lambda: "mine", reconcile=unused()))
    call.wait_until_blocked()
    owner.send("absent")
    owner.expect("raised")

    assert call.result() == Accepted("mine", "run")
    assert phases(j, "k") == ["intent", "failed", "intent", "accepted"]


# Dead owner or released intent


@pytest.mark.slow
def test_effect_of_killed_owner_is_reconciled(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    owner = start_owner(start_peer)
    owner.kill()
    run = unused()

    outcome = j.effect("k", run=run, reconcile=lambda: provider.find("k"))

    assert outcome == Accepted(owner.pid, "reconcile")
    assert run.count == 0
    assert provider.deliveries("k") == [owner.pid]
    assert phases(j, "k") == ["intent", "accepted"]


@pytest.mark.slow
def test_waiter_reconciles_when_owner_is_killed(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    owner = start_owner(start_peer)
    run = unused()
    call = BackgroundCall(lambda: j.effect("k", run=run, reconcile=lambda: provider.find("k")))
    call.wait_until_blocked()
    owner.kill()

    assert call.result() == Accepted(owner.pid, "reconcile")
    assert run.count == 0


@pytest.mark.slow
def test_idempotent_effect_of_a_killed_owner_is_run_again(j: Journal, start_peer: Start) -> None:
    owner = start_owner(start_peer, method="run_effect")
    call = BackgroundCall(lambda: j.run_effect("k", lambda: "mine"))
    call.wait_until_blocked()
    owner.kill()

    assert call.result() == "mine"
    assert [(e.phase, e.attempt) for e in j.store.history("k")] == [("intent", 1), ("intent", 2), ("accepted", 2)]


@pytest.mark.slow
def test_owner_killed_before_delivery_leaves_effect_uncertain(
    j: Journal, start_peer: Start, provider: FileProvider
) -> None:
    owner = start_owner(start_peer, run=["running", "listen"])
    owner.kill()
    run = unused()

    assert j.effect("k", run=run, reconcile=lambda: provider.find("k")) == Uncertain()
    assert (run.count, provider.deliveries("k")) == (0, [])


@pytest.mark.slow
def test_new_handle_detects_dead_owner(
    open_journal: Callable[..., Journal], start_peer: Start, provider: FileProvider
) -> None:
    open_journal().close()
    owner = start_owner(start_peer)
    owner.kill()
    j = open_journal()

    assert [(r.key, r.phase) for r in j.unfinished()] == [("k", "intent")]
    assert j.effect("k", run=unused(), reconcile=lambda: provider.find("k")) == Accepted(owner.pid, "reconcile")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["raise", "interrupt"])
def test_released_intent_is_reconciled_by_other_process(
    j: Journal, start_peer: Start, provider: FileProvider, command: str
) -> None:
    owner = start_owner(start_peer)
    owner.send(command)
    assert owner.expect("raised")["error"] in ("EffectUnresolvedError", "KeyboardInterrupt")

    assert j.effect("k", run=unused(), reconcile=lambda: provider.find("k")) == Accepted(owner.pid, "reconcile")
    assert phases(j, "k") == ["intent", "released", "accepted"]
    owner.finish()


@pytest.mark.slow
def test_waiter_reconciles_when_owner_releases_intent(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    owner = start_owner(start_peer)
    call = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=lambda: provider.find("k")))
    call.wait_until_blocked()
    owner.send("raise")

    assert call.result() == Accepted(owner.pid, "reconcile")
    owner.expect("raised")
    owner.finish()


@pytest.mark.slow
def test_closed_handle_owns_no_intents(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    owner = start_owner(start_peer, after="close")
    owner.send("interrupt")
    owner.expect("raised")
    owner.expect("closed")

    assert j.effect("k", run=unused(), reconcile=lambda: provider.find("k")) == Accepted(owner.pid, "reconcile")
    owner.finish()


@pytest.mark.slow
def test_crash_during_reconcile_leaves_intent_open(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    owner = start_owner(start_peer)
    owner.kill()
    reconciler = start_peer("call", key="k", run=[], reconcile=["asking", "listen"])
    reconciler.expect("opened")
    reconciler.expect("asking")
    reconciler.kill()

    assert phases(j, "k") == ["intent"]
    assert j.effect("k", run=unused(), reconcile=lambda: provider.find("k")) == Accepted(owner.pid, "reconcile")


@pytest.mark.slow
def test_late_reconcile_does_not_overwrite_outcome(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    leave_open(j, "k")
    reconciler = start_peer("call", key="k", run=[], reconcile=["asking", "listen"])
    reconciler.expect("opened")
    reconciler.expect("asking")
    mine = j.effect("k", run=unused(), reconcile=Stub("m-1"))
    reconciler.send("return")
    message = reconciler.expect("accepted")

    assert mine == Accepted("m-1", "reconcile")
    assert (message["proof"], message["via"]) == ("m-1", "reconcile")
    assert phases(j, "k") == ["intent", "released", "accepted"]
    reconciler.finish()


@pytest.mark.slow
@pytest.mark.parametrize("delivers", [True, False], ids=["found", "nothing"])
def test_reconcile_result_for_older_attempt_is_discarded(
    j: Journal, start_peer: Start, provider: FileProvider, delivers: bool
) -> None:
    leave_open(j, "k")
    reconciler = start_peer("call", key="k", run=[], reconcile=["asking", "listen"])
    reconciler.expect("opened")
    reconciler.expect("asking")
    blocker = BlockingStub("mine")

    def run() -> Any:
        if delivers:
            provider.deliver("k")
        return blocker()

    call = BackgroundCall(lambda: j.effect("k", run=run, reconcile=Stub(NotPerformed("absent"))))
    blocker.wait_until_entered()
    reconciler.send("return")
    wait_until(lambda: bool(provider.lookups("k")))
    blocker.open()
    message = reconciler.expect("accepted", "raised", "uncertain")

    assert call.result() == Accepted("mine", "run")
    assert (message["event"], message.get("proof"), message.get("via")) == ("accepted", "mine", "run")
    assert phases(j, "k") == ["intent", "released", "failed", "intent", "accepted"]
    reconciler.finish()


@pytest.mark.slow
@pytest.mark.parametrize("late", ["late", ValueError("late"), NotPerformed("late")], ids=repr)
def test_late_outcome_does_not_affect_newer_attempt(
    open_journal: Any, clock: Any, start_peer: Start, late: Any
) -> None:
    j = open_journal(run_timeout=10)
    blocker = BlockingStub(late)
    old = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve("k", Uncertain(), expected_position=record.position, actor="ann", reason="r")
    clock.advance(10 * 10**9)  # By its declaration, the attempt has ended.
    j.admin.resolve("k", NotPerformed("no trace"), expected_position=j.head(), actor="ann", reason="r")
    newer = start_owner(start_peer)
    blocker.open()
    old.wait_until_blocked()
    reported = [] if isinstance(late, ValueError) else ["late"]  # Another exception is not an outcome.
    wait_until(lambda: j.head() > record.position + 2 + len(reported))
    in_between = phases(j, "k")
    newer.send("return")
    newer.expect("accepted")

    assert in_between == ["intent", "uncertain", "failed", "intent", *reported]
    assert phases(j, "k") == [*in_between, "accepted"]
    assert j.effect("k", run=unused(), reconcile=unused()) == Accepted(newer.pid, "run")
    # The result of the older call is unspecified.
    with contextlib.suppress(EffectUnresolvedError, EffectFailedError):
        assert old.result() == Accepted(newer.pid, "run")


@pytest.mark.slow
def test_reconcile_result_for_cleared_effect_is_discarded(j: Journal, start_peer: Start) -> None:
    leave_open(j, "k")
    blocker = BlockingStub("old")
    call = BackgroundCall(lambda: j.effect("k", run=unused(), reconcile=blocker))
    blocker.wait_until_entered()
    peer = start_peer("clear_and_rerun", key="k")
    message = peer.expect("accepted")
    blocker.open()

    assert call.result() == Accepted(message["proof"], "run")
    assert phases(j, "k") == ["intent", "released", "cleared", "intent", "accepted"]


@pytest.mark.slow
def test_failed_reconcile_in_other_process_writes_nothing(j: Journal, start_peer: Start) -> None:
    leave_open(j, "k")
    before, head = j.get_effect("k"), j.head()
    reconciler = start_peer("call", key="k", run=[], reconcile=["raise"])
    reconciler.expect("opened")
    message = reconciler.expect("raised")

    assert (message["error"], message["reason"]) == ("EffectUnresolvedError", "reconcile-failed")
    assert (j.get_effect("k"), j.head()) == (before, head)
    reconciler.finish()


def test_intent_of_closed_handle_in_same_process_is_reconciled(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    leave_open(j, "k", KeyboardInterrupt())
    j.close()
    again = open_journal()

    assert again.effect("k", run=unused(), reconcile=Stub("m-1")) == Accepted("m-1", "reconcile")


# File copies and forks


@pytest.mark.lmdb
@pytest.mark.slow
def test_copying_directory_does_not_release_ownership(open_journal: Callable[..., Journal], start_peer: Start) -> None:
    """Closing any descriptor of a file releases the process's POSIX locks on that file."""
    j = open_journal(wait_timeout=0.3)
    owner = start_owner(start_peer)
    owner.send("copy")
    owner.expect("copied")
    called = unused()

    with pytest.raises(EffectInFlightError) as caught:
        j.effect("k", run=called, reconcile=called)

    assert (caught.value.pid, called.count) == (owner.pid, 0)
    owner.send("return")
    assert owner.expect("accepted")["via"] == "run"


@pytest.mark.lmdb
@pytest.mark.slow
def test_copying_directory_does_not_break_writer_lock(
    j: Journal, path: Path, start_peer: Start, tmp_path: Path
) -> None:
    j.append("s", "first", op_id="first")
    shutil.copytree(path, tmp_path / "copy")
    peer = start_peer("append", stream="s", op_ids=[f"p{n}" for n in range(100)], wait=True)
    peer.expect("opened")
    peer.send("go")
    mine = {j.append("s", n, op_id=f"m{n}").position: f"m{n}" for n in range(100)}
    theirs = {(message := peer.expect("appended"))["position"]: message["op_id"] for _ in range(100)}

    assert {c.position: c.op_id for c in j.read(after=1)} == mine | theirs
    assert [c.position for c in j.read()] == list(range(1, 202))
    assert [c.sequence for c in j.read("s")] == list(range(1, 202))
    peer.finish()


@pytest.mark.slow
@needs_fork
def test_forked_child_does_not_inherit_ownership(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    owner = start_peer("call", key="k", run=["deliver", "fork", "running", "listen"])
    owner.expect("opened")
    child = owner.expect("forked")["child"]
    owner.expect("running")
    owner.kill()
    try:
        outcome = j.effect("k", run=unused(), reconcile=lambda: provider.find("k"))
        os.kill(child, 0)  # Raises if the child has exited.
    finally:
        os.kill(child, signal.SIGKILL)

    assert outcome == Accepted(owner.pid, "reconcile")


# Writer lock


def suspend_holding_lock(j: Journal, writer: Peer) -> tuple[int, JournalBusyError]:
    """Suspend `writer` while it holds the writer lock. Return the number of appends tried and the error."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    for count in itertools.count(1):
        assert time.monotonic() < deadline, "timed out trying to suspend the writer during a commit"
        writer.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, writer.pid, os.WSTOPPED | os.WNOWAIT)
        try:
            j.append("mine", count, op_id=str(count))
        except JournalBusyError as error:
            return count, error
        head = j.head()
        writer.send_signal(signal.SIGCONT)
        next(j.follow(after=head))  # Otherwise the writer may be suspended again before it is scheduled.
    raise AssertionError("not reached")


@pytest.mark.lmdb
@pytest.mark.slow
@pytest.mark.no_mirror(reason="with a mirror, a writable open also waits for the writer lock")
def test_writer_lock_timeout_raises_busy_error_with_pid(
    open_journal: Callable[..., Journal], start_peer: Start, tmp_path: Path
) -> None:
    j = open_journal(wait_timeout=0.2)
    writer = start_peer("flood")
    writer.expect("opened")

    count, error = suspend_holding_lock(j, writer)

    assert error.pid == writer.pid
    assert str(writer.pid) in str(error)
    assert len(list(j.read("mine"))) == count - 1
    reader = start_peer("look")
    assert reader.expect("looked")["head"] == j.head()
    writer.kill()
    j.append("mine", "after", op_id="after")
    assert len(list(j.read("mine"))) == count


@pytest.mark.lmdb
@pytest.mark.slow
def test_writer_lock_timeout_after_run_raises_outcome_unrecorded(
    open_journal: Callable[..., Journal], start_peer: Start
) -> None:
    j = open_journal(wait_timeout=0.2)
    writers: list[Peer] = []

    def run() -> str:
        writers.append(writer := start_peer("flood"))  # An earlier start could make the intent time out.
        writer.expect("opened")
        suspend_holding_lock(j, writer)
        return "m-1"

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=run, reconcile=unused())
    writers[0].kill()
    called = unused()
    outcome = j.effect("k", run=called, reconcile=Stub("m-1"))

    assert (caught.value.key, caught.value.reason) == ("k", "outcome-unrecorded")
    assert isinstance(caught.value.__cause__, JournalBusyError)
    assert outcome == Accepted("m-1", "run")
    assert called.count == 0


@pytest.mark.lmdb
@pytest.mark.slow
def test_writer_lock_timeout_before_intent_prevents_run(
    open_journal: Callable[..., Journal], start_peer: Start
) -> None:
    j = open_journal(wait_timeout=0.2)
    writer = start_peer("flood")
    writer.expect("opened")
    suspend_holding_lock(j, writer)
    run = unused()

    with pytest.raises(JournalBusyError) as caught:
        j.effect("k", run=run, reconcile=unused())

    assert caught.value.pid == writer.pid
    assert run.count == 0
    assert j.get_effect("k") is None
    writer.kill()
    assert j.effect("k", run=lambda: 1, reconcile=unused()) == Accepted(1, "run")


@pytest.mark.lmdb
@pytest.mark.slow
def test_killed_writer_releases_lock(j: Journal, start_peer: Start) -> None:
    for _ in range(3):
        writer = start_peer("flood")
        writer.expect("opened")
        head = j.head()
        wait_until(lambda head=head: j.head() > head + 5)
        writer.kill()
        j.append("mine", 1, op_id=str(j.head()))

    assert [c.sequence for c in j.read("flood")] == list(range(1, len(list(j.read("flood"))) + 1))
    assert [c.sequence for c in j.read("mine")] == [1, 2, 3]
    assert [c.position for c in j.read()] == list(range(1, j.head() + 1))


@pytest.mark.slow
def test_other_process_reconciles_intent_released_here(j: Journal, start_peer: Start) -> None:
    leave_open(j, "k")
    reconciler = start_peer("call", key="k", run=["deliver"], reconcile=["find"])
    reconciler.expect("opened")
    reconciler.expect("uncertain")

    assert j.effect("k", run=unused(), reconcile=unused()) == Uncertain()
    with pytest.raises(EffectUnresolvedError):
        j.effect("other", run=Stub(ValueError("no")), reconcile=unused())
    reconciler.finish()
