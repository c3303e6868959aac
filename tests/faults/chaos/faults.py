"""The workers and the database server, the faults that they suffer, and the record of those faults."""

import contextlib
import math
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

from tests.faults.chaos.site import Site
from tests.support.network import Proxy
from tests.support.processes import KILLED, Process, Processes
from tests.support.replication import ReplicatedServer

DURATION_SECONDS_MAX: Final = 5
"""The longest outage or freeze. It is well above the shop's timeouts, so that many faults outlast them."""
LOSSY: Final = "asynchronous failover"
LOST_JOURNAL: Final = "lost journal"


@dataclass
class Fault:
    """A fault of the worker `pid`, or of the server if that is `None`. Times are in seconds since the epoch."""

    kind: str
    pid: int | None
    started_at: float
    ended_at: float = math.inf


class Faults(list[Fault]):
    @contextlib.contextmanager
    def during(self, kind: str, pid: int | None = None) -> Iterator[None]:
        self.append(fault := Fault(kind, pid, time.time()))
        yield
        fault.ended_at = time.time()

    def between(self, start: float, end: float, pid: int | None = None) -> list[Fault]:
        """Return the faults of the server and of one worker that overlap a period, in the order of their starts."""
        return [one for one in self if one.pid in (None, pid) and one.started_at <= end and one.ended_at >= start]

    def lost_history(self, start: float, end: float) -> bool:
        return any(fault.kind == LOSSY for fault in self.between(start, end))

    def kinds(self) -> Counter[str]:
        return Counter(fault.kind for fault in self)


class Server(ReplicatedServer):
    """The PostgreSQL server of the journal. Each fault returns when it is over."""

    def __init__(self, faults: Faults, rng: random.Random, *, is_lossless: bool) -> None:
        super().__init__(is_lossless=is_lossless)
        self._faults = faults
        self._rng = rng

    def crash(self) -> None:
        with self._faults.during("server crash"):
            self.primary.stop()
            time.sleep(self._rng.uniform(0, DURATION_SECONDS_MAX))
            self.primary.start()
            self.wait_for_standby()

    def fail_over(self, *, is_last: bool = False) -> None:
        """Promote the standby. The last failover saves the time that it takes to build another one."""
        with self._faults.during("synchronous failover"):
            self.promote_standby()
            if is_last:
                self.detach_standby()
            else:
                self.add_standby()


class Worker:
    """One of a service's processes, across its restarts."""

    def __init__(
        self,
        processes: Processes,
        launch: Callable[[], Process[None]],
        site: Site,
        proxy: Proxy | None,
        faults: Faults,
        rng: random.Random,
    ) -> None:
        self._processes = processes
        self._launch = launch
        self._site = site
        self._proxy = proxy
        self._faults = faults
        self._rng = rng
        self._suspension: Fault | None = None
        self.lock = threading.Lock()  # held during each of `faults`
        self.start()

    def start(self) -> None:
        self.process = self._launch()
        self._has_ended = False

    def is_running(self) -> bool:
        """Return whether the process is alive. Raise if it has failed, or has exited without cause."""
        if not self._has_ended and self.process.poll() is not None:
            self._explain_exit()
            self._release()
        return not self._has_ended

    def _explain_exit(self) -> None:
        pid = self.process.pid
        was_killed = self.process.exit_code == KILLED
        if not was_killed:
            self.process.value()  # Raises the worker's exception, if it had one.
        cause = signal.SIGKILL if was_killed else signal.SIGTERM
        if self._site.crash_points.was_sent(pid, cause):
            self._faults.append(Fault(cause.name, pid, time.time(), time.time()))
        else:
            assert not was_killed, f"something else has killed worker {pid}"
            assert self._site.is_announced("campaign ended"), f"worker {pid} exited early"

    def _release(self) -> None:
        self._end_suspension()
        self._processes.release(self.process)
        self._has_ended = True

    def kill(self) -> None:
        """Kill the process, unless it has just died at a crash point."""
        if self.is_running():
            with self._faults.during("SIGKILL", self.process.pid):
                assert self.process.kill() == KILLED, self.process.value()
            self._release()

    def terminate(self) -> None:
        """Send SIGTERM, and wait for a clean exit."""
        assert self.is_running()
        self.process.send_signal(signal.SIGTERM)
        self.process.value()
        self._release()

    @property
    def is_suspended(self) -> bool:
        return self._suspension is not None

    def suspend(self) -> None:
        assert self.is_running()
        self._suspension = Fault("SIGSTOP", self.process.pid, time.time())
        self._faults.append(self._suspension)
        self.process.stop()

    def resume(self) -> None:
        if self.is_suspended:
            self.process.resume()
            self._end_suspension()

    def _end_suspension(self) -> None:
        if self._suspension is not None:
            self._suspension.ended_at = time.time()
            self._suspension = None

    # Each of the following faults returns when it is over.

    def faults(self) -> list[Callable[[], None]]:
        faults = [self.kill_and_restart, self.terminate_and_restart, self.freeze]
        if self._proxy is not None:
            faults += [self.hold_packets, self.refuse_connections]
        return [partial(self._inject, fault) for fault in faults]

    def _inject(self, fault: Callable[[], None]) -> None:
        with self.lock:
            fault()

    def kill_and_restart(self) -> None:
        self.kill()
        self.start()

    def terminate_and_restart(self) -> None:
        with self._faults.during("SIGTERM", self.process.pid):
            self.terminate()
        self.start()

    def freeze(self) -> None:
        self.suspend()
        self._pause()
        self.resume()

    def hold_packets(self) -> None:
        assert self._proxy is not None
        with self._faults.during("partition that holds packets", self.process.pid), self._proxy.holding():
            self._pause()

    def refuse_connections(self) -> None:
        assert self._proxy is not None
        with self._faults.during("partition that cuts connections", self.process.pid), self._proxy.refusing():
            self._pause()

    def _pause(self) -> None:
        time.sleep(self._rng.uniform(0, DURATION_SECONDS_MAX))
