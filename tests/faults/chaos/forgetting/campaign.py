"""Kills random processes of the service, and then finishes and checks their work."""

import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from journal import Journal
from tests.faults.chaos.forgetting import checks, service
from tests.faults.chaos.forgetting.evidence import Evidence
from tests.faults.chaos.forgetting.service import (
    ACTIONS,
    LONG_STREAMS,
    ORDER_PREFIX,
    ORDERS,
    PERIOD,
    Service,
    open_journal,
)
from tests.support.processes import KILLED, ForkServer, Process, Processes
from tests.support.threads import wait_until

ROLES = (*2 * ("append", "read_slowly", "forget"), "consume", "recover", "recover_slowly", "rewind", "compact")
# A campaign in which one of these never happens proves little.
REQUIRED_COUNTS = (
    "forgotten events",
    "overtaken reads",
    "overtaken recoveries",
    "complete reads",
    "rewinds",
    "refusals",
    "compactions",
)
CRASH_POINTS = ("forget", "request")
ROUND_KILLS = 10
KILL_INTERVAL_SECONDS = 0.25
TIMEOUT_SECONDS = 120


class Supervisor:
    """Keeps one process running for each entry of `ROLES`."""

    def __init__(
        self, processes: Processes, start: Callable[[str], Process[None]], evidence: Evidence, rng: random.Random
    ) -> None:
        self._processes = processes
        self._start = start
        self._evidence = evidence
        self._rng = rng
        self._roles = {start(role): role for role in ROLES}

    def kill_until(self, kills: int) -> None:
        """Kill in rounds that each forget events, so that the kills cannot starve the service on a slow machine."""
        while (earlier := self._evidence.counters.read())["kills"] < kills:
            self._kill_round(min(kills, earlier["kills"] + ROUND_KILLS))
            self.wait_for_counts(["forgotten events"], earlier)

    def _kill_round(self, kills: int) -> None:
        """Aim half of the kills at crash points, because a random process is usually asleep."""
        while self._evidence.counters.read()["kills"] < kills:
            if self._rng.choice([True, False]):
                self._evidence.kill_marker(self._rng.choice(CRASH_POINTS)).touch()
            else:
                self._rng.choice(list(self._roles)).send_signal(signal.SIGKILL)
            time.sleep(self._rng.uniform(0, 2 * KILL_INTERVAL_SECONDS))
            self._replace_killed()

    def wait_for_counts(self, names: Iterable[str], earlier: Counter[str]) -> None:
        """Let the processes work until each of the named counts has increased."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while missing := set(names) - set(self._evidence.counters.read() - earlier):
            assert time.monotonic() < deadline, f"stuck without any {sorted(missing)}"
            time.sleep(KILL_INTERVAL_SECONDS)
            self._replace_killed()
            # Without a guard, an overtaken reader does not raise, and is never counted.
            checks.check_nothing_repeated(self._evidence)
            checks.check_no_gaps(self._evidence, checks.known_events(self._evidence))
        self._replace_killed()

    def _replace_killed(self) -> None:
        for process, role in list(self._roles.items()):
            if process.poll() is not None:
                assert process.exit_code == KILLED, process.value()
                self._processes.release(process)
                del self._roles[process]
                self._roles[self._start(role)] = role
                self._evidence.counters.add("kills")


def finish(j: Journal, evidence: Evidence, rng: random.Random) -> None:
    """Run the remaining effects, check everything, and check that no kill has left an order held for ever."""
    for crash_point in CRASH_POINTS:
        evidence.kill_marker(crash_point).unlink(missing_ok=True)  # It would kill this process.
    intents = Service(j, evidence, rng).intents
    for name in ACTIONS:
        settled = j.recover(name, intents=partial(intents, name), max_sleep=TIMEOUT_SECONDS)
        assert settled.stopped is None, settled.stopped
    events = checks.known_events(evidence)
    evidence.counters.add("events", len(events))
    checks.check_nothing_repeated(evidence)
    checks.check_nothing_lost(evidence, events)
    checks.check_no_gaps(evidence, events)
    checks.check_journal(j, events)

    def forget_all_orders() -> bool:
        j.forget_events(ORDERS, older_than=PERIOD, past_refusals=True)
        j.forget_events(ORDER_PREFIX, older_than=PERIOD, with_streams=True, past_refusals=True)
        orders = list(j.read(ORDERS, after=j.floor(ORDERS)))
        return not orders and set(j.streams()) <= set(LONG_STREAMS)

    wait_until(forget_all_orders)
    checks.check_journal(j, events)


def run(
    directory: Path,
    location: str,
    *,
    kills: int,
    fail_over: Callable[[], None] | None = None,
    seed: int = 1,
    bug: str | None = None,
) -> dict[str, int]:
    """Run a campaign, check it, and return its counts. The failover comes after half of the kills."""
    rng = random.Random(seed)
    evidence = Evidence(directory)
    with open_journal(location) as j:
        for name in ACTIONS:
            j.save_cursor(name, 0)

    with ForkServer() as processes:

        def start(role: str) -> Process[None]:
            return processes.start(service.main, str(directory), location, role, rng.getrandbits(32), bug)

        supervisor = Supervisor(processes, start, evidence, rng)
        before_failover: Counter[str] = Counter()
        if fail_over:
            supervisor.kill_until(kills // 2)
            evidence.failover_marker.touch()
            fail_over()
            before_failover = evidence.counters.read()
        supervisor.kill_until(kills)
        supervisor.wait_for_counts(REQUIRED_COUNTS, before_failover)

    with open_journal(location) as j:
        finish(j, evidence, rng)
    return dict(sorted(evidence.counters.read().items()))
