"""A call reads few rows of a large journal, whatever the planner's statistics are."""

import contextlib
import secrets
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import journal
from journal import Journal
from journal._base.format.tables import STREAMS
from journal._base.storage import Decision, Pending, Reader, Write, prefix_end
from tests.support.postgres import Cluster, connect, run, sql, wait_for_row
from tests.support.usernames import SERVICE, Registered, register

pytestmark = pytest.mark.postgres

SIZE = 600
"""The number of events in a large journal, and of its other records."""
ROWS_MAX = SIZE // 2
EFFECTS = 100
OWNERS = 3_000
"""Enough to fill more than the few pages that the planner of a view may scan instead of using an index."""

ROWS_READ = """
SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables) + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes)
"""
ADD_OWNERS = f"""
INSERT INTO heartbeats (owner, host, pid, process_start, process_scope, ended_at)
SELECT generate_series(1, {OWNERS}), '', 0, 0, '', now();
INSERT INTO receipts SELECT owner, owner, 1, '' FROM generate_series(1, {OWNERS}) AS owner;
INSERT INTO reservations SELECT generate_series(1, {OWNERS}), 0, 0, '{{}}';
"""
ADD_EXPIRED_OWNER = "INSERT INTO heartbeats VALUES (-1, '', 0, 0, '', '2000-01-01', '2000-01-01')"


class Meter:
    """Counts the rows that the server reads for the connections which it has opened."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.excessive: dict[str, int] = {}
        self._connections: list[Any] = []
        self.connection = self.connect()

    def connect(self) -> Any:
        connection = connect(self.url, autocommit=True)
        connection.close = lambda: None  # A server process that exits reports its counts at an unknown time.
        self._connections.append(connection)
        return connection

    def open(self) -> Journal:
        return journal.open(self.url, create=True, connect=self.connect, **SERVICE)

    def close(self) -> None:
        for connection in self._connections:
            type(connection).close(connection)

    @contextlib.contextmanager
    def measure(self, name: str) -> Iterator[None]:
        before = self._total()
        yield
        rows = self._total() - before
        assert rows > 0, f"{name} was not counted"
        if rows > ROWS_MAX:
            self.excessive[name] = rows

    def _total(self) -> int:
        for connection in self._connections:
            while connection.pgconn.get_result() is not None:  # The journal stops reading at an error.
                pass
            connection.execute("SELECT pg_stat_force_next_flush()")
        return int(self.connection.execute(ROWS_READ).fetchone()[0])


@pytest.fixture
def cluster(new_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Return a server with an empty journal, which nothing reads or analyzes in the background."""
    monkeypatch.setattr("journal._backends.postgres.owners.HEARTBEAT_SECONDS", 3_600)
    cluster = new_cluster(autovacuum="off")
    journal.open(cluster.url, create=True).close()
    return cluster


@pytest.fixture
def meter(cluster: Cluster) -> Iterator[Meter]:
    with contextlib.closing(Meter(cluster.url)) as meter:
        yield meter


def append_events(j: Journal, stream: str, count: int) -> None:
    j.append_all(stream, [(str(number), Registered(f"{stream}-{number}")) for number in range(count)])


def grow(j: Journal, url: str) -> None:
    """Add many events and owners, and then many records that are not events."""
    append_events(j, "long", SIZE)
    for number in range(SIZE):
        j.step(f"step-{number}", lambda: 1)
    sql(url, ADD_OWNERS)


def never_analyze(j: Journal, url: str) -> None:
    pass


def analyze_empty(j: Journal, url: str) -> None:
    j.store.vacuum()


def analyze_one_event(j: Journal, url: str) -> None:
    append_events(j, "first", 1)
    j.store.vacuum()


def analyze_one_stream(j: Journal, url: str) -> None:
    append_events(j, "first", 200)
    j.store.vacuum()


def analyze_after_deletion(j: Journal, url: str) -> None:
    """Leave tables with many pages and hardly any rows. The planner assumes that they stay so sparse."""
    with connect(url) as connection:
        connection.execute(ADD_OWNERS)
        connection.execute("INSERT INTO map SELECT n, int8send(n) FROM generate_series(1, 5000) AS n")
        connection.execute("INSERT INTO log SELECT generate_series(101, 5000), 1, 0, 0, '', '', '', '', '', ''")
        connection.rollback()
    sql(url, "VACUUM (ANALYZE, TRUNCATE false) log, map, receipts, heartbeats, reservations")


STATISTICS = [never_analyze, analyze_empty, analyze_one_event, analyze_one_stream]


def measure_reads(j: Journal, meter: Meter) -> None:
    """Run each kind of query. No public call runs only one."""
    store: Any = j._store
    last_event = store.last_operation("long", j.head())
    all_keys = (STREAMS, b"\xff")
    queries: dict[str, Callable[[], object]] = {
        "head": j.head,
        "get": lambda: j.find("long", "500"),
        "scan": lambda: store.scan(*all_keys, 5),
        "scan_back": lambda: store.scan_back(*all_keys, 5),
        "locate": lambda: store.locate([all_keys], 5),
        "records": lambda: store.read_records([j.head()]) if j.head() else None,
        "log": lambda: store.read_log(0, 5),
        "pruned": lambda: store.read_pruned([1, 500]),
        "last_operation": lambda: store.last_operation("absent", j.head()),
        "events": lambda: store.read_operations(None, 0, 5),
        "events at the end": lambda: store.read_operations(None, last_event, 5),
        "operations": lambda: store.read_operations(None, last_event, 5, may_skip=(b"{",)),
        "stream": lambda: store.read_operations("long", 0, 5),
        "absent stream": lambda: store.read_operations("absent", 0, 5),
        "outline": lambda: store.read_operations("long", 0, 5, may_omit=True),
        "count": lambda: (store.count(STREAMS), j.head()),
        "owners": lambda: store.owner_status(store.owner),
    }
    for name, query in queries.items():
        with meter.measure(name):
            query()
    with meter.measure("hash of a page"):
        meter.connection.execute("SELECT hash_log_v6(0, 100) FROM header")


