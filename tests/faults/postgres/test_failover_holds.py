"""A real standby takes over from a busy primary. The service keeps running, and an operator follows the checklist."""

import contextlib
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Reducer, Refused, Retry, Transaction, current_attempt
from journal.errors import JournalBusyError
from tests.support.cli import json_logger, run, run_json
from tests.support.postgres import sql
from tests.support.postgres_modules import import_postgres
from tests.support.replication import ReplicatedServer
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, wait_until

pytestmark = pytest.mark.postgres

CLIENTS: Final = 4
WORKERS: Final = 8
GROUP_SIZE: Final = 24
"""The primary takes about two seconds for all the groups whose orders the standby lacks."""
LATENCY_SECONDS: Final = 0.05
REASON: Final = ("--reason", "failover")


def add_basket(baskets: list[str], basket: str) -> list[str]:
    if basket in baskets:
        raise Refused("you have already ordered this basket")
    return [*baskets, basket]


class Shop:
    """A service with a stream for each customer. Its provider accepts every charge, even under a key that it knows.

    Attributes:
        charges: The provider's own record, with the customer, the basket and the key of each charge.
    """

    def __init__(self, url: str, directory: Path, stack: contextlib.ExitStack) -> None:
        self.url = url
        self.charges: list[tuple[str, str, str]] = []
        self.logs: list[Path] = []
        self._directory = directory
        self._stack = stack
        self.clients = [self.open() for _ in range(CLIENTS)]

    def open(self) -> Journal:
        """Open a handle that has its own connections and its own log file."""
        log = self._directory / f"{len(self.logs)}.log"
        log.touch()
        self.logs.append(log)
        state = Reducer(list, add_basket, list[str])
        j = journal.open(
            self.url, create=True, state=state, logger=json_logger(log), grace=0, wait_timeout=TIMEOUT_SECONDS
        )
        return self._stack.enter_context(j)

    def start_billing(self) -> None:
        retry = Retry(stuck_after=10_000, initial=0.2, maximum=0.2)
        j = self.open()
        consumer = j.consumer("billing", intents=self._intents, start="beginning", concurrency=WORKERS, retry=retry)
        self._stack.enter_context(consumer)

    def order(self, customers: list[str], basket: str = "books", op_id: str = "first") -> Counter[str]:
        """Send an order for each customer through the clients, and count the answers."""

        def send(j: Journal, customer: str) -> str:
            try:
                j.append(customer, basket, op_id=op_id)
            except JournalBusyError as error:
                if error.stream != customer:
                    raise
                return "held"
            except Refused:
                return "refused"
            return "accepted"

        def send_share(number: int) -> list[str]:
            return [send(self.clients[number], customer) for customer in customers[number::CLIENTS]]

        calls = [BackgroundCall(partial(send_share, number)) for number in range(CLIENTS)]
        return Counter(answer for call in calls for answer in call.result())

    def count_charges(self) -> Counter[tuple[str, str]]:
        return Counter((customer, basket) for customer, basket, _ in self.charges.copy())

    def wait_for_charges(self, customers: list[str], basket: str = "books") -> None:
        expected = {(customer, basket) for customer in customers}
        wait_until(lambda: expected <= self.count_charges().keys(), is_expensive=True)

    def wait_until_settled(self) -> None:
        j = self.clients[0]
        *_, last = j.read()
        j.wait_for_cursor("billing", last.position, timeout=TIMEOUT_SECONDS)

    def _intents(self, event: Committed[str]) -> list[Intent]:
        return [Intent(event.effect_key("charge"), partial(self._charge, event), reconcile=self._look_up)]

    def _charge(self, event: Committed[str]) -> str:
        self.charges.append((event.stream, event.data, current_attempt().idempotency_key))
        time.sleep(LATENCY_SECONDS)
        return "paid"

    def _look_up(self) -> str:
        wanted = current_attempt().idempotency_key
        if all(key != wanted for _, _, key in self.charges.copy()):
            raise NotPerformed("unknown key")
        return "paid"


