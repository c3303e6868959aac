"""The workers and the database server, the faults that they suffer, and the record of those faults."""

import contextlib
import math
import os
import random
import signal
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

import journal
from tests.faults.chaos.shop.service import work
from tests.faults.chaos.shop.site import SILENCE, Site
from tests.support.network import Proxy
from tests.support.postgres import sql
from tests.support.processes import KILLED, Processes
from tests.support.replication import ReplicatedServer

DURATION_SECONDS_MAX: Final = 2.5 * SILENCE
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

    def release(self) -> int:
        """Return the release for a new worker. Deployments grow rarer, so that a run of any length has several."""
        return sum(fault.kind in ("SIGKILL", "SIGTERM") for fault in self).bit_length()


class Server(ReplicatedServer):
    """The PostgreSQL server of the journal. Each fault returns when it is over."""

    def __init__(self, faults: Faults, rng: random.Random, *, is_lossless: bool) -> None:
        super().__init__(is_lossless=is_lossless)
        self._faults = faults
        self._rng = rng

    def start(self) -> None:
        super().start()
        journal.open(self.primary.url + self._query).close()
        sql(self.primary.url, f"UPDATE header SET silent_after = '{SILENCE} seconds'")

    def crash(self) -> None:
        with self._faults.during("server crash"):
            self.primary.stop()
            time.sleep(self._rng.uniform(0, DURATION_SECONDS_MAX))
            self.primary.start()
            self.wait_for_standby()

    def fail_over(self) -> None:
        with self._faults.during("synchronous failover"):
            self.promote_standby()
            self.add_standby()


class Worker:
    """A worker process that is replaced whenever it has ended. Each fault returns when it is over."""

    def __init__(
        self, processes: Processes, site: Site, proxy: Proxy | None, faults: Faults, rng: random.Random, bug: str | None
    ) -> None:
        self._processes = processes
        self._site = site
        self._proxy = proxy
        self._faults = faults
        self._rng = rng
        self._bug = bug
        self._host = ""
        self.lock = threading.Lock()  # held during each of `faults`
        self._start()

    def faults(self) -> list[Callable[[], None]]:
        faults = [self.kill, self.terminate, self.suspend]
        if self._proxy is not None:
            faults += [self.hold_packets, self.refuse_connections]
        return [partial(self._inject, fault) for fault in faults]

    def _inject(self, fault: Callable[[], None]) -> None:
        with self.lock:
            fault()

    def _start(self) -> None:
        # On the same host, the new process can see that the old one is dead. Other hosts only notice its silence.
        if not self._host or self._rng.random() < 0.5:
            self._host = f"host-{self._rng.getrandbits(32):x}"
        self._process = self._processes.start(work, self._site, self._host, self._faults.release(), self._bug)
        self._process.receive()

    def replace(self) -> None:
        self._processes.release(self._process)
        time.sleep(self._rng.uniform(0, 0.5))
        self._start()

    def _pause(self) -> None:
        time.sleep(self._rng.uniform(0, DURATION_SECONDS_MAX))

    def check(self) -> None:
        """Raise if the process has exited by itself."""
        if self._process.exits_within(0):
            self._process.value()
            raise AssertionError(f"worker {self._process.pid} exited early")

    def close(self) -> None:
        self._process.kill()

    def shut_down(self) -> None:
        self.check()
        os.kill(self._process.pid, signal.SIGTERM)
        self._process.value()

    def kill(self) -> None:
        self.crash()
        self.replace()

    def crash(self) -> None:
        """Kill the process without replacing it."""
        self.check()
        with self._faults.during("SIGKILL", self._process.pid):
            assert self._process.kill() == KILLED

    def terminate(self) -> None:
        with self._faults.during("SIGTERM", self._process.pid):
            self.shut_down()
        self.replace()

    def suspend(self) -> None:
        self.check()
        with self._faults.during("SIGSTOP", self._process.pid):
            self._process.stop()
            self._pause()
            self._process.resume()

    def hold_packets(self) -> None:
        assert self._proxy is not None
        with self._faults.during("partition that holds packets", self._process.pid), self._proxy.holding():
            self._pause()

    def refuse_connections(self) -> None:
        assert self._proxy is not None
        with self._faults.during("partition that cuts connections", self._process.pid), self._proxy.refusing():
            self._pause()
