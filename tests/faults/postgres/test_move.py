"""Moves, restores and migrations that are killed, raced or given extreme data."""

import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import journal
from journal._backends import transfer
from journal._backends.lmdb import endpoint
from journal._base.format.packing import digest
from journal._base.format.records import OperationRecord, PrunedRecord, StepRecord
from journal._base.format.tables import IDENTITIES, identity_key
from journal._base.storage import Pending, Write
from journal._ops.locations import init, move
from tests.support.cli import fill, run
from tests.support.cursors import saved_cursors
from tests.support.postgres import connect, sql

pytestmark = pytest.mark.postgres

COUNT = journal.Reducer(initial=lambda: 0, apply=lambda count, _: count + 1, type=int, snapshot_every=1)


DIRECTIONS = ["lmdb-to-postgres", "postgres-to-lmdb", "lmdb-to-lmdb", "postgres-to-postgres"]
in_every_direction = pytest.mark.parametrize("new_locations", DIRECTIONS, indirect=True)


@pytest.fixture(params=DIRECTIONS[:2])
def new_locations(request: pytest.FixtureRequest, tmp_path: Path, new_postgres_url: Any) -> Callable[[], list[str]]:
    """Return a function that returns two unused locations."""
    stores = request.param.split("-to-")
    return lambda: [str(tmp_path / os.urandom(4).hex()) if store == "lmdb" else new_postgres_url() for store in stores]


@pytest.fixture
def new_pair(new_locations: Callable[[], list[str]]) -> Callable[[], list[str]]:
    """Return a function that returns a filled source and a missing target."""

    def new() -> list[str]:
        pair = new_locations()
        with journal.open(pair[0], create=True, state=COUNT) as j:
            fill(j)
            j.save_cursor("mailer", 1)
        return pair

    return new


def contents(location: str | Path) -> list[Any]:
    with journal.open(location, state=COUNT, readonly=True) as j:
        assert list(j.store.verify()) == []
        return [
            j.journal_id,
            list(j.store.log()),
            list(j.effects()),
            saved_cursors(j),
            j.load("orders"),
            j.admin.outbox(),
            j.admin.restored(),
        ]


def is_writable(location: str, journal_id: str) -> bool:
    with (
        contextlib.suppress(FileNotFoundError, journal.errors.JournalUnavailableError),
        journal.open(location) as j,
    ):
        return j.journal_id == journal_id
    return False


def losing_rows() -> contextlib.AbstractContextManager[object]:
    """Leave an index out of each copy, which then fails its check."""
    return mock.patch.object(transfer, "TABLES", [table for table in transfer.TABLES if table != IDENTITIES])


def move_until_killed(source: str, target: str, writes: int, first_step: str | None = None) -> bool:
    """Move in a process that is killed before its next write to either store. Return whether that happened.

    If `first_step` is given, the writes before that step do not count.
    """
    from journal._backends.postgres.endpoint import PostgresEndpoint

    counter = itertools.count()

    def killing(write: Any) -> Any:
        return lambda *args, **kwargs: (
            os.kill(os.getpid(), signal.SIGKILL) if next(counter) == writes else write(*args, **kwargs)
        )

    def start_counting(step: str | None, _: object = None) -> Any:
        if step == first_step:
            for cls in (PostgresEndpoint, endpoint._LmdbTarget):
                setattr(cls, "_write", killing(cls._write))  # noqa: B010 - mypy forbids assigning a method
        return contextlib.nullcontext(lambda _: None)

    if not (pid := os.fork()):
        try:
            start_counting(None)
            with contextlib.suppress(journal.errors.CorruptRecordError):
                move(source, target, start_counting)
            os._exit(0)
        finally:
            os._exit(1)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    assert status in (0, -signal.SIGKILL)
    return bool(status)


@in_every_direction
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_move_killed_before_each_write_resumes_and_never_leaves_two_writable_journals(new_pair: Any) -> None:
    states = []
    for writes in itertools.count():
        source, target = new_pair()
        expected = contents(source)
        was_killed = move_until_killed(source, target, writes)
        states.append((is_writable(source, expected[0]), is_writable(target, expected[0])))
        assert move(source, target) == 10
        assert contents(target) == expected
        if not was_killed:
            break
    assert [state for state, _ in itertools.groupby(states)] == [(True, False), (False, False), (False, True)]


