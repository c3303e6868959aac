"""The course of a drill: orders, kills, backups, restores, retries and decisions."""

import contextlib
import itertools
import random
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import journal
from tests.faults.operations.restores import checklist
from tests.faults.operations.restores.provider import COMMAND_ROUTES, KILLS, KINDS, ROUTES, Order, Provider
from tests.faults.operations.restores.service import serve
from tests.faults.operations.restores.verdict import Result
from tests.support.lines import read_lines
from tests.support.processes import KILLED, Process, Processes
from tests.support.restores import confirm_despite_gaps

PAIRS = [(kind, route) for kind, route in itertools.product(KINDS, ROUTES) if kind != "once" or route in COMMAND_ROUTES]
"""Every kind of effect on every route. Outside `COMMAND_ROUTES`, all keys are business keys."""
PAIRS_WITHOUT_LOGS = [(kind, route) for kind, route in PAIRS if route != "saga"]
"""Only the logs keep a refunded order from being shipped."""
CUSTOMERS = 3  # With so few, a lookup by customer nearly always finds another order.
ROUNDS_MAX = 12  # Each of a saga's three effects may need a decision after a restore, and another after each kill.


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
        self._pairs = PAIRS
        self._backups = 0
        self._sent_early: set[str] = set()
        self._held_streams = 0

    def run(self, *, has_logs: bool, reuses_backup: bool = False, look_up_for: int | None = None) -> Result:
        self._pairs = PAIRS if has_logs else PAIRS_WITHOUT_LOGS
        self._serve(self._new_orders(6))
        self._serve(self._new_orders(12), restarts=False)
        self.back_up()
        self._serve(self._new_orders(len(self._pairs)))
        for is_first in (True, False):
            self._serve(self._new_orders(6), restarts=False)
            self._disturb(self._orders, fault_share=0.03, stock_share=0.7)
            self.restore()
            delivered = self._provider.counts()
            self._serve(self._retries(0.2) + self._new_orders(4))
            self._sent_early.update(self._provider.counts() - delivered)
            with journal.open(self.location, create=True) as j:
                logs = sorted(self.directory.glob("*.log")) if has_logs else []
                confirm_despite_gaps(j, logs, look_up_for=look_up_for)  # Kills leave gaps.
            losses = checklist.read_losses(self.location)
            with self._checking_holds(losses, delivered):
                self._serve(self._retries(0.3), restarts=False)
                if is_first and not reuses_backup:  # The second restore then brings back the holds of the first.
                    self.back_up()
                if losses:
                    self._resubmit(losses)
            checklist.release_all(self.location)
            self._serve(self._retries(0.3) + self._new_orders(12), has_operator=self._random.random() < 0.5)
        self._serve(self._orders)
        direct_calls = [order for order in self._orders if order.route == "direct"]  # Only a client continues these.
        is_settled = any(self._serve(direct_calls, has_operator=True) == 0 for _ in range(ROUNDS_MAX))
        with journal.open(self.location) as j:
            assert is_settled, [record for record in j.effects() if record.phase != "accepted"]
            assert list(j.store.verify()) == []
        assert checklist.read_losses(self.location) == []
        return self._result()

    def back_up(self) -> None:
        self._backups += 1
        with journal.open(self.location, create=True) as j:
            j.store.backup(self.directory / f"backup-{self._backups}")

    def restore(self) -> None:
        self.location = self._new_location()
        journal.restore(self.directory / f"backup-{self._backups}", self.location)

    def run_workers(self) -> int:
        """Let the workers, if there are any, fulfil the orders. Return the number of orders that have stopped."""
        return 0

    def wait(self, process: Process[int]) -> int:
        return process.wait()

    @contextlib.contextmanager
    def _checking_holds(self, losses: list[checklist.Loss], delivered: Counter[str]) -> Iterator[None]:
        """Check that the held streams accept only their lost events, and note what they send beyond `delivered`."""
        held = {loss["name"] for loss in losses if loss["subject"] == "stream"}
        self._held_streams += len(held)
        allowed = self._read_ids(held) | {(loss["name"], loss["op_id"]) for loss in losses}
        yield
        intruders = self._read_ids(held) - allowed
        assert not intruders, f"held streams have accepted {intruders}"
        effects = {effect.name for order in self._orders if order.stream in held for effect in order.effects()}
        self._sent_early.update(effects.intersection(self._provider.counts() - delivered))

    def _read_ids(self, streams: set[str]) -> set[tuple[str, str]]:
        with journal.open(self.location, create=True) as j:
            return {(event.stream, event.op_id) for event in j.read() if event.stream in streams}

    def _resubmit(self, losses: list[checklist.Loss]) -> None:
        """Resubmit the lost requests, oldest first. New orders arrive too, for the shared streams and a new one."""
        by_id = {order.id: order for order in self._orders} | {order.name: order for order in self._orders}
        events = [loss for loss in losses if loss["kind"] == "event"]
        lost = dict.fromkeys(by_id.get(loss["name"]) or by_id[loss["op_id"]] for loss in events)
        *newcomers, bystander = [self._add_order("key", route) for route in ("recover", "consume", "command")]

        self._serve([*newcomers, bystander, *lost], has_operator=True)

        assert bystander.name in self._provider.counts(), "a stream that lost nothing has not carried on"

    def _add_order(self, kind: str, route: str) -> Order:
        order = Order(f"order-{len(self._orders)}", kind, route, self._random.randrange(CUSTOMERS))
        self._orders.append(order)
        return order

    def _new_orders(self, count: int) -> list[Order]:
        for kind, route in self._random.sample(self._pairs, count):
            self._add_order(kind, route)
        self._disturb(self._orders[-count:], fault_share=0.18, stock_share=0.3)
        return self._orders[-count:]

    def _disturb(self, orders: list[Order], *, fault_share: float, stock_share: float) -> None:
        """Plant faults in some effects, and change whether some orders are in stock. Each begins as sold out."""
        for order in orders:
            if self._random.random() < stock_share:
                self._provider.toggle_stock(order)
            for effect in order.effects():
                if self._random.random() < fault_share:
                    self._provider.plant(effect, self._random.choice([*KILLS, "do-nothing"]))

    def _retries(self, share: float) -> list[Order]:
        return self._random.sample(self._orders, int(share * len(self._orders)))

    def _serve(self, orders: list[Order], *, restarts: bool = True, has_operator: bool = False) -> int | None:
        """Run `serve` in a new process. Without `restarts`, a kill leaves its work unfinished."""
        while True:
            process = self._processes.start(
                serve, self.location, self.directory, orders, has_operator=has_operator, has_workers=self.has_workers
            )
            if self.wait(process) != KILLED:
                return process.value() + self.run_workers()
            # With no grace period, a worker's request must not be under way during a failover.
            if not restarts and not self.has_workers:
                return None

    def _result(self) -> Result:
        return Result(
            effects=[effect for order in self._orders for effect in order.effects()],
            deliveries=self._provider.counts(),
            decisions=read_lines(self.directory / "decisions"),
            faults=self._provider.faults(),
            sent_early=self._sent_early,
            held_streams=self._held_streams,
        )
