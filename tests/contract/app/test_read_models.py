import asyncio
import contextlib
import sqlite3
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from journal import App, Committed, Retry, Transaction
from journal.admin import Admin
from journal.app._engine.services import read_models
from journal.app.read_models import ReadModel
from journal.app.read_models.projection import Projection
from journal.app.worker.projection_thread import ProjectionThread
from journal.errors import CompactedCursorError, InvalidCompactionError, InvalidCursorError, InvalidOperationError
from tests.support.races import Races
from tests.support.stubs import Clock
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

RESET = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents)"]


def insert(db: sqlite3.Connection, event: Committed) -> object:
    return db.execute("INSERT INTO sales VALUES (?)", (event.data,))


@dataclass
class Sold:
    cents: int


class Shop:
    def __init__(self, location: Any, database: Path) -> None:
        self.location = location
        self.database = database
        self.app = App(location)

    def deploy(self, function: Any = insert, name: str = "sales", events: Any = None, **options: Any) -> ReadModel:
        self.app.close()
        self.app = App(self.location, events=events) if events else App(self.location)
        return self.app.read_model(self.connect, reset=RESET, name=name, **options)(function)

    def connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.database)

    def sell(self, *amounts: int) -> int:
        return max(self.app.journal.append("till", cents, op_id=f"sale-{cents}").position for cents in amounts)

    def compact_clicks(self, stream: str, count: int = 1) -> int:
        events = self.app.journal.append_all(stream, [(str(number), 0) for number in range(count)])
        return self.app.journal.compact(stream, events[-1].position, past_cursors=["sales"])

    def rows(self) -> list[int]:
        with contextlib.closing(self.connect()) as db:
            return [cents for (cents,) in db.execute("SELECT cents FROM sales")]


@pytest.fixture
def shop(path: Any, tmp_path: Path) -> Iterator[Shop]:
    shop = Shop(path, tmp_path / "shop.db")
    yield shop
    shop.app.close()


def test_recover_and_workers_apply_each_event_once(shop: Shop) -> None:
    sales = shop.deploy()
    shop.sell(1, 2)
    shop.app.recover()
    assert shop.rows() == [1, 2]
    with shop.app.worker(), shop.app.worker(handlers=[sales]):
        sales.wait(shop.sell(3, 4))
        assert shop.rows() == [1, 2, 3, 4]
        sales.rebuild()
    assert shop.rows() == [1, 2, 3, 4]


@pytest.mark.usefixtures("long_reply_timeout")
def test_worker_leaves_out_a_read_model_that_is_not_listed(shop: Shop) -> None:
    sales = shop.deploy()
    with shop.app.worker(handlers=[]), pytest.raises(TimeoutError, match="check that a worker"):
        sales.wait(shop.sell(1), timeout=0.05)


def test_recover_runs_jobs_although_a_read_model_fails(shop: Shop) -> None:
    shop.deploy(lambda db, event: (insert(db, event), 1 / event.data))
    shop.app.recover()
    job = shop.app.handler(name="job")(lambda: 7).submit(id="1")
    shop.app.journal.append_all("till", [("first half", 1), ("second half", 0)])
    with pytest.raises(ZeroDivisionError):
        shop.app.recover()
    assert (job.result(), shop.rows()) == (7, [])


@pytest.mark.usefixtures("long_reply_timeout")
def test_failure_is_reported_at_its_event(shop: Shop) -> None:
    sales = shop.deploy(lambda db, event: (insert(db, event), 1 / event.data), retry=Retry(initial=0.01))
    errors: list[BaseException] = []
    shop.app.on_error(lambda error, job: errors.append(error))
    shop.sell(2, 1, 0, 3)
    admin = Admin(shop.app.journal)
    with shop.app.worker():
        wait_until(lambda: len(errors) > 2)
        (status,) = admin.status().cursors
        with pytest.raises(ValueError, match="is running"):
            admin.move_cursor("sales", None, actor="eve", reason="unused")
    assert (status.kind, status.op_id, status.is_running, shop.rows()) == ("read_model", "sale-0", True, [2, 1])
    assert "rebuild()" in str(status.advice)
    assert "sale-0" in errors[0].__notes__[-1]
    with pytest.raises(TimeoutError, match=r"ZeroDivisionError.*sale-0"):
        sales.wait(timeout=0)
    with pytest.raises(ValueError, match="is a read model"):
        admin.move_cursor("sales", "end", actor="eve", reason="stuck")


