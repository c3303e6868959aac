"""`sql.ReadModel` with tables in SQLite. The tests of the other database libraries are in `integration/contrib`."""

import contextlib
import shutil
import sqlite3
import threading
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from journal import Committed, Journal, Retry
from journal._engine.consumers.control import Control
from journal._engine.consumers.pages import Pager
from journal.contrib import sql
from journal.contrib._read_models.checkpoints import Checkpoints
from journal.contrib._read_models.projection import SqlProjection
from journal.contrib._read_models.tables import Tables
from journal.errors import (
    CompactedCursorError,
    InvalidCompactionError,
    InvalidCursorError,
    InvalidOperationError,
    JournalClosedError,
    JournalUsageError,
)
from tests.support.consumers import run_consumer
from tests.support.races import Races
from tests.support.read_models import catch_up, rebuild, running, status, wait_for_error
from tests.support.stubs import Clock, RecordingLogger, Stub
from tests.support.threads import BackgroundCall, BlockingStub, wait_for, wait_until

Open = Callable[..., Journal]
RESET = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents)"]
HOUR_NS = 3600 * 10**9


def insert(db: sqlite3.Connection, event: Committed) -> None:
    db.execute("INSERT INTO sales VALUES (?)", [event.data])


def insert_tenfold(db: sqlite3.Connection, event: Committed) -> None:
    db.execute("INSERT INTO sales VALUES (?)", [10 * event.data])


def insert_unless_zero(db: sqlite3.Connection, event: Committed) -> None:
    insert(db, event)
    if event.data == 0:
        raise ValueError("a sale of nothing")


def fail(db: sqlite3.Connection, event: Committed) -> None:
    raise ValueError("a bug")


@dataclass
class Shop:
    database: Path
    clock: Clock

    def connect(self) -> sqlite3.Connection:
        db = sqlite3.connect(self.database, timeout=60)
        db.execute("PRAGMA synchronous = OFF")
        return db

    def model(self, function: Any = insert, name: str = "sales", **options: Any) -> sql.ReadModel:
        return sql.ReadModel(name, options.pop("connect", self.connect), function, **{"reset": RESET, **options})

    def sell(self, j: Journal, *amounts: Any, stream: str = "till") -> int:
        for cents in amounts:
            self.clock.advance()  # Events with the same time count as one commit.
            j.append(stream, cents, op_id=f"sale-{cents}")
        return j.head()

    def execute(self, script: str) -> None:
        with contextlib.closing(self.connect()) as db:
            db.executescript(f"BEGIN IMMEDIATE; {script}; COMMIT")

    def rows(self) -> list[Any]:
        with contextlib.closing(self.connect()) as db:
            return [cents for (cents,) in db.execute("SELECT cents FROM sales")]


@pytest.fixture
def shop(tmp_path: Path, clock: Clock) -> Shop:
    return Shop(tmp_path / "shop.db", clock)


@pytest.mark.usefixtures("small_pages")
@pytest.mark.slow
def test_each_event_counts_once_across_restarts_and_rebuilds(j: Journal, shop: Shop) -> None:
    sales = shop.model()
    shop.sell(j, *range(7))
    catch_up(sales, j)

    with running(sales, j):
        j.wait_for_cursor("sales", shop.sell(j, 7))
        assert shop.rows() == list(range(8))
        shop.execute("INSERT INTO sales VALUES (99)")
        rebuild(sales, j)
        j.wait_for_cursor("sales", j.head())
        assert shop.rows() == list(range(8))


@pytest.mark.slow
def test_restart_with_the_same_version_keeps_the_rows(j: Journal, shop: Shop) -> None:
    shop.sell(j, 1)
    catch_up(shop.model(), j)
    shop.sell(j, 2)

    catch_up(shop.model(insert_tenfold), j)

    assert shop.rows() == [1, 20]


def test_reset_can_be_a_function(j: Journal, shop: Shop) -> None:
    shop.execute("CREATE TABLE sales AS SELECT 99 AS cents")
    shop.sell(j, 1)

    catch_up(shop.model(reset=lambda db: db.execute("DELETE FROM sales")), j)

    assert shop.rows() == [1]


