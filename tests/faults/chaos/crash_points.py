"""Faults at the moments that a random kill seldom hits."""

import contextlib
import json
import os
import signal
from collections.abc import Iterable
from pathlib import Path


class CrashPoints:
    """The campaign arms a named point, and the first worker to reach that point suffers the fault."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def arm(self, point: str, also_kill: Iterable[int] = ()) -> None:
        """Ask for one fault at `point`. A worker that dies there first kills the processes in `also_kill`."""
        draft = self._directory / "arming"
        draft.write_text(json.dumps(list(also_kill)))
        draft.rename(self._marker(point))

    def is_armed(self, point: str) -> bool:
        return self._marker(point).exists()

    def claim(self, point: str) -> bool:
        """Disarm a point, and return whether it was armed."""
        try:
            self._marker(point).rename(self._directory / f"claimed-{point}")
        except FileNotFoundError:
            return False
        return True

    def reach(self, point: str) -> None:
        """Kill this process if the point is armed."""
        if self.claim(point):
            also_kill = json.loads((self._directory / f"claimed-{point}").read_text())
            for pid in set(also_kill) - {os.getpid()}:
                self.send(pid, signal.SIGKILL)
            self.signal_self(signal.SIGKILL)

    def signal_self(self, number: signal.Signals) -> None:
        self.send(os.getpid(), number)

    def send(self, pid: int, number: signal.Signals) -> None:
        """Send a signal to a worker, and leave a note from which the supervisor can tell that the exit is intended."""
        (self._directory / f"{number.name}-{pid}").touch()
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)

    def was_sent(self, pid: int, number: signal.Signals) -> bool:
        return (self._directory / f"{number.name}-{pid}").exists()

    def _marker(self, point: str) -> Path:
        return self._directory / f"armed-{point}"
