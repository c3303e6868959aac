"""The course of a drill, and its verdict.

An operator decides every uncertain effect correctly in the end, so each order must be delivered exactly once.
"""

import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import journal
from tests.faults.crash.support.processes import KILLED, Process, Processes
from tests.faults.restores.provider import JOB_ROUTES, KILLS, KINDS, ROUTES, Order, Provider
from tests.faults.restores.service import serve
from tests.support.lines import read_lines

PAIRS = [(kind, route) for kind, route in itertools.product(KINDS, ROUTES) if kind != "random" or route in JOB_ROUTES]
"""Every kind of effect on every route. Only a job has steps."""
CUSTOMERS = 3  # With so few, a lookup by customer nearly always finds another order.
ROUNDS_MAX = 8  # Each of a chain's two effects may need a decision after a restore, and another after each kill.


@dataclass
class Result:
    effects: list[Order]
    repeated: list[Order]
    lost: list[Order]
    decided: set[str]
    faults: list[list[str]]

    def violations(self, *, has_logs: bool) -> list[tuple[str, Order]]:
        """Return the repeats and losses that the guarantees do not allow."""
        repeated = [each for each in self.repeated if has_logs or each.kind not in {"blind", "random"}]
        lost = [each for each in self.lost if not self._may_lose(each, has_logs=has_logs)]
        return [("repeated", each) for each in repeated] + [("lost", each) for each in lost]

    def _may_lose(self, order: Order, *, has_logs: bool) -> bool:
        # Until the confirmation, direct calls and `recover` accept what a lookup finds.
        is_excused = any([order.name, each] in self.faults for each in ("kill-before", "mistaken-before-confirmation"))
        return order.kind == "customer" and (is_excused or not has_logs)

    def __str__(self) -> str:
        kills = sum(fault in KILLS for _, fault in self.faults)
        return (
            f"{len(self.effects)} effects, {kills} kills, {len(self.repeated)} repeated, {len(self.lost)} lost, "
            f"{len(self.decided)} left to an operator"
        )


class Drill:
    """Loses a service's latest records twice, by restoring a backup to a location from `new_location`."""

    has_workers = False

    def __init__(self, processes: Processes, directory: Path, new_location: Callable[[], str], seed: int) -> None:
        self.directory = directory
        self.location = new_location()
        self._new_location = new_location
        self._processes = processes
        self._random = random.Random(seed)
        self._provider = Provider(directory)
        self._orders: list[Order] = []
        self._effects: list[Order] = []
        self._backups = 0

    def run(self, *, has_logs: bool, reuses_backup: bool = False, look_up_for: int | None = None) -> Result:
        self._serve(self._new_orders(6))
        self._serve(self._new_orders(12), restarts=False)
        self.back_up()
        self._serve(self._new_orders(len(PAIRS)))
        for is_first in (True, False):
            self._serve(self._new_orders(6), restarts=False)
            (self.directory / "unconfirmed").touch()
            self.restore()
            self._serve(self._retries(0.2) + self._new_orders(4))
            (self.directory / "unconfirmed").unlink()
            with journal.open(self.location) as j:
                j.confirm_restored(
                    logs=sorted(self.directory.glob("*.log")) if has_logs else (), look_up_for=look_up_for
                )
            self._serve(self._retries(0.3), restarts=False)
            if is_first and not reuses_backup:
                self.back_up()
            self._serve(self._retries(0.3) + self._new_orders(12), has_operator=self._random.random() < 0.5)
        self._serve(self._orders)
        direct_calls = [order for order in self._orders if order.route == "direct"]  # Only a client continues these.
        is_settled = any(self._serve(direct_calls, has_operator=True) == 0 for _ in range(ROUNDS_MAX))
        with journal.open(self.location) as j:
            assert is_settled, [record for record in j.effects() if record.phase != "accepted"]
            assert list(j.verify()) == []
        return self._result()

    def back_up(self) -> None:
        self._backups += 1
        with journal.open(self.location) as j:
            j.backup(self.directory / f"backup-{self._backups}")

    def restore(self) -> None:
        self.location = self._new_location()
        journal.restore(self.directory / f"backup-{self._backups}", self.location)

    def plant(self, order: Order, fault: str) -> None:
        self._provider.plant(order, fault)

    def wait(self, process: Process[int]) -> int:
        return process.wait()

    def _new_orders(self, count: int) -> list[Order]:
        for kind, route in self._random.sample(PAIRS, count):
            order = Order(f"order-{len(self._orders)}", kind, route, self._random.randrange(CUSTOMERS))
            self._orders.append(order)
            for effect in [order, order.follow_up()] if route == "chain" else [order]:
                self._effects.append(effect)
                if self._random.random() < 0.25:
                    self.plant(effect, self._random.choice([*KILLS, "refuse"]))
        return self._orders[-count:]

    def _retries(self, share: float) -> list[Order]:
        return self._random.sample(self._orders, int(share * len(self._orders)))

    def _serve(self, orders: list[Order], *, restarts: bool = True, has_operator: bool = False) -> int | None:
        """Run `serve` in a new process. Without `restarts`, a kill leaves its work unfinished."""
        while True:
            process = self._processes.start(
                serve, self.location, self.directory, orders, has_operator=has_operator, has_workers=self.has_workers
            )
            if self.wait(process) != KILLED:
                return process.value()
            # With no grace period, a worker's request must not be under way during a failover.
            if not restarts and not self.has_workers:
                return None

    def _result(self) -> Result:
        counts = self._provider.counts()
        return Result(
            effects=self._effects,
            repeated=[each for each in self._effects if counts[each.name] > 1],
            lost=[each for each in self._effects if not counts[each.name]],
            decided=set(read_lines(self.directory / "decisions")),
            faults=self._provider.faults(),
        )
