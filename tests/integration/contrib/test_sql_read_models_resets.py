"""A read model's `reset` and the tables that are tied to those in it. Django's cases are with its other tests."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from sqlalchemy import Column, ForeignKey, Integer, MetaData, NullPool, Table, create_engine
from sqlalchemy.event import listen
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

import journal
from journal import Committed, Journal
from journal.contrib import sql
from tests.support import postgres
from tests.support.read_models import catch_up
from tests.support.threads import BackgroundCall, wait_until

ORDERS = "CREATE TABLE orders (id INTEGER PRIMARY KEY)"
INVOICES = "CREATE TABLE invoices (order_id INTEGER REFERENCES orders ON DELETE {})"


class Model(DeclarativeBase):
    pass


class Order(Model):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)


class Payment(Model):
    __tablename__ = "payments"
    id: Mapped[int] = mapped_column(primary_key=True)
    kind: Mapped[str]
    cents: Mapped[int]
    __mapper_args__ = {"polymorphic_on": "kind", "polymorphic_identity": "other"}  # noqa: RUF012 - read by SQLAlchemy


class CardPayment(Payment):
    __tablename__ = "card_payments"
    id: Mapped[int] = mapped_column(ForeignKey("payments.id", ondelete="CASCADE"), primary_key=True)
    __mapper_args__ = {"polymorphic_identity": "card"}  # noqa: RUF012 - read by SQLAlchemy


class VisaPayment(CardPayment):
    __mapper_args__ = {"polymorphic_identity": "visa"}  # noqa: RUF012 - read by SQLAlchemy


class CashPayment(Payment):
    __mapper_args__ = {"polymorphic_identity": "cash"}  # noqa: RUF012 - read by SQLAlchemy


class GiftPayment(Payment):
    __mapper_args__ = {"polymorphic_identity": "gift"}  # noqa: RUF012 - read by SQLAlchemy


class Shop:
    """A database, and a journal with one event."""

    def __init__(self, j: Journal, url: str, **options: Any) -> None:
        self.j = j
        self.options = options
        self.engine = create_engine(url, connect_args=options, poolclass=NullPool)

    def execute(self, *statements: str) -> None:
        with self.engine.begin() as db:
            for statement in statements:
                db.exec_driver_sql(statement)

    def value(self, query: str) -> Any:
        with self.engine.connect() as db:
            return db.exec_driver_sql(query).scalar()

    def model(self, reset: list[Any], *classes: type[Payment]) -> sql.ReadModel:
        def apply(db: Any, event: Committed) -> None:
            db.add_all([each(cents=event.data) for each in classes])

        return sql.ReadModel("sales", sessionmaker(self.engine), apply, reset=reset)

    def reset(self, *reset: Any) -> None:
        self.model(list(reset)).rebuild(self.j)

    def add_invoice(self, on_delete: str = "CASCADE") -> None:
        self.execute(ORDERS, INVOICES.format(on_delete))
        self.execute("INSERT INTO orders VALUES (1), (2)", "INSERT INTO invoices VALUES (1)")

    def counts(self) -> tuple[int, int]:
        return self.value("SELECT count(*) FROM orders"), self.value("SELECT count(order_id) FROM invoices")


@pytest.fixture
def j() -> Iterator[Journal]:
    with journal.open(":memory:") as j:
        j.append("till", 300, op_id="paid")
        yield j


@pytest.fixture
def on_sqlite_without_checks(j: Journal, tmp_path: Path) -> Shop:
    return Shop(j, f"sqlite:///{tmp_path / 'db'}")


@pytest.fixture
def on_sqlite(on_sqlite_without_checks: Shop) -> Shop:
    listen(on_sqlite_without_checks.engine, "connect", lambda db, _: db.execute("PRAGMA foreign_keys = ON"))
    return on_sqlite_without_checks


@pytest.fixture
def on_postgres(j: Journal, postgres_server: str, postgres_url: str) -> Shop:
    schema = postgres_url.rpartition("=")[2]
    postgres.sql(postgres_url, f"CREATE SCHEMA {schema}")
    options = psycopg.conninfo.conninfo_to_dict(postgres_server)
    return Shop(j, "postgresql+psycopg://", **options, options=f"-c search_path={schema}")


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.postgres)])
def shop(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(f"on_{request.param}")


def refused(table: str = "invoices") -> Any:
    return pytest.raises(ValueError, match=rf'\."?{table}"? is not in reset')


# Foreign keys


@pytest.mark.parametrize("on_delete", ["CASCADE", "SET NULL", "SET DEFAULT"])
@pytest.mark.parametrize("entry", [Order, "DELETE FROM orders"])
def test_reset_that_would_cascade_to_another_table_keeps_all_rows(shop: Shop, entry: Any, on_delete: str) -> None:
    shop.add_invoice(on_delete)

    with refused():
        shop.reset(entry)

    assert (shop.counts(), shop.j.admin.consumers()) == ((2, 1), [])


@pytest.mark.parametrize(
    "statement",
    [
        'delete /* all */ from\n"orders"',
        "-- Ann's table, unlike DELETE FROM invoices\nDELETE FROM Orders WHERE 'UPDATE invoices' <> ''",
    ],
)
def test_statement_is_checked_however_it_is_written(shop: Shop, statement: str) -> None:
    shop.add_invoice()

    with refused():
        shop.reset(statement)


@pytest.mark.parametrize("statement", ["DROP TABLE IF EXISTS orders", "DELETE FROM main.[orders]"])
def test_statement_of_sqlite_that_would_cascade_keeps_all_rows(on_sqlite: Shop, statement: str) -> None:
    on_sqlite.add_invoice()

    with refused():
        on_sqlite.reset(statement)

    assert on_sqlite.counts() == (2, 1)


def test_truncate_that_would_cascade_keeps_all_rows(on_postgres: Shop) -> None:
    on_postgres.add_invoice("NO ACTION")
    on_postgres.execute("CREATE TABLE totals ()")

    with refused():
        on_postgres.reset("TRUNCATE TABLE totals, ONLY orders CASCADE")

    assert on_postgres.counts() == (2, 1)


@pytest.mark.parametrize("table", ["invoices", "refunds"])
def test_truncate_keeps_the_rows_that_refer_to_nothing(on_postgres: Shop, table: str) -> None:
    on_postgres.execute(
        ORDERS,
        "CREATE TABLE invoices (order_id INTEGER UNIQUE REFERENCES orders)",
        "CREATE TABLE refunds (id INTEGER REFERENCES invoices (order_id))",
        f"INSERT INTO {table} VALUES (NULL)",
    )

    with refused(table):
        on_postgres.reset("TRUNCATE orders CASCADE")
    on_postgres.reset("TRUNCATE orders CASCADE", f"DELETE FROM {table}")


@pytest.mark.parametrize("is_first", [False, True])
def test_rows_that_a_statement_spares_are_not_lost_to_a_cascade(shop: Shop, is_first: bool) -> None:
    shop.add_invoice()
    shop.execute("INSERT INTO invoices VALUES (2)")
    reset = ["DELETE FROM orders", "DELETE FROM invoices WHERE order_id = 1"]

    with pytest.raises(ValueError, match=r"lists only some rows of table .*invoices"):
        shop.reset(*(reversed(reset) if is_first else reset))

    assert shop.counts() == (2, 2)


def test_table_whose_rows_would_be_left_behind_is_named(on_sqlite_without_checks: Shop) -> None:
    on_sqlite_without_checks.add_invoice("NO ACTION")

    with refused():
        on_sqlite_without_checks.reset(Order)


def test_table_that_a_statement_only_updates_keeps_its_rows(shop: Shop) -> None:
    shop.add_invoice()

    with refused():
        shop.reset("UPDATE invoices SET order_id = 2", Order)


def test_cascade_through_a_listed_table_is_refused(shop: Shop) -> None:
    shop.add_invoice()
    shop.execute(
        "CREATE UNIQUE INDEX one_invoice ON invoices (order_id)",
        "CREATE TABLE refunds (id INTEGER REFERENCES invoices (order_id) ON DELETE CASCADE)",
        "INSERT INTO refunds VALUES (1)",
    )

    with refused("refunds"):
        shop.reset("DELETE FROM orders", "DELETE FROM invoices")


@pytest.mark.parametrize(
    "reset, counts",
    [
        ([Order, Table("invoices", MetaData(), Column("order_id", Integer))], (0, 0)),
        (["DELETE FROM orders", "DELETE FROM invoices"], (0, 0)),
        (["UPDATE invoices SET order_id = NULL", Order], (0, 0)),
        (["DELETE FROM orders WHERE id = 2"], (1, 1)),
        (["DELETE FROM invoices WHERE order_id IN (SELECT id FROM orders)"], (2, 0)),
        (["DELETE FROM invoices WHERE order_id = 1", Order], (0, 0)),
    ],
)
def test_reset_that_affects_only_the_listed_tables_runs(shop: Shop, reset: list[Any], counts: tuple[int, int]) -> None:
    shop.add_invoice()

    shop.reset(*reset)

    assert shop.counts() == counts


def test_rows_that_refer_to_nothing_do_not_stop_a_reset(shop: Shop) -> None:
    shop.add_invoice()
    shop.execute("UPDATE invoices SET order_id = NULL")

    shop.reset(Order)

    assert (shop.counts(), shop.value("SELECT count(*) FROM invoices")) == ((0, 0), 1)


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_async_reset_is_checked_in_its_translated_schema(on_postgres: Shop, driver: str) -> None:
    on_postgres.add_invoice()
    schema = on_postgres.value("SELECT current_schema()")
    options = {name: on_postgres.options.get(name) for name in ("host", "port", "user", "password")}
    engine = create_async_engine(
        f"postgresql+{driver}:///{on_postgres.options['dbname']}",
        connect_args=options,
        poolclass=NullPool,
        execution_options={"schema_translate_map": {"tenant": schema}},
    )
    on_postgres.execute(f"CREATE SCHEMA {schema}_app")

    async def connect() -> Any:
        db = await engine.connect()
        await db.exec_driver_sql(f"SET search_path TO {schema}_app")
        return db

    async def apply(db: Any, event: Committed) -> None:
        pass

    async def rebuild() -> None:
        orders = Table("orders", MetaData(), Column("id", Integer), schema="tenant")
        async with journal.open_async(":memory:") as j:
            await sql.ReadModel("sales", connect, apply, reset=[orders]).rebuild_async(j)

    try:
        with refused():
            asyncio.run(rebuild())
    finally:
        on_postgres.execute(f"DROP SCHEMA {schema}_app CASCADE")


def test_row_that_is_committed_during_the_reset_is_kept(on_postgres: Shop) -> None:
    on_postgres.add_invoice()
    on_postgres.execute("DELETE FROM invoices")

    with on_postgres.engine.begin() as db:
        db.exec_driver_sql("INSERT INTO invoices VALUES (1)")
        writer = db.exec_driver_sql("SELECT pg_backend_pid()").scalar()
        resetting = BackgroundCall(lambda: on_postgres.reset(Order))
        wait_until(lambda: on_postgres.value(f"SELECT 1 FROM pg_locks WHERE {writer} = ANY(pg_blocking_pids(pid))"))

    with refused():
        resetting.result()
    assert on_postgres.counts() == (2, 1)


@pytest.mark.parametrize(
    "hiding", ["REVOKE ALL ON invoices FROM shop", "ALTER TABLE invoices ENABLE ROW LEVEL SECURITY"]
)
def test_table_that_the_role_cannot_read_is_refused_only_if_it_cascades(
    j: Journal, new_cluster: Callable[..., postgres.Cluster], hiding: str
) -> None:
    options = psycopg.conninfo.conninfo_to_dict(new_cluster().url)
    owner = Shop(j, "postgresql+psycopg://", **options)
    shop = Shop(j, "postgresql+psycopg://", **options, options="-c role=shop")
    owner.add_invoice()
    owner.execute("CREATE ROLE shop", "GRANT ALL ON SCHEMA public TO shop", "GRANT ALL ON orders, invoices TO shop")
    owner.execute(hiding)

    with refused():
        shop.reset(Order)
    assert owner.counts() == (2, 1)

    owner.execute("DROP TABLE invoices", INVOICES.format("RESTRICT"))
    shop.reset(Order)


# Inheritance and partitions in PostgreSQL


@pytest.mark.parametrize("entry", [Order, "TRUNCATE orders", "DROP TABLE orders CASCADE"])
def test_table_that_inherits_keeps_its_rows_unless_it_is_listed(on_postgres: Shop, entry: Any) -> None:
    on_postgres.execute(ORDERS, "CREATE TABLE archive () INHERITS (orders)", "INSERT INTO archive VALUES (1)")

    with refused("archive"):
        on_postgres.reset(entry)
    on_postgres.reset("DELETE FROM ONLY orders")
    assert on_postgres.value("SELECT count(*) FROM archive") == 1

    on_postgres.reset("DELETE FROM archive", entry)


@pytest.fixture
def partitioned(on_postgres: Shop) -> Shop:
    on_postgres.execute(
        f"{ORDERS} PARTITION BY LIST (id)",
        "CREATE TABLE first PARTITION OF orders FOR VALUES IN (1)",
        "CREATE TABLE second PARTITION OF orders FOR VALUES IN (2)",
        "INSERT INTO orders VALUES (1), (2)",
    )
    return on_postgres


def test_partitions_belong_to_their_listed_table(partitioned: Shop) -> None:
    partitioned.execute(
        f"{INVOICES.format('CASCADE')} PARTITION BY LIST (order_id)",
        "CREATE TABLE all_invoices PARTITION OF invoices DEFAULT",
        "INSERT INTO invoices VALUES (1)",
    )

    with refused():
        partitioned.reset(Order)
    partitioned.reset("DELETE FROM invoices", Order)

    assert partitioned.counts() == (0, 0)


def test_foreign_key_to_a_partition_of_a_listed_table_is_refused(partitioned: Shop) -> None:
    partitioned.execute(INVOICES.replace("orders", "first").format("CASCADE"), "INSERT INTO invoices VALUES (1)")

    with refused():
        partitioned.reset(Order)


def test_listed_partition_is_refused_only_if_its_own_rows_are_referred_to(partitioned: Shop) -> None:
    first, second = (Table(name, MetaData(), Column("id", Integer)) for name in ("first", "second"))
    partitioned.execute(INVOICES.format("CASCADE"), "INSERT INTO invoices VALUES (1)")

    with refused():
        partitioned.reset(first)
    partitioned.reset(second)

    assert partitioned.counts() == (1, 1)


# Inheritance in SQLAlchemy


@pytest.mark.parametrize("subclass", [CardPayment, VisaPayment])
def test_class_without_its_parent_table_is_refused_at_once(on_sqlite: Shop, subclass: type[Payment]) -> None:
    with pytest.raises(ValueError, match=f"{subclass.__name__}.*'payments'.*list Payment too"):
        on_sqlite.model([subclass], subclass)


@pytest.mark.parametrize(
    "reset, classes",
    [
        ([CardPayment, Payment], [CardPayment]),
        ([VisaPayment, Payment.__table__], [VisaPayment]),
        (["DELETE FROM payments WHERE kind = 'card'", CardPayment], [CardPayment]),
        ([CashPayment], [CashPayment]),
        ([CashPayment, GiftPayment], [CashPayment, GiftPayment]),
        ([CashPayment, Payment], [CashPayment, GiftPayment]),
    ],
)
def test_rebuild_of_subclasses_counts_each_once(shop: Shop, reset: list[Any], classes: list[type[Payment]]) -> None:
    Model.metadata.create_all(shop.engine)
    sales = shop.model(reset, *classes)
    catch_up(sales, shop.j)

    sales.rebuild(shop.j)
    catch_up(sales, shop.j)

    assert shop.value("SELECT sum(cents) FROM payments") == 300 * len(classes)


@pytest.mark.parametrize(
    "reset, other, problem",
    [
        ([Payment], CardPayment, 'card_payments"? is not in reset'),
        ([CashPayment], GiftPayment, "also has other rows.*list Payment instead"),
        ([VisaPayment, Payment], CardPayment, "also has other rows.*list CardPayment instead"),
    ],
)
def test_rows_of_an_unlisted_class_are_kept(shop: Shop, reset: list[Any], other: type[Payment], problem: str) -> None:
    Model.metadata.create_all(shop.engine)
    with sessionmaker(shop.engine).begin() as db:
        db.add(other(cents=5))

    with pytest.raises(ValueError, match=problem):
        shop.reset(*reset)

    assert shop.value("SELECT sum(cents) FROM payments") == 5
