"""Signals, a cancellation and `close` end the sleep of `recover`, which would otherwise last an hour."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from journal import Intent
from tests.faults.crash import sleeper
from tests.support.forks import Forks
from tests.support.platforms import needs_fork
from tests.support.stubs import Stub, unused
from tests.support.threads import wait_until

pytestmark = needs_fork


@pytest.fixture(scope="module")
def sleepers() -> Iterator[Forks]:
    with contextlib.closing(Forks(sleeper.__file__)) as forks:
        yield forks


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
    sleepers: Forks,
    new_journal_location: Callable[[], str],
    tmp_path: Path,
    api: str,
    signal_name: str,
    handler: str,
    errors: list[str],
) -> None:
    location = new_journal_location()
    with journal.open(location, grace=sleeper.GRACE_SECONDS) as j:
        event = j.append("orders", {}, op_id="1")
        assert j.recover("payments", intents=sleeper.charges).stopped
    pid = sleepers.start(str(tmp_path), location, api, handler)
    wait_until((tmp_path / "stopped").exists)
    time.sleep(0.2)  # Nothing shows that the sleep has begun. A signal just before it must end the call too.
    assert sleepers.exit_code(pid) is None

    signalled_at = time.monotonic()
    os.kill(pid, signal.Signals[signal_name])
    wait_until(lambda: sleepers.exit_code(pid) is not None)
    print(f"the process ended after {time.monotonic() - signalled_at:.3f} s")

    if errors:
        assert sleepers.exit_code(pid) == 0
        assert (tmp_path / "raised").read_text() in errors
    else:
        assert sleepers.exit_code(pid) == -signal.SIGTERM
    with journal.open(location, clock=lambda: time.time_ns() + 2 * sleeper.GRACE_SECONDS * 10**9) as j:
        assert j.cursor("payments") == 0
        settled = j.recover("payments", intents=lambda _: [Intent("charge", run=unused(), reconcile=Stub("paid"))])
        assert settled.stopped is None
        assert j.cursor("payments") == event.position
