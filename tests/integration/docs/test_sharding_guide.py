"""Run the example of the sharding guide with four shards on two servers."""

import contextlib
import runpy
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from journal.testing import FakeProvider
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import WAIT_SECONDS, python
from tests.support.interpreter import Interpreter, InterpreterError
from tests.support.postgres import Cluster, sql, with_schema
from tests.support.threads import wait_until

pytestmark = pytest.mark.postgres

CUSTOMERS = [f"c{index}" for index in range(16)]
SERVICE = """
from concurrent.futures import ThreadPoolExecutor

from layout import Placed
from metrics import ShardCollector
from prometheus_client import CollectorRegistry
from shards import Shards
from worker import payments

shards = Shards(background=payments).__enter__()
registry = CollectorRegistry()
registry.register(ShardCollector(shards))

def place(customers, order):
    def request(customer):
        j = shards.journal_of(customer)
        event = j.append(f"customer-{customer}", Placed(100), op_id=order)
        j.wait_for_cursor("payments", event.position)
        return event.repeated

    with ThreadPoolExecutor(len(customers)) as threads:
        return list(threads.map(request, customers))

def overlap_calls(numbers):
    with ThreadPoolExecutor(4) as threads:
        for number in numbers:
            list(threads.map(lambda j: j.admin.status(), [shards.journals[number]] * 8))

def scrape():
    samples = [sample for family in registry.collect() for sample in family.samples]
    up = {sample.labels["path"][-1]: sample.value for sample in samples if sample.name == "journal_up"}
    return up, next(sample.value for sample in samples if sample.name == "shop_shards_missing")
"""
ALL_UP = {"0": 1, "1": 1, "2": 1, "3": 1}


