"""A worker process that only waits for its consumer can be stopped with a signal."""

import subprocess
import sys
from pathlib import Path

import pytest

import journal
from tests.support.threads import TIMEOUT_SECONDS

WORKER = """
import contextlib, signal, sys, time
import journal

path, signal_name, method = sys.argv[1:]

def send():
    time.sleep(0.2)  # Let the main thread begin to wait.
    signal.raise_signal(signal.Signals[signal_name])  # This thread receives it, so the main thread isn't woken.
    return "sent"

def intents(event):
    return [journal.Intent("mail", send, idempotent=False)]

with journal.open(path, create=True) as j, contextlib.suppress(KeyboardInterrupt):
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background job ignores it.
    signal.signal(signal.SIGTERM, lambda *_: j.close())
    with j.consumer("mail", intents=intents, start="beginning") as done:
        getattr(done, method)()
"""


@pytest.mark.slow
@pytest.mark.parametrize("signal_name, method", [("SIGINT", "result"), ("SIGTERM", "result"), ("SIGINT", "exception")])
def test_signal_ends_the_wait_and_the_position_is_saved(tmp_path: Path, signal_name: str, method: str) -> None:
    with journal.open(tmp_path, create=True) as j:
        event = j.append("orders", 1, op_id="1")

    subprocess.run([sys.executable, "-c", WORKER, tmp_path, signal_name, method], check=True, timeout=TIMEOUT_SECONDS)

    with journal.open(tmp_path) as j:
        assert j.result("mail") == "sent"
        assert j.cursor("mail") >= event.position


DYING_WORKER = """
import signal, sys
import journal

class OutOfOrder(BaseException):
    pass

def intents(event):
    raise OutOfOrder

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with journal.open(":memory:") as j, j.consumer("mail", intents=intents, start="beginning") as done:
    j.append("orders", 1, op_id="1")
    done.result()
"""


@pytest.mark.slow
def test_worker_that_exits_on_sigterm_fails_with_the_error_of_its_consumer() -> None:
    command = [sys.executable, "-c", DYING_WORKER]

    worker = subprocess.run(command, check=False, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    assert worker.returncode == 1
    assert worker.stderr.splitlines()[-1] == "OutOfOrder"
