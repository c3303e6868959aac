"""Runs a second process on a journal."""

import contextlib
import json
import os
import queue
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.peer_main import run_with_pipes
from tests.support.processes import ForkServer, Processes
from tests.support.threads import TIMEOUT_SECONDS, wait_until

FORKED_SCENARIOS = {"append", "append_with_state", "call", "clear_and_rerun", "compact", "contend", "tally"}
"""These do not depend on how their interpreter starts or exits, or on being a child of the test's process."""


class Peer:
    """A subprocess that runs one scenario of `peer_main.py` on the same journal."""

    def __init__(
        self, scenario: str, path: Path, *, forks: Processes | None = None, hash_seed: str = "random", **arguments: Any
    ) -> None:
        encoded = json.dumps({"path": str(path), **arguments})
        may_fork = scenario in FORKED_SCENARIOS and hash_seed == "random"
        self._process: _ForkedProcess | subprocess.Popen[str]
        if forks and may_fork:
            self._process = _ForkedProcess(forks, scenario, encoded)
        else:
            self._process = subprocess.Popen(
                [sys.executable, "-W", "error", "-m", f"{__package__}.peer_main", scenario, encoded],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env={**os.environ, "PYTHONHASHSEED": hash_seed},
            )
        self._lines: queue.Queue[str] = queue.Queue()
        self._pump = threading.Thread(target=self._read, daemon=True)
        self._pump.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self._lines.put(line)
        self._lines.put("")

    @property
    def pid(self) -> int:
        return self._process.pid

    def expect(self, *events: str) -> Any:
        """Return the peer's next message, which must be one of `events`."""
        line = self._lines.get(timeout=TIMEOUT_SECONDS)
        assert line, f"the peer exited before sending {events}"
        message = json.loads(line)
        assert message["event"] in events, message
        return message

    def send(self, command: str) -> None:
        """Write one command to the peer's standard input."""
        assert self._process.stdin is not None
        self._process.stdin.write(command + "\n")
        self._process.stdin.flush()

    def send_signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def wait_until_dead(self) -> int:
        """Wait for the process to exit and return its status."""
        wait_until(lambda: self._process.poll() is not None)
        status = self._process.poll()
        assert status is not None
        return status

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self._process.kill()
        self.wait_until_dead()

    def finish(self) -> None:
        """Close standard input and assert that the process exits successfully."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        assert self.wait_until_dead() == 0

    def dispose(self) -> None:
        """Kill the process if it is still running, and close its pipes."""
        if self._process.poll() is None:
            self.kill()
        self._pump.join(TIMEOUT_SECONDS)
        for stream in (self._process.stdin, self._process.stdout):
            assert stream is not None
            with contextlib.suppress(OSError):
                stream.close()
        if isinstance(self._process, _ForkedProcess):
            self._process.release()


@contextlib.contextmanager
def fork_server() -> Iterator[Processes | None]:
    """On Linux, provide the `forks` of a `Peer`. A new interpreter takes longer to start than most tests to run."""
    if sys.platform == "linux":
        with ForkServer() as forks:
            yield forks
    else:
        yield None


class _ForkedProcess:
    """A child of the fork server, with the members of `Popen` that `Peer` uses."""

    def __init__(self, forks: Processes, scenario: str, arguments: str) -> None:
        self._forks = forks
        with tempfile.TemporaryDirectory() as directory:
            commands = Path(directory, "commands")
            messages = Path(directory, "messages")
            os.mkfifo(commands)
            os.mkfifo(messages)
            self._child = forks.start(run_with_pipes, scenario, arguments, commands, messages)
            self.pid = self._child.pid
            # Each call waits until the child opens the other end.
            self.stdin = commands.open("w")
            self.stdout = messages.open()

    def poll(self) -> int | None:
        return self._child.poll()

    def send_signal(self, number: signal.Signals) -> None:
        self._child.send_signal(number)

    def kill(self) -> None:
        self._child.kill()

    def release(self) -> None:
        self._forks.release(self._child)
