"""The drill on a PostgreSQL server whose standby lags, with two `journal worker` processes."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import journal
from tests.faults.restores.drill import Drill
from tests.faults.restores.provider import JOB_ROUTES, KILLS, Order
from tests.faults.restores.service import POLL_SECONDS
from tests.support.postgres import Cluster, sql
from tests.support.processes import KILLED, Process, Processes
from tests.support.threads import wait_until


class FailoverDrill(Drill):
    """The workers run all jobs, and keep running during each failover. `stack` stops them and the standbys."""

    has_workers = True

    def __init__(self, processes: Processes, directory: Path, primary: Cluster, stack: ExitStack, seed: int) -> None:
        super().__init__(processes, directory, lambda: primary.url, seed)
        journal.open(primary.url).close()
        sql(primary.url, "UPDATE header SET silent_after = '1 hour'")  # A slow machine must not make owners silent.
        self._servers = [primary]
        self._stack = stack
        self._worker_kills: set[str] = set()
        self._workers = [self._start_worker(number) for number in range(2)]

    def back_up(self) -> None:
        """Create a standby that receives no further commit."""
        standby = Cluster(standby_of=self._servers[-1])
        self._stack.callback(shutil.rmtree, standby.directory)
        self._stack.callback(standby.stop)
        self._servers.append(standby)

    def restore(self) -> None:
        """Crash the primary, and promote the standby at the same address."""
        primary, standby = self._servers[-2:]
        primary.stop()
        standby.port = primary.port
        standby.url = primary.url
        standby.start()
        standby.promote()

    def plant(self, order: Order, fault: str) -> None:
        """Kill a worker at most once at each point, because a new interpreter is expensive."""
        if order.route in JOB_ROUTES and fault in KILLS:
            if fault in self._worker_kills:
                return
            self._worker_kills.add(fault)
        super().plant(order, fault)

    def wait(self, process: Process[int]) -> int:
        """Replace killed workers until the process has ended."""
        while not process.exits_within(POLL_SECONDS):
            for number, worker in enumerate(self._workers):
                if worker.poll() is not None:
                    assert worker.returncode == KILLED, (self.directory / f"worker-{number}.log").read_text()
                    self._workers[number] = self._start_worker(number)
        return process.wait()

    def _start_worker(self, number: int) -> subprocess.Popen[bytes]:
        """Wait until the worker has opened the journal. One that finds a standby at its start exits."""
        command = [sys.executable, "-m", "journal", "worker", "tests.faults.restores.worker:app"]
        environment = os.environ | {"DRILL_JOURNAL": self.location, "DRILL_DIRECTORY": str(self.directory)}
        environment.pop("PYTHONUNBUFFERED", None)
        path = self.directory / f"worker-{number}.log"
        with path.open("ab") as log:
            start = log.tell()
            worker = self._stack.enter_context(subprocess.Popen(command, env=environment, stdout=log, stderr=log))
        self._stack.callback(worker.kill)
        wait_until(lambda: worker.poll() is not None or b"running the jobs" in path.read_bytes()[start:])
        return worker