# Failures


@pytest.mark.slow
def test_failure_is_reported_at_its_commit_and_a_fix_catches_up(j: Journal, shop: Shop, clock: Clock) -> None:
    before = shop.sell(j, 1, 2)
    clock.advance()
    j.append_all("till", [("first half", 3), ("second half", 0)])
    shop.sell(j, 4)

    with running(shop.model(insert_unless_zero), j):
        j.wait_for_cursor("sales", before)
        failed = wait_for_error(j, "a sale of nothing")
        with pytest.raises(ValueError, match="is running"):
            j.admin.move_cursor("sales", None, actor="eve", reason="unused")
    assert (failed.kind, failed.op_id, failed.is_running) == ("read_model", "first half", True)
    assert shop.rows() == [1, 2]
    with pytest.raises(ValueError, match="is a read model"):
        j.admin.move_cursor("sales", "end", actor="eve", reason="stuck")

    catch_up(shop.model(), j)
    assert (shop.rows(), status(j).error) == ([1, 2, 3, 0, 4], None)


def test_operator_can_end_the_backoff(j: Journal, shop: Shop) -> None:
    function = Stub(ValueError("a bug"), None)
    position = shop.sell(j, 1)

    with running(shop.model(function), j, retry=Retry(initial=3600, maximum=3600)):
        wait_for_error(j, "a bug")
        assert j.admin.retry_consumer("sales", actor="eve", reason="fixed")
        j.wait_for_cursor("sales", position)


def test_error_after_the_commit_does_not_repeat_the_page(j: Journal, shop: Shop) -> None:
    errors: list[Exception] = []

    class Connection(sqlite3.Connection):
        def close(self) -> None:
            super().close()
            if errors:
                raise errors.pop()

    def apply(db: sqlite3.Connection, event: Committed) -> None:
        insert(db, event)
        errors.append(ConnectionError())

    shop.sell(j, 1)
    catch_up(shop.model(apply, connect=lambda: sqlite3.connect(shop.database, factory=Connection)), j)

    assert shop.rows() == [1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "statements", ["COMMIT", "COMMIT; BEGIN", "ROLLBACK", "ROLLBACK; INSERT INTO sales VALUES (1); COMMIT; BEGIN"]
)
def test_function_that_ends_its_transaction_is_stuck_until_a_rebuild(j: Journal, shop: Shop, statements: str) -> None:
    def apply(db: sqlite3.Connection, event: Committed) -> None:
        insert(db, event)
        for statement in statements.split(";"):
            db.execute(statement)

    position = shop.sell(j, 1)
    with running(shop.model(apply), j, retry=Retry(initial=3600, maximum=3600)):
        wait_for_error(j, "must.not.commit")

    with running(shop.model(), j):
        assert wait_for_error(j, "may not match their checkpoint").is_stuck
        assert j.cursor("sales") == 0
        rebuild(shop.model(), j)
        j.wait_for_cursor("sales", position)
    assert shop.rows() == [1]


def test_reset_that_commits_raises_and_runs_again_once_fixed(j: Journal, shop: Shop) -> None:
    shop.sell(j, 1)
    with pytest.raises(ValueError, match="must not commit"):
        catch_up(shop.model(reset=lambda db: db.executescript(";".join(RESET))), j)

    catch_up(shop.model(), j)

    assert shop.rows() == [1]


def test_async_function_with_a_blocking_connection_raises_before_any_write(j: Journal, shop: Shop) -> None:
    async def apply(db: sqlite3.Connection, event: Committed) -> None: ...

    with pytest.raises(TypeError, match="async def"):
        catch_up(shop.model(apply), j)

    assert j.admin.consumers() == []


def test_function_that_returns_a_coroutine_does_not_advance(j: Journal, shop: Shop) -> None:
    async def apply(db: sqlite3.Connection) -> None: ...

    shop.sell(j, 1)
    with running(shop.model(lambda db, event: apply(db)), j):
        assert wait_for_error(j, "returned a coroutine").cursor == 0


