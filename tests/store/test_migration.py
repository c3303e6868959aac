"""`journal store migrate`, on journals that version 0.3 wrote."""

import contextlib
import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted
from journal._format.records import LimitRecord
from journal._runtime.handle import is_postgres_url
from journal._runtime.locations import migrate, move
from journal._storage.conversion import read_record
from journal._storage.lmdb.format import HEADER_KEY, log_key, with_checksum
from journal._store import CURSORS, Pending, Write, encode
from journal.admin import Admin
from journal.errors import CorruptRecordError, UnsupportedFormatError
from journal.testing import ManualClock
from tests.support.cli import run, run_json
from tests.support.golden import DATA, REDUCER, REQUEST, TUPLE_KEY
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.old_jobs import DAY, FINISHED, ORDERS, UNFINISHED, Shop, summary
from tests.support.postgres import sql
from tests.support.stubs import unused

SUMMARY = json.loads((FINISHED / "summary.json").read_text())


@pytest.fixture
def old(new_old_journal: Callable[[], str]) -> str:
    return new_old_journal()


def stored(location: str) -> Any:
    """Return everything that is stored, including the routines of a schema."""
    if not is_postgres_url(location):
        return Path(location, "data.mdb").read_bytes()
    routines = "SELECT oid, prosrc FROM pg_proc WHERE pronamespace = current_schema()::regnamespace"
    return [sorted(sql(location, query)) for query in ("TABLE header", "TABLE log", "TABLE map", routines)]


def test_results_are_kept_and_nothing_runs_again(old: str) -> None:
    assert run("store", "migrate", old).stdout.endswith(" was migrated from format 4 to format 5\n")
    assert run_json("store", "migrate", old) == [{"before": 5, "after": 5}]
    assert list(journal.verify(old)) == []
    assert summary(old) == SUMMARY
    clock = ManualClock()
    clock.advance(32 * DAY)
    shop = Shop(old, clock)

    with contextlib.closing(shop.app) as app:
        assert app.journal.restored() is None
        shop.submit(*ORDERS, "child")
        assert [shop.send("direct"), shop.send("completed")] == ["sent direct", "sent completed"]
        app.recover()
        assert shop.calls == []
        assert {job.id for job in app.jobs(status="cancelled")} == {"cancelled", "uncertain"}
        assert [shop.order.job(name).result(0) for name in ("approved", "parent")] == [
            [8, "sent approved", "yes"],
            [6, "sent parent", [5, "sent child"]],
        ]

        shop.submit("new")
        app.recover()
        assert shop.calls == ["order new", "quote new", "new"]
        assert list(app.journal.verify()) == []


def test_finished_job_still_holds_back_its_group(old: str) -> None:
    """The job `uncertain` was cancelled while its request could still arrive."""
    migrate(old)
    clock = ManualClock()
    clock.advance(31 * DAY)
    shop = Shop(old, clock)

    with contextlib.closing(shop.app) as app:
        shop.order.submit("uncertain", id="next")
        app.recover()
        assert shop.calls == []

        clock.advance(60)
        app.recover()
        assert shop.calls[0] == "order uncertain"


def test_function_that_retry_after_held_is_listed_after_the_conversion(tmp_path: Path) -> None:
    old_body = encode(LimitRecord(b"\x00send", held_until=2**62, check_at=2**62))
    with journal.open(tmp_path / "journal") as j:
        j._handle.group.commit([Pending(Write(records=[read_record(1, old_body)]))])

        assert [limit.name for limit in Admin(j).status().limits] == ["send"]


def test_journal_with_unfinished_jobs_is_refused_unchanged(new_old_journal: Callable[..., str]) -> None:
    """One job is waiting, one is parked, one has no record, and one is in the outbox."""
    old = new_old_journal(UNFINISHED)
    before = stored(old)

    with pytest.raises(
        UnsupportedFormatError, match=r"unfinished jobs \(4, such as .* with version 0.3, .* run a worker"
    ):
        migrate(old)

    assert stored(old) == before