class Operator:
    """Runs the `journal` commands."""

    def __init__(self, shop: Shop) -> None:
        self._shop = shop

    def command(self, name: str, *arguments: object) -> str:
        """Run a command that must succeed, and return its output."""
        result = run(*name.split(), self._shop.url, *arguments, *REASON)
        assert result.exit_code == 0, result.output
        return result.output

    def confirm(self) -> None:
        """Confirm with all logs. They lack the commits whose replies the crash has lost, which the error counts."""
        confirm = partial(run, "store", "confirm-restored", self._shop.url, "--logs", *self._shop.logs, *REASON)
        result = confirm()
        while advice := re.search(r"max_missing=(\d+)", result.output):
            result = confirm("--max-missing", advice[1])
        assert result.exit_code == 0, result.output

    def status(self) -> dict[str, Any]:
        (status,) = run_json("status", self._shop.url, "--full")
        return dict(status)

    def lost(self, kind: str) -> set[str]:
        """Return the streams for which `status` lists one kind of loss."""
        return {loss["name"] for loss in self.status()["lost"] if loss["kind"] == kind}

    def is_all_well(self) -> bool:
        return run("status", self._shop.url).exit_code == 0


@pytest.fixture
def server() -> Iterator[ReplicatedServer]:
    with contextlib.closing(ReplicatedServer(is_lossless=False)) as server:
        server.start()
        yield server


@pytest.fixture
def open_shop(server: ReplicatedServer, tmp_path: Path) -> Iterator[Callable[[], Shop]]:
    _, url = server.connect()
    journal.open(url, create=True).close()
    sql(url, "UPDATE header SET silent_after = '1 hour'")  # A slow machine must not make the owners silent.
    with contextlib.ExitStack() as stack:
        yield partial(Shop, url, tmp_path, stack)


def group(name: str) -> list[str]:
    return [f"{name}-{number}" for number in range(GROUP_SIZE)]


def fail_over(server: ReplicatedServer) -> None:
    server.promote_standby()
    server.detach_standby()  # The new primary has no standby to wait for.


def test_failover_under_load_holds_only_the_customers_who_lost_an_order_and_charges_nobody_twice(
    server: ReplicatedServer, open_shop: Callable[[], Shop]
) -> None:
    shop = open_shop()
    operator = Operator(shop)
    shop.start_billing()
    regulars, newcomers = group("regular"), group("newcomer")
    # These lose an order. They then resend it or order again under a new ID, before or after the confirmation.
    resend_early, resend_late = group("resend-early"), group("resend-late")
    reorder_early, reorder_late = group("reorder-early"), group("reorder-late")
    silent = group("silent")
    unlucky = resend_early + resend_late + reorder_early + reorder_late + silent
    racing = group("racing")  # These are ordering at the crash, which may lose any of their orders and replies.

    shop.order(regulars)
    server.detach_standby()  # The workers are still busy.
    detached_at = time.monotonic()
    shop.order(unlucky)
    shop.wait_until_settled()
    last_orders = BackgroundCall(partial(shop.order, racing))
    shop.wait_for_charges(racing[:1])
    lag_seconds = time.monotonic() - detached_at
    fail_over(server)

    assert last_orders.result() == {"accepted": GROUP_SIZE}
    assert shop.order(resend_early) == {"accepted": GROUP_SIZE}
    assert shop.order(reorder_early, op_id="second") == {"accepted": GROUP_SIZE}
    assert shop.order(newcomers) == {"accepted": GROUP_SIZE}
    assert not operator.is_all_well()
    operator.confirm()

    # Those who have lost nothing are served while the others are held.
    held = operator.lost("event")
    assert held - set(racing) == set(unlucky) - set(resend_early)
    assert operator.status()["held_streams"] == len(held)
    assert shop.order(reorder_late, op_id="second") == {"held": GROUP_SIZE}
    unaffected = regulars + newcomers + resend_early
    assert shop.order(unaffected, "lamp", op_id="next") == {"accepted": len(unaffected)}
    shop.wait_for_charges(unaffected, "lamp")
    assert shop.order(resend_late) == {"accepted": GROUP_SIZE}
    assert shop.order(resend_late, "lamp", op_id="next") == {"held": GROUP_SIZE}
    assert not operator.is_all_well()

    # The operator resubmits the requests of which there is a copy. The shop's own rule then refuses the second orders.
    shop.order(reorder_late + sorted(held.intersection(racing)))
    operator.command("store release")
    assert operator.status()["held_streams"] == len(silent + reorder_early)
    assert shop.order(reorder_late, op_id="second") == {"refused": GROUP_SIZE}
    assert shop.order(resend_late, "lamp", op_id="next") == {"accepted": GROUP_SIZE}

    # Giving up frees only those who haven't ordered again.
    operator.command("store release", "--give-up")
    assert operator.lost("other event") == set(reorder_early)
    assert operator.status()["held_streams"] == len(reorder_early)
    assert shop.order(silent, "lamp", op_id="next") == {"accepted": GROUP_SIZE}
    shop.wait_for_charges(silent, "lamp")
    assert not operator.is_all_well()

    # The provider shows that the remaining customers have paid, so the operator dismisses their second orders.
    for loss in operator.status()["lost"]:
        if loss["kind"] == "other event":
            operator.command("park", "billing", loss["position"], "--force")
            operator.command("dismiss", "billing", loss["position"])
    assert "the restore has ended" in operator.command("store release", *reorder_early)
    shop.wait_until_settled()
    assert operator.status()["missing_effects"] == len(silent + reorder_early)
    assert not operator.is_all_well()
    operator.command("effects acknowledge", "--lost")
    wait_until(operator.is_all_well, is_expensive=True)

    books = [(customer, "books") for customer in regulars + newcomers + unlucky + racing]
    lamps = [(customer, "lamp") for customer in unaffected + resend_late + silent]
    assert shop.count_charges() == Counter(books + lamps)
    assert list(shop.clients[0].store.verify()) == []
    print(f"the standby lacked {lag_seconds:.1f} seconds; {len(held)} streams were held; {len(shop.charges)} charges")