def test_database_that_forgets_its_checkpoint_raises(j: Journal, shop: Shop) -> None:
    with pytest.raises(ValueError, match=":memory:"):
        catch_up(shop.model(connect=lambda: sqlite3.connect(":memory:")), j)


def test_slow_function_is_reported_as_hung_and_stopping_waits_for_it(
    j: Journal, shop: Shop, clock: Clock, races: Races
) -> None:
    block = BlockingStub()

    def apply(db: sqlite3.Connection, event: Committed) -> None:
        block()
        insert(db, event)

    shop.sell(j, 1)
    races.after(Control, "stop", block.open)
    with running(shop.model(apply), j):
        block.wait_until_entered()
        assert not status(j).is_stuck
        clock.advance(2 * HOUR_NS)
        assert status(j).reason == "hung"
    assert shop.rows() == [1]


# Versions and rebuilds


def test_higher_version_rebuilds_before_its_block_starts(j: Journal, shop: Shop) -> None:
    shop.sell(j, 1)
    catch_up(shop.model(), j)

    with running(shop.model(fail, version=2), j):
        assert (shop.rows(), j.cursor("sales")) == ([], 0)

    catch_up(shop.model(insert_tenfold, version=2), j)
    assert shop.rows() == [10]


def test_version_that_another_process_has_just_built_is_not_reset_again(j: Journal, shop: Shop, races: Races) -> None:
    catch_up(shop.model(), j)
    other_process = "UPDATE journal_projections SET version = 2; INSERT INTO sales VALUES (99)"
    races.before(Tables, "install", lambda: shop.execute(other_process))

    catch_up(shop.model(version=2), j)

    assert shop.rows() == [99]


