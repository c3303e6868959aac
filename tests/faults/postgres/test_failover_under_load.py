"""An asynchronous failover while two workers are busy. They keep running, and clients repeat their requests."""

import contextlib
import logging
import re
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from journal import Accepted, App, NotPerformed
from journal.admin import Admin
from journal.values import JobInfo
from tests.faults.postgres.audit import Restore
from tests.faults.postgres.shop import Order, Provider, Shop, new_orders, work
from tests.support.network import Proxy
from tests.support.postgres import Cluster
from tests.support.processes import Processes
from tests.support.restores import confirm_despite_gaps
from tests.support.service import BY
from tests.support.threads import wait_until

OPPOSITES = {"ship": "refund", "refund": "ship"}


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
    logs = [tmp_path / f"worker-{number}.log" for number in range(2)]
    workers = [processes.start(work, proxy.url, tmp_path, log) for log in logs]
    assert [worker.receive() for worker in workers] == ["running", "running"]
    refused = new_orders("refused", 6, routes=("saga",))
    early, late, new = new_orders("early", 18), new_orders("late", 36), new_orders("new", 9)
    orders = refused + early + late
    provider.set_stock(refused, "closed")
    provider.set_stock(early[::2] + late[::2], "sold out")
    shop = Shop(proxy.url, provider)

    with contextlib.closing(shop.app) as app:
        # The standby gets refused shipments and some unfinished jobs, and nothing after that.
        shop.request(refused)
        wait_until(lambda: {("ship", order.id) for order in refused} <= set(provider.attempts()), is_expensive=True)
        shop.request(early)
        fail_over = copy_server("replica")
        provider.set_stock(refused, "sold out")
        wait_until(lambda: have_ended(provider, refused), is_expensive=True)
        shop.request(late[:18])
        wait_until(lambda: have_ended(provider, late[:9]), is_expensive=True)
        shop.request(late[18:])

        cluster.stop()
        crashed_at = time.time_ns()
        provider.set_stock(refused + early[::2] + late[::2], "available")  # Each order is now decided differently.
        provider.set_stock(early[1::2] + late[1::2], "sold out")
        fail_over()
        orders += new
        shop.request(orders)
        wait_until(lambda: has_jobs(app, orders) and all(map(is_at_rest, app.jobs())), is_expensive=True)
        assert (provider.attempts(after=crashed_at), provider.lookups()) == ([], [])

        client_log = tmp_path / "client.log"
        client_log.write_text(caplog.text)
        missing = confirm_despite_gaps(app.journal, [*logs, client_log])
        assert missing < 1_000  # Only commits whose replies were lost count, and not the jump of the positions.
        decisions: Counter[str] = Counter()
        wait_until(lambda: operate(app, provider, decisions) and have_ended(provider, orders), is_expensive=True)
        assert list(app.journal.verify()) == []

    for worker in workers:
        worker.send("stop")
        worker.value()
    deliveries = provider.deliveries()
    print(f"{deliveries.total()} effects; {missing} records without a line; decisions: {dict(decisions)}")
    for order in orders:
        charges = 0 if order.route == "reaction" else 1
        endings = deliveries["ship", order.id] + deliveries["refund", order.id]
        assert (deliveries["charge", order.id], endings) == (charges, 1), order
    assert decisions["declined"] > 0  # Otherwise no job has tried to take another path.


def have_ended(provider: Provider, orders: list[Order]) -> bool:
    deliveries = provider.deliveries()
    return all(deliveries["ship", order.id] or deliveries["refund", order.id] for order in orders)


def has_jobs(app: App, orders: list[Order]) -> bool:
    """Return whether each order has its first job. A worker creates those of reactions."""
    return sum(job.handler != "give_up" for job in app.jobs()) == len(orders)


def is_at_rest(job: JobInfo) -> bool:
    return job.status in ("completed", "parked") or job.reason == "restored"


def call_of(job: JobInfo) -> tuple[str, str]:
    """Return the action and the order's ID of the effect at which a job is parked."""
    (action,) = re.findall(r"'(charge|ship|refund)_", str(job.key))
    order = re.findall(r"(?:refused|early|late|new)-\d+", job.id)[0]  # A reaction's ID starts with its event's stream.
    return action, order


def operate(app: App, provider: Provider, decisions: Counter[str]) -> bool:
    """Answer each parked job from the provider's records. Return whether all jobs had already finished."""
    admin = Admin(app.journal)
    jobs = list(app.jobs())
    for job in jobs:
        if job.status != "parked":
            continue
        action, order = call_of(job)
        deliveries = provider.deliveries()
        if job.reason == "uncertain":
            outcome = Accepted(action) if deliveries[action, order] else NotPerformed("checked")
            assert job.key is not None
            record = app.journal.record(job.key)
            assert record is not None
            admin.resolve(record.key, outcome, expected_position=record.position, **BY)
            decisions["resolved"] += 1
        elif deliveries[OPPOSITES[action], order]:
            admin.cancel(job.handler, job.id, force=True, **BY)
            decisions["declined"] += 1
        else:
            admin.retry(job.handler, job.id, accept_changes="as-new", **BY)
            decisions["run"] += 1
    return all(job.status in ("completed", "cancelled") for job in jobs)