@in_every_direction
def test_copy_that_fails_its_check_leaves_the_source_in_use(new_pair: Any) -> None:
    source, target = new_pair()

    with losing_rows(), pytest.raises(journal.errors.CorruptRecordError, match=r"indexes.*\. Run the move again"):
        move(source, target)

    with pytest.raises(journal.errors.JournalUnavailableError, match="incomplete copy"):
        journal.open(target)
    with journal.open(source, create=True, state=COUNT) as j:
        j.append("orders", {}, op_id="after-the-failure")
    expected = contents(source)
    assert move(source, target) == 11
    assert contents(target) == expected


@in_every_direction
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_failed_move_that_is_killed_while_it_is_undone_resumes(new_pair: Any) -> None:
    states = []
    for writes in itertools.count():
        source, target = new_pair()
        expected = contents(source)
        with losing_rows():
            was_killed = move_until_killed(source, target, writes, "verifying the copy")
        states.append((is_writable(source, expected[0]), is_writable(target, expected[0])))
        assert move(source, target) == 10
        assert contents(target) == expected
        assert not is_writable(source, expected[0])
        if not was_killed:
            break
    assert states == [(False, False), (False, False), (True, False)]


def test_move_cannot_activate_a_copy_whose_source_another_move_has_unsealed(new_postgres_url: Any) -> None:
    has_copied, may_activate = threading.Event(), threading.Event()
    seconds = []

    def start_second(step: str, _: object) -> Any:
        if step == "copying changes":
            seconds.append(pool.submit(move, source, target, pause_second))
            has_copied.wait()
        return contextlib.nullcontext(lambda _: None)

    def pause_second(step: str, _: object) -> Any:
        if step == "verifying the copy":
            has_copied.set()
            may_activate.wait()
        return contextlib.nullcontext(lambda _: None)

    source, target = new_postgres_url(), new_postgres_url()
    with journal.open(source, create=True) as j:
        fill(j)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(may_activate.set)
        with pytest.raises(journal.errors.JournalBusyError, match="taken over"):
            move(source, target, start_second)

    assert isinstance(seconds[0].exception(), journal.errors.JournalBusyError)
    assert (is_writable(source, j.journal_id), is_writable(target, j.journal_id)) == (True, False)


@pytest.mark.parametrize("new_locations", ["postgres-to-postgres"], indirect=True)
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_move_does_not_resume_one_that_has_been_undone_since_it_looked(new_pair: Any) -> None:
    from journal._backends.postgres.endpoint import PostgresEndpoint

    def receive_after_another_move(*args: Any, **kwargs: Any) -> Any:
        patch.stop()
        with losing_rows(), pytest.raises(journal.errors.CorruptRecordError):
            move(source, target)
        return PostgresEndpoint.receive(*args, **kwargs)

    source, target = new_pair()
    journal_id = contents(source)[0]
    assert move_until_killed(source, target, 0, "copying changes")
    patch = mock.patch.object(PostgresEndpoint, "receive", receive_after_another_move)
    patch.start()

    with pytest.raises(journal.errors.JournalBusyError, match="another move"):
        move(source, target)

    assert (is_writable(source, journal_id), is_writable(target, journal_id)) == (True, False)


def test_incomplete_copy_does_not_verify(new_pair: Any) -> None:
    source, target = new_pair()
    with in_use(source), pytest.raises(journal.errors.JournalBusyError):
        move(source, target)
    assert any("incomplete copy" in finding.problem for finding in journal.verify(target))


@pytest.mark.usefixtures("small_pages")
def test_operations_pruned_after_the_first_pass_leave_the_copy(new_pair: Any) -> None:
    source, target = new_pair()
    with journal.open(source, create=True, state=COUNT) as j:
        *old, _ = j.append_all("many", [(name, 1) for name in "abcd"])
    with in_use(source), pytest.raises(journal.errors.JournalBusyError):
        move(source, target)
    with journal.open(source) as j:
        rows = [(identity_key("many", 1, each.op_id), None) for each in old]
        rewrites = [(each.position, PrunedRecord(each.position, 1)) for each in old]
        j._handle.group.commit([Pending(Write(rows=rows, rewrites=rewrites))])
    expected = contents(source)

    move(source, target)

    assert contents(target) == expected
    with journal.open(target, create=True) as j:
        assert [each.op_id for each in j.read("many")] == ["d"]


