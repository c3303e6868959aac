"""`sql.ReadModel` in a PostgreSQL database that has a schema for each tenant."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import psycopg
import pytest

import journal
from journal import Committed, Journal
from journal.contrib import sql
from tests.support.read_models import catch_up, rebuild, running, wait_for_error
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

pytestmark = pytest.mark.postgres


@dataclass
class Tenants:
    """A database with the schemas `ann` and `bob`. `search_path` is what the last request has left on the pool."""

    url: str
    search_path: str = "ann"

    def connect(self, search_path: str | None = None) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, options=f"-c search_path={search_path or self.search_path}")

    def execute(self, statement: str) -> list[Any]:
        with self.connect() as db:
            cursor = db.execute(statement.encode())
            return [row[0] for row in cursor] if cursor.description else []

    def model(self, name: str = "sales", search_path: str | None = None, **options: Any) -> sql.ReadModel:
        def apply(db: Any, event: Committed) -> None:
            db.execute(f"INSERT INTO {event.stream}.sales VALUES (%s)", [event.data])

        options = {"reset": ["DELETE FROM sales"], **options}
        return sql.ReadModel(name, lambda: self.connect(search_path), apply, **options)

    def totals(self) -> list[int]:
        return self.execute("SELECT sum(cents) FROM ann.sales UNION ALL SELECT sum(cents) FROM bob.sales")

    def wait_until_a_lock_blocks(self) -> None:
        query = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
        wait_until(lambda: self.execute(query))


@pytest.fixture
def tenants(postgres_server: str) -> Iterator[Tenants]:
    name = f"tenants_{uuid4().hex}"
    with psycopg.connect(postgres_server, autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}".encode())
        tenants = Tenants(psycopg.conninfo.make_conninfo(postgres_server, dbname=name))
        for schema in ("ann", "bob"):
            tenants.execute(f"CREATE SCHEMA {schema} CREATE TABLE sales (cents INTEGER)")
        yield tenants
        server.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())


@pytest.fixture
def j() -> Iterator[Journal]:
    with journal.open(":memory:") as j:
        yield j


def sell_to_both(j: Journal, op_id: str = "first") -> int:
    j.append("ann", 100, op_id=op_id)
    return j.append("bob", 100, op_id=op_id).position


def test_checkpoint_that_search_path_hides_counts_no_sale_twice(j: Journal, tenants: Tenants) -> None:
    with running(tenants.model(), j):
        j.wait_for_cursor("sales", first := sell_to_both(j))
        tenants.search_path = "bob"
        second = sell_to_both(j, "second")
        assert wait_for_error(j, r"ann\.journal_projections.*search_path").cursor == first
        tenants.search_path = "ann"
        j.wait_for_cursor("sales", second)

    assert tenants.totals() == [200, 200]


@pytest.mark.parametrize("start", [rebuild, catch_up])
@pytest.mark.parametrize("search_path", ["bob", "bob,ann"])
@pytest.mark.parametrize("neighbour", ["visits", "sales"])
def test_checkpoints_of_another_read_model_do_not_pass_for_the_hidden_ones(
    j: Journal, tenants: Tenants, start: Any, search_path: str, neighbour: str
) -> None:
    with journal.open(":memory:") as other:
        rebuild(tenants.model(neighbour, "bob"), other if neighbour == "sales" else j)
    sell_to_both(j)
    catch_up(tenants.model(), j)

    with pytest.raises(ValueError, match="search_path hides"):
        start(tenants.model(search_path=search_path), j)

    assert tenants.totals() == [100, 100]


def test_refused_rebuild_creates_no_second_table_of_checkpoints(j: Journal, tenants: Tenants) -> None:
    rebuild(tenants.model(), j)

    with pytest.raises(ValueError, match="search_path hides"):
        rebuild(tenants.model(search_path="bob"), j)

    assert tenants.execute("SELECT to_regclass('bob.journal_projections')") == [None]


def test_only_one_of_two_first_starts_in_different_schemas_succeeds(j: Journal, tenants: Tenants) -> None:
    slow_reset = BlockingStub()
    rebuild(tenants.model("visits", "bob"), j)
    first = BackgroundCall(lambda: rebuild(tenants.model(reset=lambda db: slow_reset()), j))
    slow_reset.wait_until_entered()
    second = BackgroundCall(lambda: rebuild(tenants.model(search_path="bob"), j))

    try:
        tenants.wait_until_a_lock_blocks()
    finally:
        slow_reset.open()

    first.result()
    with pytest.raises(ValueError, match="search_path hides"):
        second.result()


def test_tenants_with_their_own_names_have_their_own_checkpoints(j: Journal, tenants: Tenants) -> None:
    sell_to_both(j)
    ann, bob = (tenants.model(name, search_path=name, stream=name) for name in ("ann", "bob"))

    with running(ann, j), running(bob, j):
        rebuild(ann, j)
        position = sell_to_both(j, "second")
        j.wait_for_cursor("ann", position)
        j.wait_for_cursor("bob", position)

    assert tenants.totals() == [200, 200]


def test_tenants_with_their_own_journals_can_use_one_name(tenants: Tenants) -> None:
    for name in ("ann", "bob"):
        with journal.open(":memory:") as j:
            j.append(name, 100, op_id="first")
            catch_up(tenants.model(search_path=name), j)
            catch_up(tenants.model(search_path=name, version=2), j)

    assert tenants.totals() == [100, 100]


def test_tenant_that_is_dropped_during_the_search_does_not_stop_another(j: Journal, tenants: Tenants) -> None:
    rebuild(tenants.model("bob", "bob"), j)

    with tenants.connect() as db:
        db.execute("DROP SCHEMA bob CASCADE")
        starting = BackgroundCall(lambda: rebuild(tenants.model(), j))
        tenants.wait_until_a_lock_blocks()

    starting.result()


def test_read_model_moves_to_another_schema_once_its_checkpoint_is_deleted(j: Journal, tenants: Tenants) -> None:
    j.append("bob", 100, op_id="first")
    catch_up(tenants.model(), j)
    tenants.execute("DELETE FROM ann.journal_projections")

    catch_up(tenants.model(search_path="bob"), j)

    assert tenants.totals() == [None, 100]