@pytest.mark.parametrize("change", ["slow", "fails"])
def test_transaction_that_ends_before_its_last_page_loses_no_event(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    monkeypatch.setattr("journal._store.PAGE_RECORDS", 2)
    monkeypatch.setattr("journal._core.log.pacing._FRESH_SECONDS", 3600)
    committed: dict[int, int] = {}

    def apply(db: sqlite3.Connection, event: Committed) -> None:
        insert(db, event)
        is_first_attempt = event.data not in committed
        committed[event.data] = shop.app.journal.cursor("sales")
        if event.data == 6 and is_first_attempt:
            if change == "fails":
                raise ValueError
            monkeypatch.setattr("journal._core.log.pacing._FRESH_SECONDS", 0)

    sales = shop.deploy(apply, retry=Retry(initial=0.001))
    shop.app.journal.import_events({"stream": "s", "op_id": str(n), "at": 10**18, "data": n} for n in range(1, 9))
    with shop.app.worker():
        sales.wait()

    assert shop.rows() == list(range(1, 9))
    assert [committed[n] for n in (4, 5, 6, 7)] == ([2, 2, 2, 6] if change == "slow" else [2, 4, 5, 6])


@pytest.mark.parametrize("rebuilds", [0, 2])
def test_operator_can_end_the_delay(shop: Shop, rebuilds: int) -> None:
    for _ in range(rebuilds):
        shop.deploy().rebuild()
    divisors = [1, 0]
    sales = shop.deploy(lambda db, event: 1 / divisors.pop(), retry=Retry(initial=3600, maximum=3600))
    shop.sell(1)
    admin = Admin(shop.app.journal)
    with shop.app.worker():
        wait_until(lambda: any(each.error for each in admin.status().cursors))
        assert admin.retry_consumer("sales", actor="eve", reason="fixed")
        sales.wait()


@pytest.mark.parametrize("goes_on", [False, True])
def test_function_that_commits_stops_until_a_rebuild(shop: Shop, goes_on: bool) -> None:
    shop.deploy().rebuild()
    shop.deploy(lambda db, event: (insert(db, event), db.commit(), goes_on and db.execute("BEGIN")))
    shop.sell(1)
    with pytest.raises(Exception, match=r"must.not.commit"):
        shop.app.recover()
    sales = shop.deploy()
    with pytest.raises(ValueError, match="function committed"):
        shop.app.recover()
    sales.rebuild()
    assert shop.rows() == [1]


def test_higher_version_rebuilds_and_lower_one_is_refused(shop: Shop) -> None:
    shop.sell(1)
    shop.deploy(lambda db, event: None).rebuild()
    shop.deploy(version=2)
    assert list(shop.app.check()) == []
    shop.app.recover()
    shop.sell(2)
    shop.deploy()
    assert [each.table for each in shop.app.check()] == ["read_models"]
    with pytest.raises(ValueError, match="version 2"):
        shop.app.recover()
    assert shop.rows() == [1]


@pytest.mark.usefixtures("long_reply_timeout")
def test_wait_does_not_accept_the_tables_of_a_lower_version(shop: Shop) -> None:
    position = shop.sell(1)
    shop.deploy(lambda db, event: None).rebuild()
    sales = shop.deploy(version=2)

    with pytest.raises(TimeoutError):
        sales.wait(position, timeout=0)

    shop.app.recover()
    sales.wait(position, timeout=0)
    assert shop.rows() == [1]


@pytest.mark.slow
def test_lower_version_leaves_the_tables_to_a_live_worker(empty_postgres_journal: str, tmp_path: Path) -> None:
    old, new = (Shop(empty_postgres_journal, tmp_path / "db") for _ in range(2))
    old.deploy(lambda db, event: 1 / 0)
    sales = new.deploy(version=2)
    with contextlib.closing(old.app), contextlib.closing(new.app), new.app.worker():
        sales.wait()
        old.sell(1)
        old.app.recover()
        sales.wait()
        assert len(list(old.app.check())) == 1
    assert new.rows() == [1]


@pytest.mark.parametrize("version", [1, 2])
def test_rebuild_after_a_rollback_deletes_nothing_if_an_event_is_unreadable(shop: Shop, version: int) -> None:
    shop.compact_clicks("click-1")
    shop.app.journal.append_all("till", [(str(cents), cents) for cents in range(300)])
    shop.app.journal.append("till", "a new type", op_id="new")
    shop.deploy(version=version, past_compacted=["click-"]).rebuild()
    rows = shop.rows()
    shop.app.close()

    shop.app = App(shop.location, events=int)
    sales = shop.app.read_model(shop.connect, reset=RESET, name="sales", past_compacted=["click-"])(insert)
    with pytest.raises(InvalidOperationError, match=r"(?s)'new'.*deploy the newer release again"):
        sales.rebuild()
    assert shop.rows() == rows


@pytest.mark.parametrize("is_async", [False, True])
def test_higher_version_deletes_nothing_if_an_event_is_unreadable(shop: Shop, is_async: bool) -> None:
    shop.app.journal.append_all("till", [(str(cents), cents) for cents in range(689)])
    shop.app.journal.append("till", "another type", op_id="other")
    shop.deploy().rebuild()
    rows = shop.rows()

    shop.deploy(version=2, events=int)
    recover: Any = (lambda: asyncio.run(shop.app.recover_async())) if is_async else shop.app.recover
    with pytest.raises(InvalidOperationError) as raised:
        recover()
    assert shop.rows() == rows
    raised.match(r"(?s)'other'.*'sales' is unchanged")

    shop.deploy()  # The rollback needs no rebuild.
    shop.sell(1)
    shop.app.recover()
    assert shop.rows() == [*rows, 1]


@pytest.mark.parametrize("is_async", [False, True])
def test_lost_checkpoint_deletes_nothing_if_an_event_is_unreadable(shop: Shop, is_async: bool) -> None:
    shop.app.journal.append_all("till", [(str(cents), cents) for cents in range(300)])
    shop.app.journal.append("till", "another type", op_id="other")
    shop.deploy().rebuild()
    rows = shop.rows()
    with contextlib.closing(shop.connect()) as db:
        db.execute("DROP TABLE journal_read_models")

    shop.deploy(events=int)
    recover: Any = (lambda: asyncio.run(shop.app.recover_async())) if is_async else shop.app.recover
    with pytest.raises(InvalidOperationError):
        recover()
    assert shop.rows() == rows


def test_higher_version_checks_the_events_without_the_lock(shop: Shop) -> None:
    seen = []

    @dataclass
    class Watched:
        cents: int

        def __post_init__(self) -> None:
            with contextlib.closing(sqlite3.connect(shop.database, timeout=0)) as db:
                try:
                    db.execute("BEGIN IMMEDIATE")
                    seen.append("free")
                except sqlite3.OperationalError:
                    seen.append("locked")

    shop.app.journal.append("till", {"cents": 1}, op_id="sale")
    shop.deploy(lambda db, event: None).rebuild()
    shop.deploy(lambda db, event: None, version=2, events=Watched)
    shop.app.journal.head()
    seen.clear()

    shop.app.recover()

    assert seen == ["free", "locked"]


def test_higher_version_that_is_stopped_during_its_check_deletes_nothing(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_checking, is_stopping = threading.Event(), threading.Event()
    stop = ProjectionThread.stop

    def stop_and_tell(thread: ProjectionThread) -> None:
        stop(thread)
        is_stopping.set()

    @dataclass
    class Slow:
        cents: int

        def __post_init__(self) -> None:
            is_checking.set()
            wait_until(is_stopping.is_set)

    monkeypatch.setattr(ProjectionThread, "stop", stop_and_tell)
    shop.app.journal.append("till", {"cents": 1}, op_id="sale")
    shop.deploy(lambda db, event: db.execute("INSERT INTO sales VALUES (1)")).rebuild()
    shop.deploy(lambda db, event: None, version=2, events=Slow)

    with shop.app.worker():
        wait_until(is_checking.is_set)

    (cursor,) = Admin(shop.app.journal).status().cursors
    assert (shop.rows(), cursor.error) == ([1], None)


@pytest.mark.slow
def test_lower_version_goes_on_and_keeps_the_failure_of_a_live_worker(
    empty_postgres_journal: str, tmp_path: Path
) -> None:
    old, new = (Shop(empty_postgres_journal, tmp_path / "db") for _ in range(2))
    sales = old.deploy()
    new.deploy(version=2, events=str, retry=Retry(initial=3600, maximum=3600))

    def error() -> str | None:
        (cursor,) = Admin(old.app.journal).status().cursors
        return cursor.error

    def has_recovered() -> bool:
        old.app.recover()
        return error() is None

    with contextlib.closing(old.app):
        old.sell(1)
        old.app.recover()
        with contextlib.closing(new.app), new.app.worker():
            wait_until(lambda: error() is not None)
            before = old.app.journal.cursor("sales")
            with old.app.worker():
                sales.wait(old.sell(2))
            assert (old.rows(), old.app.journal.cursor("sales")) == ([1, 2], before)
            assert "sale-1" in str(error())
        wait_until(has_recovered)
        assert old.app.journal.cursor("sales") > before


def test_rebuild_after_a_rollback_replaces_the_rows_of_the_higher_version(shop: Shop) -> None:
    shop.sell(1, 2)
    shop.compact_clicks("click-1")
    shop.deploy(lambda db, event: None, version=2, past_compacted=["click-"]).rebuild()
    shop.deploy(past_compacted=["click-"]).rebuild()
    assert shop.rows() == [1, 2]


def test_rebuild_after_a_compaction_deletes_nothing(shop: Shop) -> None:
    shop.sell(1, 2)
    shop.deploy().rebuild()
    shop.app.journal.compact("till", 1)
    sales = shop.deploy(version=2)
    assert "Compacted" in next(shop.app.check()).problem
    for start in (sales.rebuild, shop.app.recover):
        with pytest.raises(CompactedCursorError):
            start()
    assert shop.rows() == [1, 2]


def test_checkpoint_that_a_restore_lost_stops_until_a_rebuild(shop: Shop, tmp_path: Path) -> None:
    shop.sell(1)
    shop.app.journal.backup(tmp_path / "backup")
    lost = shop.sell(2)
    shop.deploy().rebuild()
    shop.location = tmp_path / "backup"
    sales = shop.deploy(version=2)
    shop.sell(3)
    with pytest.raises(ValueError, match="restore has lost"):
        shop.app.recover()
    assert (shop.rows(), Admin(shop.app.journal).status().cursors[0].is_stuck) == ([1, 2], True)
    sales.rebuild()
    assert shop.rows() == [1, 3]
    with pytest.raises(InvalidCursorError):
        sales.wait(lost)


@pytest.mark.slow
def test_restore_that_loses_only_jobs_needs_no_rebuild(shop: Shop, tmp_path: Path) -> None:
    sales = shop.deploy()
    shop.sell(1)
    sales.rebuild()
    shop.app.journal.backup(tmp_path / "backup")
    job = shop.app.handler(name="job")(lambda: None)
    shop.app.journal.append_across([(job, str(number), None) for number in range(1100)])
    with shop.app.worker(handlers=[sales]):
        wait_until(lambda: Admin(shop.app.journal).status().cursors[0].cursor > 1000)
    shop.location = tmp_path / "backup"
    shop.deploy()
    shop.sell(2)
    shop.app.recover()
    assert shop.rows() == [1, 2]


def test_tables_of_another_journal_are_refused_until_a_rebuild(shop: Shop) -> None:
    shop.sell(1)
    shop.deploy().rebuild()
    shop.location = ":memory:"
    sales = shop.deploy()
    shop.sell(2)
    with pytest.raises(ValueError, match="another journal"):
        shop.app.recover()
    sales.rebuild()
    assert shop.rows() == [2]


def test_override_never_empties_real_tables(shop: Shop, tmp_path: Path) -> None:
    sales = shop.deploy()
    shop.sell(1)
    shop.app.recover()
    with shop.app.override(":memory:"):
        with pytest.raises(ValueError, match="real journal"):
            sales.rebuild()
        assert shop.rows() == [1]
        shop.database = tmp_path / "test.db"
        with pytest.raises(ValueError, match="in a test"):
            shop.app.recover()
        sales.rebuild()
        shop.sell(2)
        shop.app.recover()
    assert shop.rows() == [2]


def test_rename_and_its_rollback_count_no_event_twice(shop: Shop) -> None:
    shop.deploy().rebuild()
    shop.sell(1)
    shop.deploy(name="turnover")
    with pytest.raises(ValueError, match=r"undeclared read model 'sales'.*'turnover', delete that cursor"):
        shop.app.recover()
    shop.app.journal.delete_cursor("sales")
    shop.app.recover()
    shop.deploy()
    shop.app.journal.delete_cursor("turnover")
    with pytest.raises(ValueError, match="another name replaced it"):
        shop.app.recover()
    assert shop.rows() == [1]


def test_read_model_and_consumer_never_share_a_cursor(shop: Shop) -> None:
    shop.deploy()
    shop.sell(1)
    shop.app.journal.save_cursor("sales", 0)
    with pytest.raises(ValueError, match="another consumer"):
        shop.app.recover()
    (status,) = Admin(shop.app.journal).status().cursors
    assert (status.cursor, status.error) == (0, None)
    shop.app.journal.delete_cursor("sales")
    shop.app.recover()
    with pytest.raises(ValueError, match="belongs to a read model"):
        shop.app.journal.consume("sales", intents=lambda event: [], start="end")


def test_replaced_database_is_not_taken_for_current(shop: Shop) -> None:
    sales = shop.deploy()
    shop.app.journal.append_all("till", [(str(cents), cents) for cents in range(300)])
    shop.sell(300)
    sales.rebuild()
    assert len(shop.rows()) == 301
    shop.database.unlink()
    with pytest.raises(TimeoutError):
        sales.wait(timeout=0)
    shop.app.recover()
    assert shop.rows() == list(range(301))


def test_stopping_waits_for_the_current_page(shop: Shop) -> None:
    has_entered, may_end = threading.Event(), threading.Event()
    shop.deploy(lambda db, event: (has_entered.set(), may_end.wait(), insert(db, event)))  # type: ignore[func-returns-value]  # a sequence of calls
    shop.sell(1)
    admin = Admin(shop.app.journal)

    def release_once_stopping() -> None:
        wait_until(lambda: not admin.status().cursors[0].is_running)
        may_end.set()

    with ThreadPoolExecutor() as pool:
        with shop.app.worker():
            has_entered.wait()
            pool.submit(release_once_stopping)
        assert shop.rows() == [1]


@pytest.mark.parametrize(
    "options, error",
    [
        ({"reset": "DELETE FROM sales"}, TypeError),
        ({"reset": [1]}, TypeError),
        ({"reset": []}, ValueError),
        ({"past_compacted": "click-"}, TypeError),
        ({"past_compacted": [1]}, TypeError),
        ({"version": 0}, ValueError),
        ({"name": "on/pay"}, ValueError),
    ],
)
def test_invalid_declaration_is_refused(options: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error):
        App(":memory:").read_model(lambda: None, **{"reset": RESET, **options})(insert)


def test_recover_applies_the_events_of_a_chain_of_reactions(shop: Shop) -> None:
    shop.app = app = App(shop.location, events=Sold)
    app.read_model(shop.connect, reset=RESET, name="sales")(
        lambda db, event: db.execute("INSERT INTO sales VALUES (?)", (event.data.cents,))
    )

    def sell(tx: Transaction, cents: int) -> None:
        tx.append("till", Sold(cents))

    @app.reaction(Sold)
    def sell_more(event: Committed[Sold]) -> None:
        if event.data.cents < 3:
            app.journal.execute(sell, event.data.cents + 1)

    app.journal.execute(sell, 1, key="first")
    app.recover()
    assert shop.rows() == [1, 2, 3]


def test_reset_can_be_a_function(shop: Shop) -> None:
    def reset(db: sqlite3.Connection) -> None:
        for statement in RESET:
            db.execute(statement)

    sales = shop.app.read_model(shop.connect, reset=reset)(insert)
    with shop.app.worker():
        sales.wait(shop.sell(1, 2))
        sales.rebuild()
    assert shop.rows() == [1, 2]


def test_progress_from_before_a_rebuild_does_not_release_its_events(shop: Shop) -> None:
    after_commit: list[Any] = []

    class Connection(sqlite3.Connection):
        def close(self) -> None:
            super().close()
            if after_commit:
                after_commit.pop()()

    def apply(db: sqlite3.Connection, event: Committed) -> None:
        if event.data == 300:
            if block.count:
                raise ZeroDivisionError
            after_commit.append(block)

    block = BlockingStub()
    sales = shop.app.read_model(lambda: sqlite3.connect(shop.database, factory=Connection), reset=RESET, name="sales")(
        apply
    )
    shop.app.journal.append_all("till", [(str(cents), cents) for cents in range(300)])
    last = shop.sell(300)
    with ThreadPoolExecutor() as pool:
        earlier = pool.submit(sales.rebuild)
        block.wait_until_entered()
        with pytest.raises(ZeroDivisionError):
            sales.rebuild()
        block.open()
        earlier.result()
    assert Admin(shop.app.journal).status().cursors[0].cursor < last


def test_erasure_names_the_remedy_for_a_failing_read_model(shop: Shop) -> None:
    shop.deploy(lambda db, event: 1 / 0)
    shop.sell(1)
    with pytest.raises(ZeroDivisionError):
        shop.app.recover()
    with pytest.raises(InvalidCompactionError, match="failing read model, deploy a fix"):
        Admin(shop.app.journal).erase_stream("till", actor="eve", reason="asked")


def test_erasure_waits_for_a_refused_read_model_only_once_it_has_started(shop: Shop) -> None:
    shop.sell(1)
    shop.deploy().rebuild()
    shop.deploy(name="turnover")
    with pytest.raises(ValueError, match="undeclared read model"):
        shop.app.recover()
    admin = Admin(shop.app.journal)
    assert admin.erase_stream("till", actor="eve", reason="asked") == 1
    shop.app.journal.reset("till")

    shop.app.journal.delete_cursor("sales")
    shop.app.recover()
    shop.sell(2)
    with pytest.raises(InvalidCompactionError, match="turnover"):
        admin.erase_stream("till", actor="eve", reason="asked")


def test_function_that_does_not_return_is_reported_as_hung(shop: Shop, clock: Clock) -> None:
    shop.app = App(shop.location, clock=clock)
    block = BlockingStub()
    shop.app.read_model(shop.connect, reset=RESET, name="sales")(lambda db, event: block())
    shop.sell(1)
    admin = Admin(shop.app.journal)
    with shop.app.worker():
        try:
            block.wait_until_entered()
            assert not admin.status().cursors[0].is_stuck
            clock.advance(3601 * 10**9)
            wait_until(lambda: admin.status().cursors[0].reason == "hung")
        finally:
            block.open()


def test_rebuild_deletes_nothing_if_a_compaction_overtakes_it(shop: Shop, races: Races) -> None:
    sales = shop.deploy()
    last = shop.sell(1, 2)
    sales.rebuild()
    races.before(read_models, "hold_events", lambda: shop.app.journal.compact("till", last))

    with pytest.raises(CompactedCursorError):
        sales.rebuild()

    assert (shop.rows(), shop.app.journal.cursor("sales")) == ([1, 2], last)


def test_rebuild_omits_an_event_whose_erasure_overtakes_it(shop: Shop, races: Races) -> None:
    sales = shop.deploy()
    shop.sell(1)
    shop.app.journal.append("ann", 2, op_id="sale")
    admin = Admin(shop.app.journal)
    races.before(read_models, "hold_events", lambda: admin.erase_stream("ann", actor="eve", reason="request"))

    sales.rebuild()

    assert shop.rows() == [1]


def test_late_progress_does_not_move_the_cursor_back(shop: Shop, races: Races) -> None:
    sales = shop.deploy()
    first = shop.sell(1)

    def overtake() -> None:
        shop.sell(2)
        shop.app.recover()

    races.before(read_models, "save_progress", overtake)
    sales.rebuild()

    assert shop.app.journal.cursor("sales") > first


def test_late_progress_does_not_bring_back_a_deleted_cursor(shop: Shop, races: Races) -> None:
    sales = shop.deploy()
    shop.sell(1)
    races.before(read_models, "save_progress", lambda: shop.app.journal.delete_cursor("sales"))

    sales.rebuild()

    assert list(shop.app.journal.cursors()) == []


def test_first_progress_does_not_release_the_events_of_a_later_rebuild(
    shop: Shop, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    divisors = [0, 1, 1, 1]
    sales = shop.deploy(lambda db, event: 1 / divisors.pop())
    first = shop.sell(1)
    shop.sell(2)

    def rebuild_only_the_first_event() -> None:
        monkeypatch.setattr("journal._store.PAGE_RECORDS", 1)
        with pytest.raises(ZeroDivisionError):
            sales.rebuild()

    races.before(read_models, "save_progress", rebuild_only_the_first_event)
    sales.rebuild()

    assert shop.app.journal.cursor("sales") == first


def test_failure_is_not_saved_if_the_cursor_has_advanced(shop: Shop, races: Races) -> None:
    divisors = [1, 0]
    sales = shop.deploy(lambda db, event: 1 / divisors.pop())
    last = shop.sell(1)
    races.before(read_models, "save_failure", sales.rebuild)

    with pytest.raises(ZeroDivisionError):
        shop.app.recover()

    (status,) = Admin(shop.app.journal).status().cursors
    assert (status.cursor, status.error) == (last, None)


def test_replaced_database_holds_up_compaction_until_it_has_caught_up(shop: Shop) -> None:
    last = shop.sell(1)
    shop.deploy().rebuild()
    shop.database.unlink()
    shop.deploy(lambda db, event: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        shop.app.recover()

    with pytest.raises(InvalidCompactionError, match="sales"):
        shop.app.journal.compact("till", last)


def test_read_model_does_not_take_the_cursor_of_a_running_projection(shop: Shop) -> None:
    sales = shop.deploy()
    j = shop.app.journal
    BackgroundCall(lambda: j.project("sales", apply=lambda page: None, checkpoint=lambda: 0))
    wait_until(lambda: any(each.is_running for each in Admin(j).status().cursors))

    with pytest.raises(ValueError, match="another consumer"):
        sales.rebuild()


@pytest.mark.parametrize("change", ["save", "delete"])
def test_late_progress_does_not_move_a_cursor_that_was_replaced(shop: Shop, races: Races, change: str) -> None:
    divisors = [0, 1]
    sales = shop.deploy(lambda db, event: 1 / divisors.pop())
    shop.sell(1)

    def replace_cursor() -> None:
        if change == "save":
            shop.app.journal.save_cursor("sales", 0)
            return
        shop.app.journal.delete_cursor("sales")
        with pytest.raises(ZeroDivisionError):
            sales.rebuild()

    races.before(read_models, "save_progress", replace_cursor)
    sales.rebuild()

    assert shop.app.journal.cursor("sales") == 0


def apply_one_page(shop: Shop) -> None:
    """Run one round of a worker. Further rounds could repair a wrong cursor before the test sees it."""
    Projection(shop.app._opener.get(), "sales", "recover").catch_up()


@pytest.mark.parametrize("change", ["overtake", "rebuild", "delete", "erase", "compact"])
def test_progress_respects_a_change_since_its_cursor_was_read(shop: Shop, races: Races, change: str) -> None:
    """On PostgreSQL, this progress is first saved without a read."""
    failing: list[int] = []
    sales = shop.deploy(lambda db, event: 1 / 0 if event.data in failing else insert(db, event))
    j = shop.app.journal
    j.append("ann", 0, op_id="sale")
    first = shop.sell(1)
    shop.app.recover()
    second = shop.sell(2)
    expected: dict[str, int] = {}

    def make_change() -> None:
        match change:
            case "overtake":
                expected["sales"] = shop.sell(3)
                shop.app.recover()
            case "rebuild":
                failing.append(0)
                with pytest.raises(ZeroDivisionError):
                    sales.rebuild()
                expected["sales"] = 0
            case "delete":
                j.delete_cursor("sales")
            case "erase":
                Admin(j).erase_stream("ann", actor="eve", reason="request")
                expected["sales"] = second
            case "compact":
                j.compact("till", first)
                expected["sales"] = second

    races.before(read_models, "save_progress", make_change)
    apply_one_page(shop)

    assert {each.name: each.cursor for each in j.cursors()} == expected


def test_progress_respects_a_change_of_its_cursor_while_the_log_has_not_grown(shop: Shop, races: Races) -> None:
    shop.deploy()
    first = shop.sell(1)
    shop.app.recover()
    shop.sell(2)
    shop.app.journal.save_cursor("sales", first)
    races.before(read_models, "save_progress", lambda: shop.app.journal.save_cursor("sales", 0))

    apply_one_page(shop)

    assert shop.app.journal.cursor("sales") == 0


def test_progress_does_not_bring_back_a_deleted_cursor_from_an_empty_log(shop: Shop, races: Races) -> None:
    shop.deploy().rebuild()
    shop.sell(1)
    races.before(read_models, "save_progress", lambda: shop.app.journal.delete_cursor("sales"))

    apply_one_page(shop)

    assert list(shop.app.journal.cursors()) == []


def test_each_reset_but_the_first_is_logged(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "journal")
    shop.sell(1)
    shop.deploy().rebuild()
    shop.deploy().rebuild()
    shop.deploy(version=2)
    shop.app.recover()
    shop.database.unlink()
    shop.app.recover()

    lines = [line for line in caplog.records if "read_model_reset" in line.getMessage()]
    assert [line.levelname for line in lines] == ["INFO", "INFO", "WARNING"]
    for line, reason in zip(lines, ["rebuild", "version", "no-checkpoint"], strict=True):
        assert reason in line.getMessage()


def test_errors_after_a_dropped_checkpoint_name_its_table(shop: Shop) -> None:
    shop.app.read_model(shop.connect, reset=["CREATE TABLE sales (cents)"], name="sales")(insert)
    shop.sell(1)
    shop.app.recover()
    with contextlib.closing(shop.connect()) as db:
        db.execute("DROP TABLE journal_read_models")

    with pytest.raises(sqlite3.OperationalError):
        shop.app.recover()
    assert "journal_read_models" in str(Admin(shop.app.journal).status().cursors[0].error)

    shop.compact_clicks("click-1")
    assert "journal_read_models" in next(shop.app.check()).problem


@pytest.mark.parametrize("prefix", ["click-", ""])
def test_listed_compacted_events_are_passed(shop: Shop, prefix: str) -> None:
    sales = shop.deploy(past_compacted=[prefix])
    shop.compact_clicks("click-1")
    shop.sell(1)
    shop.compact_clicks("click-2")
    assert list(shop.app.check()) == []
    with shop.app.worker():
        sales.wait()
    sales.rebuild()

    click = shop.app.journal.append("click-3", 2, op_id="1")
    with pytest.raises(InvalidCompactionError, match="sales"):
        shop.app.journal.compact("click-3", click.position)
    shop.app.recover()
    shop.app.journal.compact("click-3", click.position)
    assert shop.rows() == [1, 2]


@pytest.mark.parametrize("version", [1, 2])
def test_unlisted_compacted_stream_is_named_and_changes_nothing(shop: Shop, version: int) -> None:
    last = shop.sell(1)
    shop.deploy().rebuild()
    shop.compact_clicks("click-1")
    shop.compact_clicks("view-1")
    shop.deploy(version=version, past_compacted=["click-"])

    assert "'view-1'" in next(shop.app.check()).problem
    with pytest.raises(CompactedCursorError, match=r"'view-1'.*past_compacted="):
        shop.app.recover()

    (status,) = Admin(shop.app.journal).status().cursors
    assert (shop.rows(), status.cursor, status.is_stuck) == ([1], last, True)
    assert "past_compacted=" in str(status.error)


def test_compaction_of_an_unlisted_stream_that_overtakes_a_rebuild_deletes_nothing(
    shop: Shop, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._store.PAGE_RECORDS", 1)
    sales = shop.deploy(past_compacted=["click-"])
    shop.sell(1, 2, 3)
    sales.rebuild()
    races.before(read_models, "hold_events", lambda: shop.compact_clicks("view-1"))

    with pytest.raises(CompactedCursorError):
        sales.rebuild()

    assert shop.rows() == [1, 2, 3]


def test_many_compacted_events_take_several_transactions(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._store.PAGE_RECORDS", 2)
    monkeypatch.setattr("journal._core.consumers.pages._COMMIT_EVENTS_MAX", 4)
    monkeypatch.setattr("journal.app.read_models.projection.SKIP_RECORDS", 4)
    cursors: list[int] = []
    sales = shop.deploy(lambda db, event: cursors.append(shop.app.journal.cursor("sales")), past_compacted=["click-"])
    first = shop.sell(1)
    shop.compact_clicks("click-1", 30)
    shop.sell(2)

    sales.rebuild()

    assert len(cursors) == 2
    assert cursors[1] > first


def test_status_shows_the_event_after_compacted_ones(shop: Shop) -> None:
    shop.deploy(past_compacted=["click-"]).rebuild()
    shop.compact_clicks("click-1")
    shop.sell(1)

    (status,) = Admin(shop.app.journal).status().cursors

    assert (status.op_id, status.is_stuck) == ("sale-1", False)


@pytest.mark.lmdb
@pytest.mark.usefixtures("small_pages")
def test_rebuild_applies_a_last_page_of_one_event(shop: Shop) -> None:
    sales = shop.deploy()
    for cents in range(8):
        shop.sell(cents)
        sales.rebuild()
        assert shop.rows() == list(range(cents + 1))
