"""The drill on a PostgreSQL server whose standby lags, with two workers that outlive each failover."""

import itertools
import shutil
from contextlib import ExitStack, suppress
from pathlib import Path

import journal
from tests.faults.operations.restores.drill import Drill
from tests.faults.operations.restores.service import POLL_SECONDS, work
from tests.support.postgres import Cluster, sql
from tests.support.processes import KILLED, ChildError, Process, Processes


class FailoverDrill(Drill):
    """The workers run the consumer, and take turns to fulfil the orders. `stack` stops them and the standbys."""

    has_workers = True

    def __init__(self, processes: Processes, directory: Path, primary: Cluster, stack: ExitStack, seed: int) -> None:
        super().__init__(processes, directory, lambda: primary.url, seed)
        journal.open(primary.url, create=True).close()
        sql(primary.url, "UPDATE header SET silent_after = '1 hour'")  # A slow machine must not make owners silent.
        self._servers = [primary]
        self._stack = stack
        self._turns = itertools.cycle(range(2))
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

    def wait(self, process: Process[int]) -> int:
        """Replace killed workers until the process has ended."""
        while not process.exits_within(POLL_SECONDS):
            for number, worker in enumerate(self._workers):
                if worker.poll() is not None:
                    self._replace_worker(number)
        return process.wait()

    def run_workers(self) -> int:
        while True:
            number = next(self._turns)
            try:
                self._workers[number].send("fulfil")
                stopped = self._workers[number].receive()
            except (ChildError, ConnectionError):
                self._replace_worker(number)
            else:
                assert isinstance(stopped, int)
                return stopped

    def _replace_worker(self, number: int) -> None:
        worker = self._workers[number]
        assert worker.wait() == KILLED, worker.value()
        self._workers[number] = self._start_worker(number)

    def _start_worker(self, number: int) -> Process[None]:
        """Start a worker, and wait until its consumer has started, which it could not do during a failover."""
        worker = self._processes.start(work, self.location, self.directory, number)
        self._stack.callback(worker.kill)
        with suppress(ChildError):  # Its consumer may reach a kill at once.
            worker.receive()
        return worker
