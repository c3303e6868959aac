"""Start child processes cheaply through a fork server.

The server (`fork_server.py`) imports the library but never opens a journal, so each fork behaves like a new
interpreter. A child has a channel to the process that requested it, and can request children of its own.
"""

import contextlib
import os
import pathlib
import pickle
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any, Generic, NoReturn, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

TIMEOUT_SECONDS = 60.0  # A child that sends nothing for this long is considered hung.
REQUEST_BYTES_MAX = 1 << 16
KILLED = -9  # Windows imports this module too, and has no `signal.SIGKILL`.


class ChildError(AssertionError):
    """Raised when a child fails or exits unexpectedly. Contains the child's traceback."""


class Process(Generic[T]):
    """A handle to a child process."""

    def __init__(self, channel: Connection) -> None:
        self._channel = channel
        self._value: list[T] = []
        self._raised = ""
        self._messages: list[object] = []
        self.exit_code: int | None = None
        self.pid = 0
        while self.pid == 0:
            self._read_message()

    def send(self, message: object) -> None:
        """Send a message, which the child reads with `receive_from_parent`."""
        self._channel.send(message)

    def receive(self) -> object:
        """Return the child's next message. Raise `ChildError` if it exits without sending one."""
        while not self._messages:
            if self.exit_code is not None:
                raise ChildError(self._raised or f"process {self.pid} ended with {self.exit_code} and no message")
            self._read_message()
        return self._messages.pop(0)

    def exits_within(self, seconds: float) -> bool:
        """Return whether the child exits within `seconds` of its last message."""
        while self.exit_code is None and self._channel.poll(seconds):
            self._read_message()
        return self.exit_code is not None

    def poll(self) -> int | None:
        """Return the child's exit code, or `None` while it runs."""
        self.exits_within(0)
        return self.exit_code

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, unless the child has exited."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> int:
        """Kill the child and return its exit code, which is `KILLED` unless it had already exited."""
        self.send_signal(signal.SIGKILL)
        return self.wait()

    def stop(self) -> None:
        """Suspend the child and wait until it has stopped."""
        os.kill(self.pid, signal.SIGSTOP)
        self.wait_until_stopped()

    def wait_until_stopped(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while _state(self.pid) != "T":
            assert time.monotonic() < deadline, f"process {self.pid} did not stop"
            os.sched_yield()

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def wait(self) -> int:
        """Wait for the child and return its exit code, or the negated signal number."""
        while self.exit_code is None:
            self._read_message()
        return self.exit_code

    def value(self) -> T:
        """Wait for the child and return the target's result. Raise `ChildError` if there is none."""
        self.wait()
        if not self._value:
            raise ChildError(self._raised or f"process {self.pid} ended with {self.exit_code} and no value")
        return self._value[0]

    def close(self) -> None:
        self._channel.close()

    def _read_message(self) -> None:
        if not self._channel.poll(TIMEOUT_SECONDS):
            raise ChildError(f"a process was silent for {TIMEOUT_SECONDS} s")
        try:
            kind, content = self._channel.recv()
        except EOFError as error:
            raise ChildError("the fork server exited; see its standard error") from error
        match kind:
            case "pid":
                self.pid = content
            case "message":
                self._messages.append(content)
            case "value":
                self._value.append(content)
            case "raised":
                self._raised = content
            case "exit":
                self.exit_code = content


def _state(pid: int) -> str:
    """Return the state letter from /proc. `T` means stopped."""
    line = pathlib.Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    return line.rpartition(")")[2].split()[0]


class Processes:
    """A client of the fork server."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._started: list[Process[Any]] = []

    def start(self, target: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Process[T]:
        """Call `target` in a new process. The function and its arguments must be picklable."""
        request = pickle.dumps((target, args, kwargs))
        assert len(request) <= REQUEST_BYTES_MAX
        ours, theirs = socket.socketpair()
        with theirs:
            socket.send_fds(self._requests, [request], [theirs.fileno()])
        process: Process[T] = Process(Connection(ours.detach()))
        self._started.append(process)
        return process

    def run(self, target: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Call `target` in a new process and return its result."""
        process = self.start(target, *args, **kwargs)
        try:
            return process.value()
        finally:
            self.release(process)

    def release(self, process: Process[Any]) -> None:
        process.close()
        self._started.remove(process)

    def end(self) -> None:
        while self._started:
            process = self._started.pop()
            process.kill()
            process.close()


class ForkServer:
    """A context manager that runs the fork server and returns a client for it.

    If there is a `directory`, the server runs there, and so imports the packages that it has.
    """

    def __init__(self, directory: pathlib.Path | None = None) -> None:
        self._directory = directory

    def __enter__(self) -> Processes:
        package = __package__ or ""
        self._client, listener = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._process = subprocess.Popen(
            [
                sys.executable,
                "-W",
                "error",
                "-m",
                f"{package}.fork_server",
                str(listener.fileno()),
                str(self._client.fileno()),
            ],
            cwd=self._directory,
            stdin=subprocess.PIPE,  # The server exits when this pipe closes.
            pass_fds=[listener.fileno(), self._client.fileno()],
        )
        listener.close()
        self._processes = Processes(self._client)
        return self._processes

    def __exit__(self, *_: object) -> None:
        self._processes.end()
        self._process.communicate()
        self._client.close()


class Child:
    """The channel and fork server client of the current child process. Set by the server."""

    channel: Connection
    processes: Processes


def send_to_parent(message: object) -> None:
    Child.channel.send(("message", message))


def receive_from_parent() -> object:
    return Child.channel.recv()


def crash() -> NoReturn:
    """Kill this process without running `finally` blocks or exit handlers."""
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError("survived SIGKILL")