def test_backup_with_unfinished_jobs_is_not_restored(tmp_path: Path) -> None:
    with pytest.raises(UnsupportedFormatError, match=r"unfinished jobs .* first restore it with version 0\.3"):
        journal.restore(UNFINISHED, tmp_path / "target")

    assert list(tmp_path.iterdir()) == []


def test_older_format_is_refused_unchanged(old: str) -> None:
    if is_postgres_url(old):
        sql(old, "ALTER TABLE header DROP format_version; UPDATE header SET (schema_version, oldest_client) = (1, 1)")
    else:
        write_rows(Path(old), {HEADER_KEY: with_checksum(HEADER_KEY, encode((3, "0" * 32, 0)))})
    before = stored(old)

    for call in (migrate, journal.open, journal.verify):
        with pytest.raises(UnsupportedFormatError, match=r"found format 3; first migrate it with version 0\.3"):
            call(old)

    assert stored(old) == before


def test_old_format_is_refused_with_the_name_of_the_command(old: str, tmp_path: Path) -> None:
    before = stored(old)
    calls: list[Callable[[], object]] = [
        lambda: journal.open(old),
        lambda: journal.open(old, readonly=True),
        lambda: journal.verify(old),
        lambda: move(old, tmp_path / "target"),
    ]
    if is_postgres_url(old):
        calls.append(lambda: journal.restore(old, tmp_path / "target"))

    for call in calls:
        with pytest.raises(UnsupportedFormatError, match=r"found format 4; .* run `journal store migrate`"):
            call()

    assert stored(old) == before
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize("damage", ["checksum", "digest", "missing"])
def test_corrupt_log_is_left_for_the_old_release(old: str, damage: str) -> None:
    position = next(int(line.split()[0]) for line in SUMMARY if line.endswith(" durability/event"))
    if is_postgres_url(old):
        changes = {
            "checksum": "UPDATE log SET checksum = 0",
            "digest": "UPDATE log SET digest = ''",
            "missing": "DELETE FROM log",
        }
        sql(old, f"{changes[damage]} WHERE position = {position}")
    else:
        key = log_key(position)
        altered = with_checksum(key, read_rows(Path(old))[key][:-4].replace(b"yes", b"no!"))
        write_rows(Path(old), {key: {"checksum": b"garbage", "digest": altered, "missing": None}[damage]})
    before = stored(old)

    with pytest.raises(CorruptRecordError) as caught:
        migrate(old)

    assert (caught.value.position, stored(old)) == (position, before)


def test_corrupt_data_row_is_not_dropped(tmp_path: Path) -> None:
    shutil.copy(FINISHED / "data.mdb", tmp_path)
    write_rows(tmp_path, {CURSORS + b"report": b"garbage"})

    with pytest.raises(CorruptRecordError, match="'cursors' has a wrong checksum"):
        migrate(tmp_path)


@pytest.mark.parametrize("method", ["migrate", "restore"])
def test_low_level_journal_is_migrated_or_restored(tmp_path: Path, method: str) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    original = Path(shutil.copy(DATA / "format-4" / "data.mdb", source)).read_bytes()
    if method == "migrate":
        migrate(source.rename(target))
    else:
        journal.restore(source, target)
        assert [file.read_bytes() for file in source.iterdir()] == [original]

    with journal.open(target, state=REDUCER) as j:
        assert (list(j.verify()), j.restored() is not None) == ([], method == "restore")
        assert j.effect(TUPLE_KEY, run=unused(), request=REQUEST) == Accepted({"id": "m-1"}, "run")
        assert j.append("compacted", {"b": 2, "a": 1}, op_id="1").repeated
        assert [(each.epoch, each.operation) for each in j.read("reset-é")] == [(2, "new")]
        with pytest.raises(journal.errors.EffectPrunedError):
            j.record("pruned")


def test_directory_without_a_journal_is_not_created(tmp_path: Path) -> None:
    assert "no journal found" in run("store", "migrate", tmp_path / "missing").output
    assert "--sql needs a postgresql:// URL" in run("store", "migrate", tmp_path, "--sql").output
    assert list(tmp_path.iterdir()) == []