def test_failover_that_loses_nothing_takes_one_command(server: ReplicatedServer, open_shop: Callable[[], Shop]) -> None:
    shop = open_shop()
    operator = Operator(shop)
    shop.start_billing()
    before, during, after = group("before"), group("during"), group("after")
    shop.order(before)
    shop.wait_until_settled()
    fail_over(server)
    shop.order(during)
    assert not operator.is_all_well()

    output = operator.command("store confirm-restored", "--logs", *shop.logs)

    assert "the restore has ended" in output
    assert shop.order(after) == {"accepted": GROUP_SIZE}
    assert shop.order(before, "lamp", op_id="next") == {"accepted": GROUP_SIZE}
    shop.wait_until_settled()
    wait_until(operator.is_all_well, is_expensive=True)
    books = [(customer, "books") for customer in before + during + after]
    assert shop.count_charges() == Counter(books + [(customer, "lamp") for customer in before])


def order_lamp(tx: Transaction, customer: str) -> None:
    tx.append(customer, "lamp")


def give_to_bob(tx: Transaction, customer: str) -> None:
    tx.append("bob", f"a gift for {len(tx.load(customer))} orders")


def look_at(tx: Transaction, customer: str) -> None:
    tx.load(customer)


def demand_books(tx: Transaction, customer: str) -> None:
    if "books" not in tx.load(customer):
        raise Refused("order the books first")


NEW_REQUESTS: Final[dict[str, Callable[[Journal], object]]] = {
    "append": lambda j: j.append("ann", "lamp", op_id="new"),
    "batch": lambda j: j.append_all("ann", [("new", "lamp"), ("newer", "desk")]),
    "command": lambda j: j.execute(order_lamp, "ann", key="new"),
    "command for another stream": lambda j: j.execute(give_to_bob, "ann", key="new"),
    "command without events": lambda j: j.execute(look_at, "ann", key="new"),
    "refused command": lambda j: j.execute(demand_books, "ann", key="new"),
    "timer": lambda j: j.schedule("ann", "lamp", after=timedelta(days=1), op_id="new"),
}


def test_handle_that_has_not_noticed_the_failover_cannot_use_a_held_stream(
    server: ReplicatedServer, open_shop: Callable[[], Shop], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each request is the first thing that its handle sends to the new primary. The handle has cached the state."""
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 3_600)
    shop = open_shop()
    handles = {name: shop.open() for name in NEW_REQUESTS}
    shop.order(["ann"], "pen", op_id="kept")
    for name, j in handles.items():
        j.execute(look_at, "ann", key=name)
    server.detach_standby()
    shop.order(["ann"])
    fail_over(server)
    Operator(shop).confirm()
    head = shop.clients[0].head()

    refused = []
    for name, j in handles.items():
        assert not j._ctx.store.is_restored
        try:
            NEW_REQUESTS[name](j)
        except JournalBusyError as error:
            refused.append((name, error.stream))

    assert refused == [(name, "ann") for name in NEW_REQUESTS]
    assert shop.clients[0].head() == head
