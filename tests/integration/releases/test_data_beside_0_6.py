"""This version stores data, and a running 0.6 reads, verifies and backs it up. README.md shows how to add a test."""

import logging
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import make_dataclass
from pathlib import Path

import httpx
import pytest

import journal
from journal._format.records import KINDS, StepRecord
from journal._format.tables import CURSORS
from journal._store import encode
from journal.admin import Admin
from journal.contrib import http
from tests.integration.releases.beside import Version06
from tests.support import rows
from tests.support.apps import Crash
from tests.support.migration import ROOT, OtherVersion, OtherVersionError
from tests.support.restores import Placed, Shop
from tests.support.threads import wait_until

pytestmark = pytest.mark.needs("git history")


@pytest.fixture
def old(release_source: Callable[[str], Path], new_journal_location: Callable[[], str]) -> Iterator[Version06]:
    with closing(Version06(release_source("0.6"), new_journal_location)) as process:
        yield process


def test_0_6_reads_a_saved_cursor(old: Version06) -> None:
    with journal.open(old.location) as j:
        position = j.append("orders", "book", op_id="1").position
        j.save_cursor("report", position)

    assert old.evaluate("j.cursor('report')") == position
    restored = old.check_journal()

    with journal.open(restored) as j:
        assert j.cursor("report") == position


def test_0_6_repeats_a_refused_effect_and_resolves_an_uncertain_one(old: Version06) -> None:
    request = httpx.Request("POST", "https://example.com")
    refusal = http.Rejected("404", request=request, response=httpx.Response(404))

    def attempt(key: str, error: Exception, window: float | None = None) -> None:
        def charge() -> None:
            raise error

        intent = journal.Intent(key, charge, idempotent=True, idempotency_window=window, permanent=http.Rejected)
        j.recover(intents=lambda _: [intent], stream=key)

    with journal.open(old.location) as j:
        for key in ("a", "b"):
            j.append(key, "book", op_id="1")
            attempt(key, TimeoutError())
            attempt(key, refusal)
        attempt("b", refusal, window=1e-9)

    states = old.evaluate("[f'{effect.phase} {effect.reason}' for effect in j.effects()]")
    assert states == ["failed refused", "uncertain refused"]
    old.check_journal()
    old.run("j.resolve('b', journal.Accepted('found'), expected_position=j.record('b').position, reason='checked')")
    assert old.evaluate("[j.run_effect(key, lambda: 'paid') for key in 'ab']") == ["paid", "found"]


def test_both_versions_restore_with_the_logs_of_both(old: Version06, tmp_path: Path) -> None:
    logs = [str(tmp_path / "new.log"), str(tmp_path / "old.log")]
    logger = logging.Logger("new", logging.INFO)  # noqa: LOG001 - not shared with other tests
    with closing(logging.FileHandler(logs[0])) as handler, journal.open(old.location, logger=logger) as j:
        logger.addHandler(handler)
        j.backup(tmp_path / "for-new")
        j.backup(tmp_path / "for-old")
        j.effect(("mail", 1), run=lambda: "sent")
    old.run(f"""
import logging
logging.basicConfig(level="INFO", filename={logs[1]!r}, force=True)
j.effect(("mail", 2), run=lambda: "sent")
logging.basicConfig(handlers=[logging.NullHandler()], force=True)

with journal.open({str(tmp_path / "for-old")!r}, grace=0) as copy:
    copy.confirm_restored(logs={logs!r})
    for number in (1, 2):
        assert isinstance(copy.effect(("mail", number), run=lambda: "again"), journal.Uncertain)
""")

    with journal.open(tmp_path / "for-new", grace=0) as copy:
        copy.confirm_restored(logs=logs)
        for number in (1, 2):
            assert isinstance(copy.effect(("mail", number), run=lambda: "again"), journal.Uncertain)


def test_0_6_finishes_a_waiting_job_without_repeating_its_effect(old: Version06) -> None:
    with closing(journal.App(old.location)) as app:

        @app.effect
        def charge(order: str) -> str:
            return f"{order} charged by this version"

        @app.handler
        def fulfil(order: str) -> list[str]:
            return [charge(order), app.wait_for("approval")]

        job = fulfil.submit("book", id="1")
        app.recover()
        job.deliver("approval", "yes")

        old.check_journal()
        old.run("""
j.close()
app = journal.App(location)

@app.effect
def charge(order: str) -> str:
    return f"{order} charged by 0.6"

@app.handler
def fulfil(order: str) -> list[str]:
    return [charge(order), app.wait_for("approval")]

app.recover()
j = app.journal
""")
        assert job.result(60) == ["book charged by this version", "yes"]

    old.check_journal()