def test_records_rewritten_after_the_first_pass_are_copied_again(new_pair: Any) -> None:
    source, target = new_pair()
    with journal.open(source, create=True, state=COUNT) as j:
        j.append_all("many", [(str(n), n) for n in range(2_100)])
    with in_use(source), pytest.raises(journal.errors.JournalBusyError):
        move(source, target)
    with pytest.raises(journal.errors.JournalUnavailableError, match="incomplete copy"):
        journal.open(target)
    with journal.open(source, state=COUNT) as j:
        j.store.compact("orders", 1)
        j.save_cursor("mailer", j.head())
        assert j.store.prune_effects(older_than=timedelta(0)) == 2
        j.store.reset("many")
    expected = contents(source)
    move(source, target)
    assert contents(target) == expected
    with journal.open(target) as j:
        with pytest.raises(journal.errors.EffectPrunedError):
            j.effect(("mail", 1), run=lambda: "again")
        assert j.append("orders", {}, op_id="next").sequence == 3
        assert list(j.store.verify()) == []


@contextlib.contextmanager
def in_use(location: str) -> Iterator[None]:
    """Keep an effect in flight in another process, which is killed at the end of the block."""
    script = (
        "import journal, sys; journal.open(sys.argv[1], create=True, grace=0)"
        ".effect('in-flight', run=lambda: input('running\\n'))"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, location], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as child:
        try:
            assert child.stdout is not None
            assert child.stdout.readline() == b"running\n"
            yield
        finally:
            child.kill()


def test_owner_that_died_before_the_move_counts_as_ended(new_pair: Any) -> None:
    def not_performed() -> None:
        raise journal.NotPerformed("not found")

    source, target = new_pair()
    with in_use(source):
        pass
    move(source, target)
    with journal.open(target, create=True, grace=0) as j:
        assert isinstance(j.effect("in-flight", run=lambda: "sent", reconcile=not_performed), journal.Accepted)


def test_sealed_source_yields_only_a_restored_journal(new_pair: Any) -> None:
    (source, target), (other, elsewhere) = new_pair(), new_pair()
    move(source, target)
    with pytest.raises(journal.errors.JournalUnavailableError, match="was moved to"):
        move(source, elsewhere)
    for pair in ((other, target), (target, source)):
        with pytest.raises(FileExistsError):
            move(*pair)
    journal.restore(source, elsewhere)
    with journal.open(elsewhere) as j, pytest.raises(journal.EffectUnresolvedError) as caught:
        j.effect("new", run=lambda: "sent")
    assert caught.value.reason == "restored"


def test_overtaken_move_cannot_change_the_active_target(new_postgres_url: Any) -> None:
    def progress(step: str, _: object) -> Any:
        if step == "copying changes":
            move(source, target)
            with journal.open(target, create=True) as j:
                j.append("s", 1, op_id="kept")
        return contextlib.nullcontext(lambda _: None)

    source, target = new_postgres_url(), new_postgres_url()
    journal.open(source, create=True).close()
    with pytest.raises(journal.errors.JournalBusyError, match="taken over"):
        move(source, target, progress)
    assert sql(target, "SELECT op_id FROM operations") == [("kept",)]


def test_corrupt_source_is_not_sealed(postgres_url: str, tmp_path: Path) -> None:
    with journal.open(postgres_url, create=True) as j:
        fill(j)
    sql(postgres_url, "DELETE FROM map WHERE position = 4")
    with pytest.raises(journal.errors.CorruptRecordError):
        move(postgres_url, tmp_path)
    assert is_writable(postgres_url, j.journal_id)