@pytest.fixture
def servers(
    new_cluster: Callable[..., Cluster], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[tuple[Cluster, Cluster]]:
    first, second = new_cluster(), new_cluster()
    monkeypatch.setenv("DATABASE_URL", first.url)
    monkeypatch.setenv("SECOND_DATABASE_URL", second.url)
    with listings("operate/shard.md", tmp_path):
        runpy.run_path("create.py")
        yield first, second


@contextlib.contextmanager
def service() -> Iterator[Interpreter]:
    """Start a process that takes orders and runs the consumers of all shards."""
    directory = str(Path.cwd())
    with contextlib.closing(Interpreter()) as process:
        process.run(f"import os; os.chdir({directory!r}); sys.path.insert(0, {directory!r})")
        process.run(SERVICE)
        yield process


def customers_of(*numbers: int) -> list[str]:
    return [customer for customer in CUSTOMERS if import_module("layout").shard_of(customer) in numbers]


def charged_once(*orders: str) -> dict[str, int]:
    return {f"customer-{customer}/{order}": 1 for customer in CUSTOMERS for order in orders}


def connections(server: Cluster) -> int:
    [(count,)] = sql(server.url, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'effect-journal'")
    return int(count)


def overlap_calls_until(condition: Callable[[], bool], process: Interpreter) -> None:
    """Create demand on the first server, because a handle only opens another connection when its statements overlap."""

    def overlap_and_check() -> bool:
        if condition():
            return True
        process.run("overlap_calls([0, 1])")
        return False

    wait_until(overlap_and_check, is_expensive=True)


def place_orders(shards: Any, order: str) -> None:
    for customer in CUSTOMERS:
        shards.journal_of(customer).append(f"customer-{customer}", import_module("layout").Placed(100), op_id=order)


def test_outage_of_one_server_spares_other_customers_and_charges_each_order_once(
    servers: tuple[Cluster, Cluster],
) -> None:
    first, second = servers
    spared, affected = customers_of(0, 1), customers_of(2, 3)
    assert all(customers_of(number) for number in range(4))

    with service() as old:
        old.run(f"place({CUSTOMERS}, 'before')")
        assert old.evaluate("scrape()") == [ALL_UP, 0]
        assert 0 < connections(second) <= 2 * 5

        second.stop()
        with service() as new:
            assert old.evaluate(f"place({spared}, 'during')") == [False] * len(spared)
            assert new.evaluate(f"place({spared}, 'during')") == [True] * len(spared)
            new.run(f"place({spared}, 'later')")
            with pytest.raises(InterpreterError, match=r"^JournalUnavailableError"):
                old.run(f"place({affected[:1]}, 'during')")
            with pytest.raises(InterpreterError, match=r"^ShardUnavailableError"):
                new.run(f"place({affected}, 'during')")
            assert old.evaluate("scrape()") == [ALL_UP | {"2": 0, "3": 0}, 0]
            assert new.evaluate("scrape()") == [{"0": 1, "1": 1}, 2]

            second.start()
            wait_until(lambda: old.evaluate("scrape()") == new.evaluate("scrape()") == [ALL_UP, 0], is_expensive=True)
            for process in (new, old):
                assert all(process.evaluate(f"place({CUSTOMERS}, 'before')"))
                process.run(f"place({CUSTOMERS}, 'during')")
            overlap_calls_until(lambda: connections(first) > 2 * 5, new)
            assert 2 * 5 < connections(first) <= 2 * 2 * 5

            old.close()
            new.run(f"place({CUSTOMERS}, 'later')")

    assert FakeProvider("bank.db").deliveries() == charged_once("before", "during", "later")


def test_workers_and_read_models_each_handle_their_own_shards(servers: tuple[Cluster, Cluster]) -> None:
    first, second = servers
    shards_type, reports = import_module("shards").Shards, import_module("reports")
    bank = FakeProvider("bank.db")
    with shards_type() as shards:
        place_orders(shards, "order")
        assert 0 < connections(second) <= 2 * 4

        with python("worker.py", "0", "2") as even, python("worker.py", "1", "3") as odd:
            for j in shards.journals.values():
                wait_until(j.admin.consumers, is_expensive=True)
                j.wait_for_cursor("payments", j.head())
            assert connections(second) <= 2 * 4 + 2 * 5
            even.terminate()
            odd.terminate()
            assert (even.wait(WAIT_SECONDS), odd.wait(WAIT_SECONDS)) == (0, 0)
    assert bank.deliveries() == charged_once("order")

    with reports.connect() as db:
        db.execute("CREATE TABLE sales (shard int, customer text, cents int)")
    for number in range(4):  # Each first start finds the rows of the earlier shards.
        with shards_type([number], background=reports.sales) as shards:
            j = shards.journals[number]
            j.wait_for_cursor(f"sales-{number}", j.head())
    with shards_type(background=reports.sales) as shards:
        j = shards.journals[2]
        reports.sales_model(2).rebuild(j)
        j.wait_for_cursor("sales-2", j.head())

    rows = sql(first.url, "SELECT customer FROM public.sales")
    assert sorted(rows) == sorted((f"customer-{customer}",) for customer in CUSTOMERS)


def test_changed_number_of_shards_refuses_to_start(
    servers: tuple[Cluster, Cluster], capfd: pytest.CaptureFixture[str]
) -> None:
    first, _ = servers
    with import_module("shards").Shards([0]) as shards:
        j = shards.journals[0]
        j.store.compact("layout", through=j.head())
    with import_module("shards").Shards() as shards:
        assert shards.missing() == []

    def check_refusal(label: str) -> None:
        with pytest.raises(InterpreterError, match=f"^ValueError.* not created as {label}"), service():
            pass

    edit("layout.py", "SECOND, SECOND]", "SECOND, SECOND, SECOND]")
    check_refusal("shard 0 of 5")  # The fifth schema doesn't exist yet.

    with python("create.py") as script:
        assert script.wait(WAIT_SECONDS) == 1
    assert "already been created" in capfd.readouterr().err
    with python("worker.py", "4") as worker:
        assert worker.wait(WAIT_SECONDS) == 1
    assert "not created as shard 4 of 5" in capfd.readouterr().err

    first.stop()
    check_refusal("shard 2 of 5")

    edit("layout.py", "SECOND, SECOND, SECOND]", "SECOND]")
    check_refusal("shard 2 of 3")


def test_moved_shard_keeps_its_label_and_recognizes_retries(servers: tuple[Cluster, Cluster]) -> None:
    first, second = servers
    with service() as process:
        process.run(f"place({CUSTOMERS}, 'order')")
        process.run("shards.__exit__()")

    source, target = with_schema(first.url, "shard_1"), with_schema(second.url, "shard_1")
    with python("-m", "journal", "store", "move", source, target) as move:
        assert move.wait(WAIT_SECONDS) == 0
    edit("layout.py", "[FIRST, FIRST,", "[FIRST, SECOND,")

    with service() as process:
        assert all(process.evaluate(f"place({CUSTOMERS}, 'order')"))
    assert FakeProvider("bank.db").deliveries() == charged_once("order")
