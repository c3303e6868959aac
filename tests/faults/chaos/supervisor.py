"""The supervisor, which starts the workers of a campaign, injects faults, and restarts the workers that have died."""

import contextlib
import random
import signal
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, Self

import msgspec

from tests.faults.chaos.faults import Faults, Server, Worker
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.site import Site, run_seeded
from tests.support.network import Proxy
from tests.support.processes import Process, Processes
from tests.support.threads import BackgroundCall

POLL_SECONDS: Final = 0.01
TIMEOUT_SECONDS: Final = 120
"""The longest wait for a condition. It only detects hangs."""
SUSPENSION_SECONDS_MAX: Final = 3
"""The longest suspension in `kill_at_random`."""

Summary = Mapping[str, object]
"""What a campaign reports if its checks hold."""


class Deck(NamedTuple):
    """Faults that are shuffled and injected one after another, with a random pause before each."""

    faults: Sequence[Callable[[], None]]
    pause_seconds_max: float


class Supervisor:
    """A context manager that owns the workers, the provider and, on PostgreSQL, the servers of one campaign.

    The seed determines the random choices, but not how the processes interleave. At the end, the records of the
    provider, the faults and the servers are saved in `directory`.
    """

    def __init__(
        self, processes: Processes, directory: Path, store: str = "lmdb", *, seed: int = 1, is_lossless: bool = True
    ) -> None:
        self._seeds = random.Random(seed)
        self.rng = self.new_rng()
        self.processes = processes
        self.directory = directory
        self.is_lossless = is_lossless
        self.faults = Faults()
        self.workers: list[Worker] = []
        self.server: Server | None = None
        with contextlib.ExitStack() as stack:
            self.provider = stack.enter_context(contextlib.closing(Provider(directory)))
            stack.callback(self._save_records)
            if store == "postgres":
                self.server = Server(self.faults, self.new_rng(), is_lossless=is_lossless)
                stack.callback(self.server.close)
                self.server.start()
            _, self.location = self.connect()
            self.site = Site(self.location, directory)
            stack.callback(self.close_workers)
            self._stack = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def new_rng(self) -> random.Random:
        return random.Random(self._seeds.getrandbits(64))

    def connect(self) -> tuple[Proxy | None, str]:
        """Return a new proxy if the journal is on PostgreSQL, and the journal's location through that proxy."""
        if self.server is None:
            return None, str(self.directory / "journal")
        return self.server.connect()

    def _save_records(self) -> None:
        encoder = msgspec.json.Encoder()
        (self.directory / "provider.jsonl").write_bytes(encoder.encode_lines(self.provider.entries))
        (self.directory / "faults.jsonl").write_bytes(encoder.encode_lines(self.faults))
        if self.server is not None:
            (self.directory / "server.log").write_bytes(self.server.log)

    # Starting and stopping

    def start(self, program: Callable[[], object], *, ready_share: float = 0) -> Worker:
        """Start a worker that runs a picklable program.

        `ready_share` is the probability that a start or restart waits for the program's first message. Otherwise, the
        next fault can hit the worker while it is still opening the journal.
        """

        def launch() -> Process[None]:
            process = self.processes.start(run_seeded, self.rng.getrandbits(64), program)
            if self.rng.random() < ready_share:
                process.receive()
            return process

        return self.start_with(launch)

    def start_with(self, launch: Callable[[], Process[None]], proxy: Proxy | None = None) -> Worker:
        """Start a worker whose processes come from `launch`, for example because each has other arguments."""
        worker = Worker(self.processes, launch, self.site, proxy, self.faults, self.new_rng())
        self.workers.append(worker)
        return worker

    def running(self) -> list[Worker]:
        """Return the workers that are alive. Raise if one has exited without cause."""
        return [worker for worker in self.workers if worker.is_running()]

    def restart_dead(self) -> None:
        for worker in self.workers:
            if not worker.is_running():
                worker.start()

    def finish(self) -> None:
        """Announce the end of the campaign, and wait until all workers have exited by themselves."""
        self.site.announce("campaign ended")
        self.wait_until(lambda: not self.running())

    def close_workers(self) -> None:
        """Kill the remaining workers without any check, so that no error hides an earlier one."""
        for worker in self.workers:
            worker.process.kill()

    # Waiting

    def wait_until(self, condition: Callable[[], object], *, poll_seconds: float = POLL_SECONDS) -> None:
        """Wait for a condition, and leave dead workers dead."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            running = self.running()
            assert time.monotonic() < deadline, (
                f"stuck with {len(running)} workers after {self.faults[-3:]}. Counts: {self.counts()}"
            )
            time.sleep(poll_seconds)

    def run_until(self, condition: Callable[[], object], *, poll_seconds: float = POLL_SECONDS) -> None:
        """Wait for a condition, and meanwhile restart each worker that dies at a crash point."""

        def restart_and_check() -> object:
            self.restart_dead()
            return condition()

        self.wait_until(restart_and_check, poll_seconds=poll_seconds)

    def counts(self) -> dict[str, int]:
        """Return how often each fault has occurred, and the workers' own counters."""
        return dict(sorted((self.faults.kinds() + self.site.counters.read()).items()))

    # Faults

    @property
    def kills(self) -> int:
        return self.faults.kinds()["SIGKILL"]

    def kill_all(self) -> None:
        """Kill all workers at once, so that none can clean up after another."""
        for worker in self.running():
            self.site.crash_points.send(worker.process.pid, signal.SIGKILL)
        self.wait_until(lambda: not self.running())

    def kill_at_random(
        self,
        *,
        kills: int = 0,
        seconds: float = 0,
        pause_seconds_max: float,
        suspend_share: float = 0,
        crash_points: Sequence[str] = (),
    ) -> None:
        """Kill and restart random workers, at least `kills` times and for at least `seconds`.

        A share of the victims is suspended instead, and can be killed in that state. If there are `crash_points`, half
        of the kills aim at them.
        """
        total_kills = self.kills + kills
        end = time.monotonic() + seconds
        resume_at: dict[Worker, float] = {}
        while self.kills < total_kills or time.monotonic() < end:
            time.sleep(self.rng.uniform(0, pause_seconds_max))
            self.restart_dead()
            for worker, due in resume_at.items():
                if due <= time.monotonic():
                    worker.resume()
            victim = self.rng.choice(self.workers)
            is_aimed = bool(crash_points) and self.rng.choice([True, False])
            if is_aimed:
                self.site.crash_points.arm(self.rng.choice(crash_points))
            elif self.rng.random() >= suspend_share:
                victim.kill_and_restart()
            elif not victim.is_suspended:
                victim.suspend()
                resume_at[victim] = time.monotonic() + self.rng.uniform(0, SUSPENSION_SECONDS_MAX)
        for worker in self.workers:
            worker.resume()

    def fail_over_once(self) -> None:
        """Replace the primary without losing a commit, and tell the workers to expect an outage."""
        assert self.server is not None
        self.site.announce("failover started")
        self.server.fail_over(is_last=True)
        self.site.announce("failover ended")

    def play(self, decks: Sequence[Deck], seconds: float, *, has_failed: Callable[[], object]) -> None:
        """Play each deck in its own thread, for `seconds` and until each fault has been injected once."""
        end = time.monotonic() + seconds
        is_aborted = threading.Event()
        calls = [BackgroundCall(partial(_play_deck, deck, end, self.new_rng(), is_aborted)) for deck in decks]
        while not all(call.is_done for call in calls):
            if has_failed() or any(call.raised for call in calls):
                is_aborted.set()
            time.sleep(0.1)
        for call in calls:
            call.result()


def _play_deck(deck: Deck, end: float, rng: random.Random, is_aborted: threading.Event) -> None:
    is_first_round = True
    while True:
        for fault in rng.sample(deck.faults, len(deck.faults)):
            if not is_first_round and time.monotonic() >= end:
                return
            if is_aborted.wait(rng.uniform(0, deck.pause_seconds_max)):
                return
            fault()
        is_first_round = False