def test_lower_version_stands_by_and_raises_the_alarm_until_a_rebuild(
    open_journal: Open, shop: Shop, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.contrib._read_models.projection._SUPERSEDED_SECONDS", 0.01)
    j = open_journal(logger=(logger := RecordingLogger()))
    shop.sell(j, 1)
    catch_up(shop.model(insert_tenfold, version=2), j)
    position = shop.sell(j, 2)

    with running(shop.model(), j):
        wait_until(lambda: logger.named("read_model_superseded"))
        clock.advance(2 * HOUR_NS)
        assert (shop.rows(), status(j).reason, status(j).is_stuck) == ([10], "unattended", True)
        rebuild(shop.model(), j)
        j.wait_for_cursor("sales", position)
    assert shop.rows() == [1, 2]


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("cause", ["rebuild", "version", "no-checkpoint"])
def test_reset_deletes_nothing_if_an_event_is_unreadable(open_journal: Open, shop: Shop, cause: str) -> None:
    with open_journal() as j:
        position = shop.sell(j, *range(9), "text")
        catch_up(shop.model(), j)
    if cause == "no-checkpoint":
        shop.execute("DROP TABLE journal_projections")
    j = open_journal(events=int)
    start = rebuild if cause == "rebuild" else catch_up

    with pytest.raises(InvalidOperationError, match=r"(?s)'sale-text'.*'sales' is unchanged"):
        start(shop.model(version=2), j)

    assert (shop.rows(), j.cursor("sales")) == ([*range(9), "text"], position)


def test_reset_that_fails_leaves_the_old_version_working(j: Journal, shop: Shop) -> None:
    position = shop.sell(j, 1)
    catch_up(shop.model(), j)

    with pytest.raises(sqlite3.OperationalError):
        catch_up(shop.model(reset=["DROP TABLE sales", "a typo"], version=2), j)

    assert j.cursor("sales") == position
    shop.sell(j, 2)
    catch_up(shop.model(), j)
    assert shop.rows() == [1, 2]


def test_check_of_the_events_holds_no_lock_and_can_be_stopped(open_journal: Open, shop: Shop, races: Races) -> None:
    block = BlockingStub()

    @dataclass
    class Sold:
        cents: int

        def __post_init__(self) -> None:
            block()

    with open_journal() as j:
        j.append("till", {"cents": 1}, op_id="sale")
        catch_up(shop.model(lambda db, event: None), j)
    j = open_journal(events=Sold)
    start = BackgroundCall(lambda: catch_up(shop.model(version=2), j))
    block.wait_until_entered()
    shop.execute("INSERT INTO sales VALUES (1)")
    races.after(Control, "stop", block.open)

    j.close()

    with pytest.raises(JournalClosedError):
        start.result()
    assert shop.rows() == [1]


@pytest.mark.parametrize("version, rows", [(1, [1, 2]), (2, [])])
def test_page_that_was_read_before_a_rebuild_is_dropped(
    open_journal: Open, shop: Shop, version: int, rows: list[int]
) -> None:
    j = open_journal(logger=(logger := RecordingLogger()))
    before_connecting: list[Callable[[], None]] = []

    def connect() -> sqlite3.Connection:
        if before_connecting:
            before_connecting.pop()()
        return shop.connect()

    with running(shop.model(connect=connect), j):
        j.wait_for_cursor("sales", shop.sell(j, 1))
        before_connecting.append(lambda: rebuild(shop.model(version=version), j))
        position = shop.sell(j, 2)
        wait_until(lambda: j.cursor("sales") == position or logger.named("read_model_superseded"))

    assert (shop.rows(), logger.named("consumer_failed")) == (rows, [])


def test_first_page_of_a_lower_version_is_dropped(open_journal: Open, shop: Shop, races: Races) -> None:
    j = open_journal(logger=(logger := RecordingLogger()))
    shop.sell(j, 1)
    races.before(Tables, "apply", lambda: rebuild(shop.model(version=2), j))

    with running(shop.model(), j):
        wait_until(lambda: logger.named("read_model_superseded") or shop.rows())

    assert shop.rows() == []


def test_progress_from_before_a_rebuild_is_not_saved(j: Journal, shop: Shop) -> None:
    after_commit: list[Callable[[], None]] = []
    cursors = []

    class Connection(sqlite3.Connection):
        def close(self) -> None:
            super().close()
            if after_commit:
                after_commit.pop()()

    def apply(db: sqlite3.Connection, event: Committed) -> None:
        insert(db, event)
        cursors.append(j.cursor("sales"))
        if len(cursors) == 1:
            after_commit.append(lambda: rebuild(shop.model(), j))

    shop.sell(j, 1)
    catch_up(shop.model(apply, connect=lambda: sqlite3.connect(shop.database, factory=Connection)), j)

    assert (shop.rows(), cursors) == ([1], [0, 0])


def test_cursor_stays_back_while_a_rebuild_is_about_to_commit(j: Journal, shop: Shop, races: Races) -> None:
    commit = BlockingStub()
    is_waiting = threading.Event()

    def connect() -> sqlite3.Connection:
        db = shop.connect()
        db.set_trace_callback(lambda text: text == "RELEASE journal_once" and db.total_changes and commit())
        return db

    position = shop.sell(j, 1)
    with running(shop.model(), j):
        j.wait_for_cursor("sales", position)
        races.before(Tables, "read_locked", is_waiting.set)
        rebuilding = BackgroundCall(lambda: rebuild(shop.model(connect=connect), j))
        commit.wait_until_entered()
        wait_for(is_waiting)
        with pytest.raises(TimeoutError):
            j.wait_for_cursor("sales", position, timeout=0.05)
        commit.open()
        rebuilding.result()
        j.wait_for_cursor("sales", position)
        assert shop.rows() == [1]


def test_each_reset_but_the_first_is_logged(open_journal: Open, shop: Shop) -> None:
    j = open_journal(logger=(logger := RecordingLogger()))
    catch_up(shop.model(), j)
    rebuild(shop.model(), j)
    catch_up(shop.model(version=2), j)
    shop.database.unlink()
    catch_up(shop.model(version=2), j)

    lines = [(line.level, line.values["reason"]) for line in logger.named("read_model_reset")]
    assert lines == [("info", "rebuild"), ("info", "version"), ("warning", "no-checkpoint")]


# Deleted events


@pytest.mark.parametrize("start", [rebuild, catch_up])
@pytest.mark.parametrize("is_race", [False, True])
def test_rebuild_that_needs_deleted_events_raises_and_keeps_the_rows(
    j: Journal, shop: Shop, races: Races, start: Any, is_race: bool
) -> None:
    position = shop.sell(j, 1, 2)
    catch_up(shop.model(), j)
    if is_race:
        races.before(Checkpoints, "_rewind", lambda: j.store.compact("till", position))
    else:
        j.store.compact("till", position)

    with pytest.raises(CompactedCursorError, match="deleted events of stream 'till'"):
        start(shop.model(version=2), j)

    assert (shop.rows(), j.cursor("sales")) == ([1, 2], position)
    shop.sell(j, 3)
    catch_up(shop.model(), j)
    assert shop.rows() == [1, 2, 3]


def test_model_of_one_stream_starts_and_rebuilds_after_another_was_compacted(j: Journal, shop: Shop) -> None:
    shop.sell(j, 1)
    j.store.compact("clicks", shop.sell(j, 98, stream="clicks"))
    with pytest.raises(CompactedCursorError):
        catch_up(shop.model(), j)
    assert j.admin.consumers() == []

    sales = shop.model(stream="till")
    catch_up(sales, j)
    rebuild(sales, j)
    j.store.compact("clicks", shop.sell(j, 99, stream="clicks"))
    catch_up(sales, j)

    assert shop.rows() == [1]
    with pytest.raises(ValueError, match="belongs to stream 'till'"):
        rebuild(shop.model(stream="other"), j)


def forget_webhooks(j: Journal, clock: Clock, *, with_streams: bool = False) -> None:
    j.save_cursor("webhooks", j.head())
    for _ in range(1 + with_streams):
        clock.advance(2 * HOUR_NS)
        j.store.forget_events(
            "webhook-", older_than=timedelta(hours=1), with_streams=with_streams, past_read_models=True
        )


@pytest.mark.slow
@pytest.mark.parametrize("deletion", ["compact", "forget", "forget with streams"])
def test_model_is_added_and_rebuilt_past_deleted_events(j: Journal, shop: Shop, clock: Clock, deletion: str) -> None:
    shop.sell(j, 97, stream="webhook-1")
    shop.sell(j, 1)
    last = shop.sell(j, 98, 99, stream="webhook-1")
    if deletion == "compact":
        j.store.compact("webhook-1", last)
    else:
        forget_webhooks(j, clock, with_streams=deletion == "forget with streams")
    with pytest.raises(CompactedCursorError, match=r"stream 'webhook-.*past_compacted="):
        catch_up(shop.model(past_compacted=["click-"]), j)
    sales = shop.model(past_compacted=["click-", "webhook-"])

    catch_up(sales, j)
    assert shop.rows() == [1]

    with running(sales, j):
        j.wait_for_cursor("sales", j.head())
        assert (status(j).error, status(j).position) == (None, None)
        rebuild(sales, j)
        j.wait_for_cursor("sales", shop.sell(j, 2, stream="webhook-2"))
    assert shop.rows() == [1, 2]


@pytest.mark.parametrize("stream", [None, "webhook-1"])
def test_cursor_passes_compacted_events_at_the_end_and_stays_there(j: Journal, shop: Shop, stream: str | None) -> None:
    last = shop.sell(j, 98, 99, stream="webhook-1")
    j.store.compact("webhook-1", last)
    catch_up(shop.model(stream=stream, past_compacted=["webhook-"]), j)
    assert j.cursor("sales") == last

    with running(shop.model(stream=stream, past_compacted=["webhook-"]), j):
        assert j.cursor("sales") == last
        j.wait_for_cursor("sales", shop.sell(j, 1, stream="webhook-1"))
    assert shop.rows() == [1]


def test_failure_after_compacted_events_is_reported_and_can_be_retried(j: Journal, shop: Shop) -> None:
    j.store.compact("webhook-1", shop.sell(j, 99, stream="webhook-1"))
    position = shop.sell(j, 1)
    sales = shop.model(Stub(ValueError("a bug"), None), past_compacted=["webhook-"])

    with running(sales, j, retry=Retry(initial=3600, maximum=3600)):
        assert wait_for_error(j, "a bug").position == position
        with pytest.raises(TimeoutError):
            j.wait_for_cursor("sales", position, timeout=0.01)
        assert j.admin.retry_consumer("sales", actor="eve", reason="fixed")
        j.wait_for_cursor("sales", position)


@pytest.mark.usefixtures("small_pages")
@pytest.mark.slow
def test_restored_tables_get_no_event_after_a_forgotten_one_that_they_need(
    j: Journal, shop: Shop, clock: Clock
) -> None:
    sales = shop.model(past_compacted=["click-"])
    shop.sell(j, 98, stream="webhook-1")
    shop.sell(j, *range(30))
    shop.sell(j, 99, stream="webhook-1")
    catch_up(sales, j)
    forget_webhooks(j, clock)
    shop.execute("DELETE FROM sales; UPDATE journal_projections SET position = 0")

    with running(sales, j):
        assert wait_for_error(j, "past_compacted=").cursor == 0
    assert shop.rows() == []


def test_cursor_goes_back_if_restored_tables_lack_only_forgotten_events(j: Journal, shop: Shop, clock: Clock) -> None:
    shop.sell(j, 99, stream="webhook-1")
    catch_up(shop.model(), j)
    forget_webhooks(j, clock, with_streams=True)
    shop.execute("DELETE FROM sales; UPDATE journal_projections SET position = 0")

    with running(shop.model(), j):
        assert wait_for_error(j, "deleted events").cursor == 0


def test_erasure_waits_for_the_read_model_and_a_rebuild_omits_its_events(j: Journal, shop: Shop, races: Races) -> None:
    def erase() -> None:
        j.admin.erase_stream("ann", actor="eve", reason="asked")

    shop.sell(j, 1)
    shop.sell(j, 2, stream="ann")
    with running(shop.model(fail), j), pytest.raises(InvalidCompactionError, match="failing read model, deploy a fix"):
        erase()
    catch_up(shop.model(), j)

    races.before(Checkpoints, "_rewind", erase)
    catch_up(shop.model(version=2), j)

    assert shop.rows() == [1]


def test_deleted_cursor_returns_unless_its_events_are_gone(j: Journal, shop: Shop) -> None:
    shop.sell(j, 1)
    catch_up(shop.model(), j)
    j.admin.move_cursor("sales", None, actor="ann", reason="retired")
    shop.sell(j, 2)
    catch_up(shop.model(insert_tenfold), j)
    j.admin.move_cursor("sales", None, actor="ann", reason="retired")
    j.store.compact("till", shop.sell(j, 3))

    with pytest.raises(CompactedCursorError):
        catch_up(shop.model(), j)

    assert (shop.rows(), j.admin.consumers()) == ([1, 20], [])


# Restores


@pytest.mark.slow
@pytest.mark.parametrize("version", [1, 2])
def test_tables_with_events_that_a_restore_lost_are_kept_until_a_rebuild(
    j: Journal, open_journal: Open, shop: Shop, tmp_path: Path, version: int
) -> None:
    shop.sell(j, 1)
    j.store.backup(tmp_path / "backup")
    lost = shop.sell(j, 2)
    catch_up(shop.model(), j)
    restored = open_journal(tmp_path / "backup")
    position = shop.sell(restored, 3)
    sales = shop.model(version=version)

    with running(sales, restored, retry=Retry(initial=3600, maximum=3600)):
        assert wait_for_error(restored, "lost in a restore").is_stuck
        assert shop.rows() == [1, 2]
        rebuild(sales, restored)
        restored.wait_for_cursor("sales", position)

    assert shop.rows() == [1, 3]
    with pytest.raises(InvalidCursorError):
        restored.wait_for_cursor("sales", lost)


def test_restore_that_loses_none_of_its_events_needs_no_rebuild(
    j: Journal, open_journal: Open, shop: Shop, tmp_path: Path
) -> None:
    shop.sell(j, 1)
    j.store.backup(tmp_path / "backup")
    shop.sell(j, 99, stream="clicks")
    catch_up(shop.model(stream="till"), j)
    restored = open_journal(tmp_path / "backup")
    shop.sell(restored, 2)

    catch_up(shop.model(insert_tenfold, stream="till"), restored)

    assert shop.rows() == [1, 20]


@pytest.mark.parametrize("has_backup", [False, True])
def test_restored_database_blocks_compaction_until_it_has_caught_up(
    j: Journal, shop: Shop, tmp_path: Path, races: Races, has_backup: bool
) -> None:
    first = shop.sell(j, 1)
    catch_up(shop.model(), j)
    shutil.copy(shop.database, tmp_path / "backup.db")
    last = shop.sell(j, 2)
    catch_up(shop.model(), j)
    shop.database = tmp_path / ("backup.db" if has_backup else "empty.db")
    races.before(Tables, "read_locked", first_round := BlockingStub())

    with running(shop.model(), j):
        assert j.cursor("sales") == (first if has_backup else 0)
        with pytest.raises(InvalidCompactionError, match="sales"):
            j.store.compact("till", last)
        first_round.open()
        j.wait_for_cursor("sales", last)
    assert shop.rows() == [1, 2]


@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize(
    "change",
    [
        "DROP TABLE journal_projections",
        "DELETE FROM journal_projections",
        "UPDATE journal_projections SET version = 1",
        "UPDATE journal_projections SET position = 0",
    ],
)
def test_running_model_refills_a_database_that_has_gone_back(
    j: Journal, shop: Shop, monkeypatch: pytest.MonkeyPatch, change: str, is_idle: bool
) -> None:
    monkeypatch.setattr(SqlProjection, "_idle_seconds", 0.01 if is_idle else 3600)
    with running(shop.model(version=2), j):
        j.wait_for_cursor("sales", shop.sell(j, 1))
        shop.execute(f"DELETE FROM sales; {change}")
        if is_idle:
            wait_until(shop.rows)
        j.wait_for_cursor("sales", shop.sell(j, 2))
    assert shop.rows() == [1, 2]


@pytest.mark.parametrize(
    "change, problem, is_rewound",
    [
        ("UPDATE journal_projections SET journal = 'other'", "another journal", False),
        ("UPDATE journal_projections SET unfinished = 1", "may not match", False),
        ("UPDATE journal_projections SET position = 0", "compacted", True),
        ("DELETE FROM journal_projections", "deleted events.*journal_projections", True),
    ],
)
def test_running_model_stops_at_a_checkpoint_that_has_become_unusable(
    j: Journal, shop: Shop, change: str, problem: str, is_rewound: bool
) -> None:
    position = shop.sell(j, 1)
    with running(shop.model(), j):
        j.wait_for_cursor("sales", position)
        j.store.compact("till", position)
        shop.execute(change)
        shop.sell(j, 2)
        failed = wait_for_error(j, problem)
    assert (shop.rows(), failed.cursor < position) == ([1], is_rewound)


def test_event_that_the_database_has_lost_cannot_be_erased_once_it_was_read_again(
    j: Journal, shop: Shop, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    def try_to_erase() -> None:
        with contextlib.suppress(InvalidCompactionError):
            j.admin.erase_stream("till", actor="eve", reason="asked")

    monkeypatch.setattr(SqlProjection, "_idle_seconds", 0.01)
    with running(shop.model(), j):
        j.wait_for_cursor("sales", shop.sell(j, 1))
        races.after(Pager, "read", try_to_erase)
        shop.execute("DELETE FROM sales; UPDATE journal_projections SET position = 0")
        wait_until(shop.rows)

    assert shop.rows() == [event.data for event in j.read()]


def test_tables_of_another_journal_are_kept_until_a_rebuild(
    j: Journal, open_journal: Open, shop: Shop, tmp_path: Path
) -> None:
    shop.sell(j, 1)
    catch_up(shop.model(), j)
    other = open_journal(tmp_path / "other")
    shop.sell(other, 2)
    sales = shop.model(version=2)

    with pytest.raises(ValueError, match="another journal"):
        catch_up(sales, other)
    assert shop.rows() == [1]

    rebuild(sales, other)
    catch_up(sales, other)
    assert shop.rows() == [2]


# Names and arguments


@pytest.mark.parametrize("start", [rebuild, catch_up])
@pytest.mark.parametrize("owner", ["consumer", "recover", "save_cursor", "race"])
def test_name_of_a_consumer_raises_and_does_not_rewind_it(
    j: Journal, shop: Shop, races: Races, start: Any, owner: str
) -> None:
    shop.execute("CREATE TABLE sales AS SELECT 99 AS cents")
    position = shop.sell(j, 1)
    match owner:
        case "consumer":
            with j.consumer("sales", intents=lambda event: [], start="beginning"):
                j.wait_for_cursor("sales", position)
        case "recover":
            j.recover("sales", intents=lambda event: [])
        case "save_cursor":
            j.save_cursor("sales", position)
        case "race":
            races.before(Checkpoints, "_rewind", lambda: j.save_cursor("sales", position))

    with pytest.raises(ValueError, match="another consumer"):
        start(shop.model(), j)

    assert (shop.rows(), j.cursor("sales")) == ([99], position)


def test_consumer_cannot_take_the_name_of_a_read_model(j: Journal, shop: Shop) -> None:
    rebuild(shop.model(), j)

    with pytest.raises(ValueError, match="belongs to a read model"):
        run_consumer(j, "sales", intents=lambda event: [], start="end")


def test_cursor_of_a_projection_is_taken_over_only_once_that_has_stopped(j: Journal, shop: Shop) -> None:
    with j.projection("sales", apply=lambda page: None, checkpoint=lambda: 0):
        wait_until(lambda: status(j).is_running)
        with pytest.raises(ValueError, match="another consumer"):
            rebuild(shop.model(), j)
    shop.sell(j, 1)

    catch_up(shop.model(), j)

    assert shop.rows() == [1]


@pytest.mark.slow
def test_rename_stops_the_old_name_but_not_the_models_of_other_tables(j: Journal, shop: Shop) -> None:
    visits = shop.model(lambda db, event: None, "visits", reset=["CREATE TABLE visits (id)"])
    with running(shop.model(), j), running(visits, j), running(shop.model(name="turnover"), j):
        position = shop.sell(j, 1)
        j.wait_for_cursor("turnover", position)
        j.wait_for_cursor("visits", position)
        wait_for_error(j, "another name")
    assert shop.rows() == [1]


@pytest.mark.parametrize("start", [rebuild, catch_up])
def test_read_only_journal_raises_before_connecting(open_journal: Open, shop: Shop, start: Any) -> None:
    open_journal().close()

    with pytest.raises(JournalUsageError):
        start(shop.model(), open_journal(readonly=True))

    assert not shop.database.exists()


@pytest.mark.parametrize(
    "options, error",
    [
        ({"reset": "DELETE FROM sales"}, TypeError),
        ({"reset": [1]}, TypeError),
        ({"reset": []}, ValueError),
        ({"reset": lambda: None}, TypeError),
        ({"version": 0}, ValueError),
        ({"version": "2"}, TypeError),
        ({"name": ""}, ValueError),
        ({"stream": 1}, TypeError),
        ({"past_compacted": "webhook-"}, TypeError),
        ({"past_compacted": [1]}, TypeError),
        ({"connect": "shop.db"}, TypeError),
        ({"function": lambda event: None}, TypeError),
        ({"function": lambda db, event: (yield)}, TypeError),
    ],
)
def test_invalid_argument_raises(shop: Shop, options: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error, match=next(iter(options))):
        shop.model(**options)


def test_erasure_names_the_remedy_for_a_failing_read_model(j: Journal, shop: Shop) -> None:
    shop.sell(j, 1)
    with running(shop.model(fail), j):
        wait_for_error(j, "a bug")

    with pytest.raises(InvalidCompactionError, match="failing read model, deploy a fix"):
        j.admin.erase_stream("till", actor="eve", reason="asked")
