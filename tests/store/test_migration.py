"""`journal migrate`, on journals that version 0.2 wrote."""

import contextlib
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, CorruptRecordError, NotPerformed, UnsupportedFormatError
from journal._runtime.handle import is_postgres_url
from journal._runtime.locations import migrate, move
from journal._storage.lmdb.format import HEADER_KEY, log_key, with_checksum
from journal._store import CURSORS
from journal.testing import ManualClock, fast_forward
from tests.support.cli import run, run_json
from tests.support.golden import DATA, REDUCER, REQUEST, TUPLE_KEY
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.old_jobs import DIRECTORY, HOUR, STATUSES, Shop
from tests.support.postgres import sql
from tests.support.stubs import unused

HOPELESS = {"conflicting", "invalid"}
"""The jobs that only a cancellation can finish."""


@pytest.fixture
def old(new_old_journal: Callable[[], str]) -> str:
    return new_old_journal()


def stored(location: str) -> tuple[Any, Any]:
    """Return the log and the data rows as they are stored."""
    if is_postgres_url(location):
        data = sql(location, "SELECT * FROM map WHERE key < %s ORDER BY key", b"\x20")
        return sql(location, "SELECT * FROM log ORDER BY position"), data
    rows = read_rows(Path(location))
    del rows[HEADER_KEY]
    return [row for row in rows.items() if row[0] >= log_key(0)], [row for row in rows.items() if row[0] < b"\x20"]


def test_every_job_finishes_and_no_effect_repeats(old: str, tmp_path: Path) -> None:
    assert run("migrate", old).stdout.endswith(" was migrated from format 3 to format 4\n")
    clock = ManualClock()
    clock.advance(HOUR + 10)
    shop = Shop(old, Path(shutil.copy(DIRECTORY / "deliveries.txt", tmp_path)), clock)

    with contextlib.closing(shop.app) as app:
        assert {job.id: job.status for job in app.jobs()} == {name: status for name, (status, _) in STATUSES.items()}
        for key, outcome in (
            (("call", "uncertain/call"), Accepted("uncertain/call", "resolve")),
            (("mail", "declined/second"), NotPerformed("declined")),
        ):
            app.journal.resolve(key, outcome, expected_position=app.journal.history(key)[-1].position, reason="checked")
        for name in ("uncertain", "declined", "exhausted"):
            shop.job(name).retry()
        for name in HOPELESS:
            shop.job(name).cancel()
        assert shop.job("expecting").deliver("approval", "late")
        assert not shop.job("approved").deliver("approval", "no")
        assert not shop.job("expired").deliver("approval", "too late")
        fast_forward(app, clock)

        cancelled = {"cancelled", *HOPELESS}
        assert {job.id for job in app.jobs(status="cancelled")} == cancelled
        assert {job.id for job in app.jobs(status="completed")} == STATUSES.keys() - cancelled
        results = [shop.job(name).result(0) for name in ("completed", "expecting", "approved", "expired")]
        assert results == [len("completed"), "late", "yes", "no answer"]
        assert list(app.journal.verify()) == []

    expected = [f"{name}/first" for name in STATUSES.keys() - {"invalid", "gathering"}]
    expected += [f"{name}/second" for name in STATUSES.keys() - {"gathering", *cancelled}]
    expected += ["gathering/0", "gathering/1", "gathering/2", "gathering/last", "changed/label", "uncertain/call"]
    received = shop.received()
    assert sorted(received) == sorted(expected)
    assert received.index("first-in-line/second") < received.index("second-in-line/first")
    assert shop.quotes == ["new"]


def test_log_and_data_rows_are_kept_and_other_rows_are_dropped(old: str) -> None:
    log, data = stored(old)
    for key in (b"\x1eunknown", b"\x28outdated", b"\xfeunknown"):
        if is_postgres_url(old):
            sql(old, "INSERT INTO map VALUES (1, %s)", key)
        else:
            write_rows(Path(old), {key: with_checksum(key, bytes(8))})

    assert [*run_json("migrate", old), *run_json("migrate", old)] == [{"before": n, "after": 4} for n in (3, 4)]

    assert stored(old) == (log, data)
    with journal.open(old) as j:
        assert list(j.verify()) == []
        assert (j.cursor("report"), j.restored(), j.stats().format_version) == (1, None, 4)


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
        with pytest.raises(UnsupportedFormatError, match=r"found format 3; .* run `journal migrate`"):
            call()

    assert stored(old) == before
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize("damage", ["changed", "missing"])
def test_corrupt_log_is_left_for_the_old_release(old: str, damage: str) -> None:
    if is_postgres_url(old):
        change = "DELETE FROM log" if damage == "missing" else "UPDATE log SET checksum = 0"
        sql(old, f"{change} WHERE position = 9")
    else:
        write_rows(Path(old), {log_key(9): None if damage == "missing" else b"garbage"})

    with pytest.raises(CorruptRecordError) as caught:
        migrate(old)

    assert caught.value.position == 9
    if is_postgres_url(old):
        assert sql(old, "SELECT oldest_client FROM header") == [(1,)]
    with pytest.raises(UnsupportedFormatError, match="found format 3"):
        journal.open(old)


def test_corrupt_data_row_is_not_dropped(tmp_path: Path) -> None:
    shutil.copy(DIRECTORY / "data.mdb", tmp_path)
    write_rows(tmp_path, {CURSORS + b"report": b"garbage"})

    with pytest.raises(CorruptRecordError, match="'cursors' has a wrong checksum"):
        migrate(tmp_path)


@pytest.mark.parametrize("method", ["migrate", "restore"])
def test_low_level_journal_is_migrated_or_restored(tmp_path: Path, method: str) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    original = Path(shutil.copy(DATA / "format-3" / "data.mdb", source)).read_bytes()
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
        with pytest.raises(journal.EffectPrunedError):
            j.record("pruned")


def test_directory_without_a_journal_is_not_created(tmp_path: Path) -> None:
    assert "no journal found" in run("migrate", tmp_path / "missing").output
    assert "--sql needs a postgresql:// URL" in run("migrate", tmp_path, "--sql").output
    assert list(tmp_path.iterdir()) == []


def test_value_that_the_old_version_took_is_not_rejected_by_new_code(
    old: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    migrate(old)
    clock = ManualClock()
    clock.advance(3 * HOUR)
    shop = Shop(old, Path(shutil.copy(DIRECTORY / "deliveries.txt", tmp_path)), clock)
    monkeypatch.setattr(shop.app, "wait_for", partial(shop.app.wait_for, returns=int))

    with contextlib.closing(shop.app) as app:
        for name in STATUSES.keys() - {"approved", "erased"}:
            shop.job(name).cancel()
        app.recover()

        assert shop.statuses()["approved"] == ("parked", "code-changed")
