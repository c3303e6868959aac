"""Signals, a cancellation and `close` end the sleep of `recover`, which would otherwise last an hour."""

import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from journal import Intent
from tests.faults.crash import sleeper
from tests.support.platforms import needs_fork
from tests.support.processes import Processes
from tests.support.stubs import Stub, unused
from tests.support.threads import wait_until

pytestmark = needs_fork


@pytest.mark.parametrize(
    "api, signal_name, handler, errors",
    [
        ("sync", "SIGTERM", "default", []),
        ("sync", "SIGTERM", "exit", ["SystemExit"]),
        # `close` raises RuntimeError if the signal interrupts a read or a commit.
        ("sync", "SIGTERM", "close", ["JournalClosedError", "RuntimeError"]),
        ("sync", "SIGTERM", "close in a thread", ["JournalClosedError"]),
        ("sync", "SIGINT", "default", ["KeyboardInterrupt"]),
        ("async", "SIGTERM", "exit", ["SystemExit"]),
        ("async", "SIGTERM", "cancel", ["CancelledError"]),
        ("async", "SIGTERM", "close", ["JournalClosedError"]),
        ("async", "SIGINT", "default", ["KeyboardInterrupt"]),
    ],
)
def test_sleep_ends_and_the_next_call_continues(
    *,
    processes: Processes,
    new_journal_location: Callable[[], str],
    tmp_path: Path,
    api: str,
    signal_name: str,
    handler: str,
    errors: list[str],
) -> None:
    location = new_journal_location()
    with journal.open(location, create=True, grace=sleeper.GRACE_SECONDS) as j:
        event = j.append("orders", {}, op_id="1")
        assert j.recover("payments", intents=sleeper.charges).stopped
    process = processes.start(sleeper.main, str(tmp_path), location, api, handler)
    wait_until((tmp_path / "stopped").exists)
    time.sleep(0.2)  # Nothing shows that the sleep has begun. A signal just before it must end the call too.
    assert process.poll() is None

    signalled_at = time.monotonic()
    process.send_signal(signal.Signals[signal_name])
    exit_code = process.wait()
    print(f"the process ended after {time.monotonic() - signalled_at:.3f} s")

    if errors:
        assert exit_code == 0
        assert (tmp_path / "raised").read_text() in errors
    else:
        assert exit_code == -signal.SIGTERM
    with journal.open(location, clock=lambda: time.time_ns() + 2 * sleeper.GRACE_SECONDS * 10**9) as j:
        assert j.cursor("payments") == 0
        settled = j.recover("payments", intents=lambda _: [Intent("charge", run=unused(), reconcile=Stub("paid"))])
        assert settled.stopped is None
        assert j.cursor("payments") == event.position