def test_0_6_retries_and_continues_a_read_model_that_passed_compacted_events(old: Version06, tmp_path: Path) -> None:
    database = str(tmp_path / "sales.db")
    reset = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents)"]
    failures = [ConnectionError()]
    with closing(journal.App(old.location)) as app:
        hourly = journal.Retry(initial=3600, maximum=3600)

        @app.read_model(lambda: sqlite3.connect(database), reset=reset, retry=hourly, past_compacted=["click"])
        def sales(db: sqlite3.Connection, event: journal.Committed) -> None:
            if failures:
                raise failures.pop()
            db.execute("INSERT INTO sales VALUES (?)", [event.operation])

        app.journal.compact("click", app.journal.append("click", 0, op_id="1").position)
        app.recover()
        sales.rebuild()
        app.journal.append("till", 1, op_id="1")
        old.check_journal()
        with app.worker():
            wait_until(lambda: Admin(app.journal).status().cursors[0].error)
            old.run("from journal.admin import Admin; Admin(j).retry_consumer('sales', actor='eve', reason='fixed')")
            sales.wait()

    old.run(f"""
import sqlite3
j.close()
app = journal.App(location)

@app.read_model(lambda: sqlite3.connect({database!r}), reset={reset!r})
def sales(db, event):
    db.execute("INSERT INTO sales VALUES (?)", [event.operation])

j = app.journal
j.append("till", 2, op_id="2")
app.recover()
""")
    with closing(sqlite3.connect(database)) as db:
        assert db.execute("SELECT cents FROM sales").fetchall() == [(1,), (2,)]


def test_0_6_keeps_the_shapes_of_types(old: Version06) -> None:
    sold = make_dataclass("Sold", [("discount", int, 0)])
    extended = make_dataclass("Sold", [("discount", int, 0), ("rebate", int, 0)])
    renamed = make_dataclass("Sold", [("rebate", int, 0)])
    journal.open(old.location, operation=extended).close()
    with journal.open(old.location, operation=sold) as j:
        j.append("sales", sold(5), op_id="1")

    restored = old.check_journal()

    journal.open(restored, operation=sold).close()
    journal.open(restored, operation=renamed).close()  # It would be refused if the first shape had been lost.


# The remaining tests show that the checks can fail.


def test_record_of_a_new_type_fails_the_check(old: Version06, monkeypatch: pytest.MonkeyPatch) -> None:
    class NewRecord(StepRecord, frozen=True, tag=99):
        pass

    monkeypatch.setitem(KINDS, NewRecord, KINDS[StepRecord])
    with journal.open(old.location) as j:
        rows.commit(j, records=[NewRecord(key=b'"quote"', at=1, value=b"1")])

    with pytest.raises(OtherVersionError, match=r"0\.6 cannot read .*99"):
        old.check_journal()


def test_row_with_a_new_layout_fails_the_check(old: Version06) -> None:
    with journal.open(old.location) as j:
        rows.commit(j, rows=[(CURSORS + b"report", encode({"cursor": 0}))])

    with pytest.raises(OtherVersionError, match=r"cursors.*cannot be decoded"):
        old.check_journal()


def test_module_from_this_checkout_fails_the_check(start_release: Callable[[str], OtherVersion]) -> None:
    process = start_release("0.6")
    process.run(f"journal.__path__.insert(0, {str(ROOT / 'journal')!r})")
    process.run("import journal.contrib")

    with pytest.raises(AssertionError, match=r"imported from outside .*contrib"):
        process.check_imports()


def test_0_6_keeps_the_logged_failures_and_jobs_of_a_restore(
    old: Version06, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [new_journal_location()])

        @shop.app.effect(once_per=lambda what: what, permanent=PermissionError)
        def send(what: str) -> None:
            if what == "express" and not shop.sent:
                raise PermissionError
            shop.send(what)

        @shop.app.handler
        def order(_: Placed) -> None:
            try:
                send("express")
            except journal.EffectFailedError:
                send("refund" if shop.sent else "ship")

        order.submit(Placed(), id="7")
        shop.lose(shop.app.recover)
        shop.j.confirm_restored(logs=shop.logs)

        old.run(f"j.close(); location = {shop.location!r}; j = journal.open(location)")
        with shop.app.override(old.check_journal()):
            shop.j.confirm_restored()
            shop.app.recover()
            assert [record.reason for record in shop.j.effects()] == ["permanent", "arguments-changed"]
        assert shop.sent == ["ship"]


def test_logged_success_survives_a_crashed_repeat_and_a_backup_by_0_6(
    old: Version06, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    def attempt(error: BaseException | None = None) -> None:
        def ship() -> None:
            if error:
                raise error

        intent = journal.Intent("ship", ship, idempotent=True, permanent=PermissionError)
        shop.j.recover(intents=lambda _: [intent], stream="orders")

    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [new_journal_location()])
        shop.lose(attempt)
        shop.j.confirm_restored(logs=shop.logs)
        with pytest.raises(Crash):
            attempt(Crash())

        old.run(f"j.close(); location = {shop.location!r}; j = journal.open(location)")
        with shop.app.override(old.check_journal()):
            shop.j.confirm_restored()
            attempt(PermissionError())
            assert [record.reason for record in shop.j.effects()] == ["refused"]