@pytest.mark.parametrize(
    "damage, table",
    [
        (r"UPDATE map SET value = '\xc1' WHERE key = '\x02'::bytea || 'mailer'", "cursors"),
        (r"UPDATE map SET value = NULL WHERE key = '\x02'::bytea || 'mailer'", "cursors"),
        (r"UPDATE map SET position = -1 WHERE key = '\x02'::bytea || 'mailer'", "cursors"),
        (r"INSERT INTO map VALUES (0, '\x01'::bytea || repeat('k', 511)::bytea, '')", "meta"),
        (r"UPDATE map SET value = '' WHERE key >= '\x70'", "open"),
        (r"UPDATE map SET position = -1 WHERE key >= '\x70'", "open"),
    ],
    ids=["undecodable", "no-value", "negative-position", "long-key", "index-with-value", "negative-index"],
)
def test_verify_reports_a_row_that_cannot_be_copied(postgres_url: str, damage: str, table: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        fill(j)
        j.save_cursor("mailer", 1)
    sql(postgres_url, damage)
    assert [finding.table for finding in journal.verify(postgres_url)] == [table]


def event(stream: str = "s", payload: bytes = b"1", metadata: bytes = b"", at: int = 1) -> OperationRecord:
    return OperationRecord(stream, 1, "1", "", at, digest(payload + metadata), payload, metadata=metadata)


@pytest.mark.parametrize(
    "store, record",
    [
        ("postgres", event(payload=b"{")),
        ("postgres", event(payload=b"[" * 100_000)),
        ("postgres", event(metadata=b"{} ")),
        ("postgres", event(stream="s" * 256)),
        ("lmdb", event(at=2**63)),
        ("lmdb", StepRecord(key=b"\xff", at=1, value=b"1")),
    ],
    ids=["not-json", "too-deep", "metadata", "long-stream", "time", "key"],
)
def test_verify_reports_a_record_that_the_other_store_cannot_hold(
    postgres_url: str, tmp_path: Path, store: str, record: Any
) -> None:
    with journal.open(postgres_url if store == "postgres" else tmp_path, create=True) as j:
        j._handle.group.commit([Pending(Write(records=[record]))])
        assert [(finding.table, finding.position) for finding in j.store.verify()] == [("log", 1)]


def test_move_loses_no_outbox_entry(new_postgres_url: Any, tmp_path: Path) -> None:
    source, target = new_postgres_url(), new_postgres_url()
    journal.open(source, create=True).close()
    with journal.open(source, readonly=True) as j, connect(source) as early, connect(source) as stale:
        stale.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        j.enqueue(early, "s", 1, op_id="early")
        with pytest.raises(journal.errors.JournalBusyError, match="open transaction"):
            move(source, tmp_path)
        early.commit()
        move(source, tmp_path)
        with pytest.raises(stale.IntegrityError, match="journal_was_moved"):
            j.enqueue(stale, "s", 2, op_id="stale")
    move(tmp_path, target)
    with journal.open(target, create=True) as j:
        with connect(target) as connection:
            j.enqueue(connection, "s", 3, op_id="later")
        j.drain()
        assert [one.op_id for one in j.read()] == ["early", "later"]


def test_nul_and_largest_values_survive_a_round_trip(new_postgres_url: Any, tmp_path: Path) -> None:
    source, target = new_postgres_url(), new_postgres_url()
    name, value = "\x00" + os.urandom(2_048).hex()[1:], "\x00" + "x" * (16 * 1024 * 1024 - 8)
    with journal.open(source, create=True) as j:
        with connect(source) as connection:
            j.enqueue(connection, name[:255], value, op_id=name, actor=name)
        j.drain()
        j.effect(name, run=lambda: value[:65_529])
    move(source, tmp_path)
    move(tmp_path, target)
    query = "SELECT position, digest, checksum FROM log ORDER BY position"
    assert sql(target, query) == sql(source, query)
    with journal.open(target, create=True) as j:
        assert [(one.op_id, one.data == value) for one in j.read(name[:255])] == [(name, True)]
        assert [(one.key, one.proof) for one in j.effects()] == [(name, value[:65_529])]


def test_creation_killed_at_each_statement_leaves_nothing(new_cluster: Any) -> None:
    url = new_cluster().url
    sql(
        url,
        """
        CREATE SEQUENCE public.statements;
        CREATE FUNCTION public.kill() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            PERFORM pg_terminate_backend(pg_backend_pid()) WHERE nextval('public.statements') = 1000;
        END $$;
        CREATE EVENT TRIGGER kill ON ddl_command_end EXECUTE FUNCTION public.kill()
    """,
    )
    script = run("init", url, "--sql").stdout
    with connect(url, autocommit=True) as admin:
        for statements in itertools.count(1):
            assert admin.execute("SELECT to_regnamespace('journal')").fetchall() == [(None,)]
            admin.execute("SELECT setval('public.statements', %s)", [1000 - statements])
            with contextlib.suppress(admin.OperationalError):
                sql(url, script)
                break
        assert statements > 40
        admin.execute("SELECT setval('public.statements', 980)")
    init(f"{url}?schema=retried")  # Its first attempt is killed too.
    for location in (url, f"{url}?schema=retried"):
        journal.open(location).close()


def test_move_rejects_an_empty_target_with_an_uncommitted_outbox_entry(postgres_url: str, tmp_path: Path) -> None:
    journal.open(tmp_path / "source", create=True).close()
    with journal.open(postgres_url, create=True) as j:
        with connect(postgres_url) as connection:
            j.enqueue(connection, "orders", 7, op_id="7")
            with pytest.raises(journal.errors.JournalBusyError):
                move(tmp_path / "source", postgres_url)
        assert j.drain() == 1
