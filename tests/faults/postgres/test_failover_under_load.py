"""An asynchronous failover while two consumers are busy. They keep running, and clients repeat their requests."""

import logging
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from journal import Accepted, Journal, NotPerformed
from tests.faults.postgres.audit import Restore
from tests.faults.postgres.shop import ROUTES, Order, Provider, new_orders, open_shop, request, work
from tests.support.cli import run_json
from tests.support.network import Proxy
from tests.support.operators import BY
from tests.support.postgres import Cluster
from tests.support.processes import Processes
from tests.support.restores import confirm_despite_gaps
from tests.support.threads import wait_until


def test_failover_starts_no_effect_until_it_is_confirmed_and_then_repeats_and_contradicts_none(
    *,
    cluster: Cluster,
    proxy: Proxy,
    copy_server: Callable[[str], Restore],
    processes: Processes,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    provider = Provider(tmp_path)
    logs = [tmp_path / f"{route}.log" for route in ROUTES]
    workers = [processes.start(work, proxy.url, tmp_path, route, log) for route, log in zip(ROUTES, logs, strict=True)]
    assert [worker.receive() for worker in workers] == ["running", "running"]
    refused = new_orders("refused", 6, routes=("saga",))
    early, late, new = new_orders("early", 18), new_orders("late", 36), new_orders("new", 9)
    orders = refused + early + late
    provider.set_stock(refused, "closed")
    sold_out = early[:6] + early[12:] + late[6:12] + late[18:24] + late[30:]  # Six orders cover each route and kind.
    provider.set_stock(sold_out, "sold out")

    with open_shop(proxy.url) as j:
        # The standby gets refused shipments and some unfinished orders, and nothing after that.
        request(j, provider, refused)
        wait_until(lambda: {("ship", order.id) for order in refused} <= set(provider.attempts()), is_expensive=True)
        request(j, provider, early)
        fail_over = copy_server("replica")
        provider.set_stock(refused, "sold out")
        wait_until(lambda: have_ended(provider, refused), is_expensive=True)
        request(j, provider, late[:18])
        wait_until(lambda: have_ended(provider, late[:12]), is_expensive=True)
        request(j, provider, late[18:])

        cluster.stop()
        crashed_at = time.time_ns()
        provider.set_stock(refused + sold_out, "available")  # Each order is now decided differently.
        provider.set_stock([order for order in early + late if order not in sold_out], "sold out")
        fail_over()
        orders += new
        request(j, provider, orders)
        wait_until(lambda: {each.reason for each in j.admin.consumers()} == {"restored"}, is_expensive=True)
        assert (provider.attempts(after=crashed_at), provider.lookups()) == ([], [])

        client_log = tmp_path / "client.log"
        client_log.write_text(caplog.text)
        missing = confirm_despite_gaps(j, [*logs, client_log])
        assert missing < 1_000  # Only commits whose replies were lost count, and not the jump of the positions.
        # Every request is back, but some commands have taken another path. Their effects must stop even if the
        # operator releases those streams without looking.
        (status,) = run_json("status", proxy.url)
        assert {loss["state"] for loss in status["lost"]} == {"changed"}
        assert j.admin.release([loss["name"] for loss in status["lost"]], **BY).still_held == 0
        decisions: Counter[str] = Counter()

        def has_ended(order: Order) -> bool:
            return have_ended(provider, [order]) or operate(j, provider, decisions)

        for order in orders:  # Each order gets its own timeout, because together they take long on a busy machine.
            wait_until(partial(has_ended, order), is_expensive=True)
        wait_until(lambda: operate(j, provider, decisions) and have_ended(provider, orders), is_expensive=True)
        assert list(j.store.verify()) == []

    for worker in workers:
        worker.send("stop")
        worker.value()
    deliveries = provider.deliveries()
    print(f"{deliveries.total()} effects; {missing} records without a line; decisions: {dict(decisions)}")
    for order in orders:
        charges = 0 if order.route == "command" else 1
        endings = deliveries["ship", order.id] + deliveries["refund", order.id]
        assert (deliveries["charge", order.id], endings) == (charges, 1), order
    assert decisions["declined"] > 0  # Otherwise no command has taken another path.


def have_ended(provider: Provider, orders: list[Order]) -> bool:
    deliveries = provider.deliveries()
    return all(deliveries["ship", order.id] or deliveries["refund", order.id] for order in orders)


def operate(j: Journal, provider: Provider, decisions: Counter[str]) -> bool:
    """Decide what blocks the consumers from the provider's records. Return whether they had already finished."""
    admin = j.admin
    for record in list(j.effects(phase="uncertain")):
        order_id, action = str(record.key[0]), str(record.key[-1])
        outcome = Accepted(action) if provider.deliveries()[action, order_id] else NotPerformed("checked")
        admin.resolve(record.key, outcome, expected_position=record.position, **BY)
        decisions["resolved"] += 1

    consumers = admin.consumers(limit=None)
    changed = [waiting for each in consumers for waiting in each.waiting if waiting.reason == "changed"]
    for waiting in changed:
        (event,) = j.read(waiting.stream)
        admin.park_event("command", event.position, force=True, **BY)
        admin.dismiss_event("command", event.position, **BY)
        if have_ended(provider, [event.data.order]):
            decisions["declined"] += 1
        else:
            j.append(event.stream, event.data, op_id="approved")
            decisions["run"] += 1
    return all(each.position is None for each in consumers)
