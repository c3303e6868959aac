"""Version 1.0.0rc6 refuses a journal that has had a timer or a handled failure, and still opens any other."""

import contextlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Intent, Journal
from journal.errors import JournalBusyError
from tests.support.cli import run
from tests.support.interpreter import Interpreter, InterpreterError
from tests.support.postgres import Cluster, connect, sql
from tests.support.stubs import Boom, Stub, raising

pytestmark = pytest.mark.needs("git history")


@pytest.fixture(scope="module")
def rc6(rc6_source: Path) -> Iterator[Interpreter]:
    with contextlib.closing(Interpreter(rc6_source)) as process:
        process.run("import journal; assert not hasattr(journal.Journal, 'schedule')")
        yield process


@pytest.fixture
def location(rc6: Interpreter, new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    append_with(rc6, location, "first")
    return location


def append_with(process: Interpreter, location: str, op_id: str) -> None:
    process.run(f"with journal.open({location!r}) as j: j.append('order', 'placed', op_id={op_id!r})")


def set_and_cancel_timer(j: Journal) -> None:
    j.schedule("order", "expired", op_id="expiry", after=timedelta(days=1))
    j.cancel_timers("order", op_id="paid")


def declare_cron(j: Journal) -> None:
    j.cron("reports", "nightly", "30 2 * * *", "UTC", name="nightly")


def charge(j: Journal, pay: Callable[[], object]) -> None:
    intent = Intent("charge", pay, reconcile=lambda: None, permanent=Boom, on_permanent_failure=lambda _: [])
    j.recover("payments", intents=lambda _: [intent], start="beginning")


def handle_failure(j: Journal) -> None:
    charge(j, raising(Boom()))


@pytest.mark.parametrize("use_feature", [set_and_cancel_timer, declare_cron, handle_failure])
def test_rc6_refuses_the_journal_and_its_backup_after_a_new_feature(
    rc6: Interpreter, location: str, tmp_path: Path, use_feature: Callable[[Journal], None]
) -> None:
    backup = str(tmp_path / "backup")
    target = str(tmp_path / "restored")
    with journal.open(location) as j:
        use_feature(j)
        j.backup(backup)

    for call in f"open({location!r})", f"open({location!r}, readonly=True)", f"restore({backup!r}, {target!r})":
        with pytest.raises(InterpreterError, match=r"UnsupportedFormatError.*level 2"):
            rc6.run(f"journal.{call}")


def test_rc6_opens_a_journal_without_timers_or_handled_failures(
    rc6: Interpreter, location: str, tmp_path: Path
) -> None:
    assert run("store", "migrate", location).exit_code == 0
    with journal.open(location, validate=lambda *_: None) as j:
        charge(j, Stub("receipt"))
        j.cancel_timers("order", op_id="nothing")
        j.fire_timers()
        j.backup(tmp_path / "backup")

    append_with(rc6, location, "second")
    rc6.run(f"assert not list(journal.verify({location!r}))")
    rc6.run(f"journal.restore({str(tmp_path / 'backup')!r}, {str(tmp_path / 'restored')!r})")


def test_first_timer_is_refused_until_rc6_has_stopped(rc6: Interpreter, location: str) -> None:
    rc6.run(f"j = journal.open({location!r}); j.append('order', 'placed', op_id='second')")

    with journal.open(location) as j:
        with pytest.raises(JournalBusyError, match="Upgrade or stop that process"):
            set_and_cancel_timer(j)
        assert not list(j.timers())

        rc6.run("j.append('order', 'placed', op_id='third'); j.close()")
        append_with(rc6, location, "fourth")
        set_and_cancel_timer(j)


@pytest.mark.postgres
def test_role_that_does_not_own_an_rc6_schema_needs_the_new_routines(
    rc6: Interpreter, new_cluster: Callable[[], Cluster]
) -> None:
    owner = new_cluster().url
    append_with(rc6, owner, "first")
    sql(owner, "CREATE ROLE service LOGIN PASSWORD 'secret'; CALL grant_access('service', 'writer')")

    with journal.open(owner.replace("postgres@", "service:secret@")) as j:
        with pytest.raises(PermissionError, match="journal store migrate"):
            set_and_cancel_timer(j)

        assert run("store", "migrate", owner).exit_code == 0
        set_and_cancel_timer(j)


@pytest.mark.postgres
def test_journal_whose_outbox_rc6_drained_after_a_restore_stays_usable(
    rc6: Interpreter, postgres_url: str, tmp_path: Path
) -> None:
    """In that case, rc6 writes a type of record that this version never does."""
    backup, restored, log = (str(tmp_path / name) for name in ("backup", "restored", "shop.log"))
    with journal.open(postgres_url) as j:
        with connect(postgres_url) as connection:
            j.enqueue(connection, "order", "placed", op_id="first")
        j.backup(backup)
    sql(postgres_url, f"DROP SCHEMA {postgres_url.rpartition('=')[2]} CASCADE")
    rc6.run(f"import logging; logger = logging.Logger('shop'); logger.addHandler(logging.FileHandler({log!r}))")
    rc6.run(f"journal.restore({backup!r}, {postgres_url!r})")
    rc6.run(
        f"with journal.open({postgres_url!r}, logger=logger) as j: j.drain(); j.confirm_restored(without_logs=True)"
    )

    assert "durability/submission" in run("log", postgres_url).output
    assert run("audit", "logs", postgres_url, log, "--complete").exit_code == 0
    assert run("store", "move", postgres_url, restored).exit_code == 0
    with journal.open(restored) as j:
        j.compact("order", j.head())

    assert list(journal.verify(restored)) == []
    rc6.run(f"assert not list(journal.verify({restored!r}))")