def measure_writes(j: Journal, meter: Meter) -> None:
    name = secrets.token_hex(4)

    def open_another() -> None:
        meter.connection.execute(ADD_EXPIRED_OWNER)
        with meter.measure("open and close beside an intent and an expired owner"):
            meter.open().close()

    with meter.measure("append"):
        append_events(j, name, 3)
    with meter.measure("repeated append"):
        append_events(j, name, 3)
    j.execute(register, name, f"first-{name}", key=f"first-{name}")  # The first use of a tag indexes the older events.
    with meter.measure("command with a tag"):
        j.execute(register, name, name, key=name)
    with meter.measure("effect"):
        j.effect(name, run=lambda: 1)
    with meter.measure("record"):
        j.get_effect(name)
    j.effect((name, "open"), run=open_another)
    with meter.measure("outbox"):
        with meter.connection.transaction():
            j.enqueue(meter.connection, name, Registered(name), op_id="enqueued")
        assert j.drain() == 1
    with meter.measure("compact"):
        assert j.store.compact(name, through=j.head(), past_tags=["username"])
    with meter.open() as rival, meter.measure("reservation"):
        lose_twice(j, rival, name)


def lose_twice(j: Journal, rival: Journal, stream: str) -> None:
    """Make a decision lose two races, so that it reserves its keys. The rival then writes another key."""
    streams = [stream, stream, f"beside-{stream}"]
    key = STREAMS + stream.encode()

    def decide(reader: Reader, _: object) -> Write:
        reader.scan(key, prefix_end(key), 1)
        rival.append(streams.pop(0), Registered(stream), op_id=f"rival-{len(streams)}")
        return Write()

    j._handle.group.commit([Pending(Decision(decide))])
    assert streams == []


@pytest.mark.parametrize("prepare", [*STATISTICS, analyze_after_deletion])
def test_calls_read_few_rows_on_old_and_new_connections(meter: Meter, prepare: Callable[[Journal, str], None]) -> None:
    with meter.open() as old:
        prepare(old, meter.url)
        measure_reads(old, meter)  # These calls cache their plans while the tables are small.
        measure_writes(old, meter)
        grow(old, meter.url)

        with meter.open() as new:
            for j in (old, new):
                measure_reads(j, meter)
                measure_writes(j, meter)
            with meter.measure("mark as restored"):
                old._store.mark_restored()

    assert meter.excessive == {}


def test_calls_read_few_rows_after_pg_restore(cluster: Cluster, meter: Meter) -> None:
    with meter.open() as j:
        grow(j, cluster.url)
    dump = cluster.directory / "dump"
    run("pg_dump", "-Fc", "-f", dump, cluster.url)
    sql(cluster.url, "DROP SCHEMA journal CASCADE")
    run("pg_restore", "-d", cluster.url, dump)
    wait_for_row(cluster.url, "SELECT 1 WHERE NOT 'pg_restore' IN (SELECT application_name FROM pg_stat_activity)")

    with meter.measure("first open"):
        j = meter.open()
    with j:
        assert j.admin.restored() is not None
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        measure_reads(j, meter)
        measure_writes(j, meter)

    assert meter.excessive == {}


def most_rows(plan: dict[str, Any]) -> float:
    """Return the highest number of rows that one node of an executed plan has handled."""
    rows = plan["Actual Rows"] + plan.get("Rows Removed by Filter", 0) + plan.get("Rows Removed by Join Filter", 0)
    children = [most_rows(child) for child in plan.get("Plans", [])]
    return max([float(rows * plan["Actual Loops"]), *children])


@pytest.mark.parametrize("prepare", STATISTICS)
def test_views_read_no_table_once_for_each_row(
    cluster: Cluster, meter: Meter, prepare: Callable[[Journal, str], None]
) -> None:
    with meter.open() as j:
        prepare(j, cluster.url)
        # With one row per page in its statistics, the planner scans a short log even for a lateral subquery.
        # The other cases need a short log, because only there does a plain join get a bad plan.
        append_events(j, "orders", 3 * SIZE if prepare is analyze_one_event else EFFECTS)
        for number in range(EFFECTS):
            j.effect(str(number), run=lambda: 1)
    sql(cluster.url, ADD_OWNERS)
    ((stored,),) = sql(cluster.url, "SELECT (SELECT count(*) FROM log) + (SELECT count(*) FROM map)")

    handled = {}
    for view in ("operations", "effect_events", "effects", "owners", "outbox"):
        ((explained,),) = sql(cluster.url, f"EXPLAIN (ANALYZE, TIMING false, FORMAT json) TABLE {view}")
        handled[view] = most_rows(explained[0]["Plan"])

    assert {view: rows for view, rows in handled.items() if rows > stored + OWNERS} == {}
