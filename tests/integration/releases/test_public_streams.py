"""Handlers of version 0.7 whose streams are public or belong to another handler."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal import App, Committed, Reducer
from journal.admin import Admin
from journal.errors import JobConflictError, MigrationRefusedError
from journal.testing import ManualClock
from tests.support import cli
from tests.support.apps import DAY
from tests.support.mailer import BY
from tests.support.migration import OtherVersion, run_old_command
from tests.support.releases import RELEASES, STORES, Fixture

pytestmark = pytest.mark.needs("git history")

OLD_APP = """
from journal.testing import ManualClock
app = journal.App(location, clock=ManualClock())
mail = app.effect(name="mail")(lambda text: text)
fulfil = app.handler("orders", name="fulfil")(lambda order: mail(order))
app.handler("orders", name="bill")(lambda order: mail(order))
signups = app.handler("signups", name="signups")(lambda name: mail(name))
welcome = app.handler(name="welcome")(lambda name: mail(name))
app.schedule(10**6, name="report")(lambda: None)
app.recover()
app.handler("welcome", name="audit")(lambda name: mail(name))
for handler in (fulfil, signups, welcome):
    handler.submit_all((name, f"{handler.name} {name}") for name in ("ann", "bob", "eve"))
app.recover()
app.journal.compact("welcome", welcome.job("ann").info().operation_position)
app.close()
"""
REFUSED = ("audit", "bill", "fulfil", "signups")


@pytest.fixture
def old_location(old_version: OtherVersion, new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    old_version.run(f"location = {location!r}")
    old_version.run(OLD_APP)
    return location


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(old_version: OtherVersion, old_location: str, clock: ManualClock) -> Iterator[App]:
    """Provide an app on the migrated journal. It has the one handler that did not have to be retired."""
    old_version.run("from journal.admin import Admin")
    old_version.run(f"for name in {REFUSED}: Admin(app.journal).retire(name, actor='ann', reason='upgrade')")
    old_version.run("app.close()")
    assert cli.run("store", "migrate", old_location).exit_code == 0
    with closing(App(old_location, clock=clock, retention=DAY, forget_after=2 * DAY)) as app:
        app.handler(name="welcome")(lambda _: pytest.fail("a finished job has run again"))
        yield app
        assert list(app.journal.verify(deep=True)) == []


def test_migration_and_restore_name_the_handlers_and_change_nothing(
    old_version: OtherVersion, old_location: str, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    backup = tmp_path / "backup"
    old_version.run(f"with app.journal as j: j.backup({str(backup)!r}); head = int(j.head())")

    refusal = cli.run("store", "migrate", old_location)
    with pytest.raises(MigrationRefusedError, match="journal retire PATH HANDLER") as caught:
        journal.restore(backup, new_journal_location())

    assert list(caught.value.obstacles.values()) == [REFUSED]
    assert refusal.exit_code != 0
    assert all(f"  {name}\n" in refusal.output for name in REFUSED)
    assert old_version.evaluate("app.journal.head() == head")


def test_reports_list_only_the_jobs_of_the_remaining_handler(app: App, old_location: str) -> None:
    admin = Admin(app.journal)

    assert app.recover().completed == 0
    assert [job.handler for job in app.jobs()] == ["welcome"] * 3
    assert [job.handler for job in admin.jobs(prefix="b").jobs] == ["welcome"]
    assert not admin.status().needs_operator
    assert sum(each.completed for each in admin.activity()) == 3
    assert admin.timeline("bob")
    app.close()
    for command in (["status"], ["jobs"], ["effects"], ["log"], ["store", "stats", "--streams"]):
        assert cli.run(*command, old_location).exit_code == 0


def test_retention_deletes_old_jobs_but_no_event(app: App, clock: ManualClock) -> None:
    events = list(app.journal.read())

    for _ in range(3):
        clock.advance(DAY + 1)
        app.recover()

    assert (len(events), list(app.journal.read())) == (6, events)
    assert (list(app.jobs()), list(app.journal.effects())) == ([], [])
    assert app.journal.append("orders", "fulfil ann", op_id="ann").repeated


@pytest.mark.parametrize("has_expired", [False, True])
def test_old_stream_can_be_compacted_and_reset(app: App, clock: ManualClock, has_expired: bool) -> None:
    j = app.journal
    if has_expired:
        clock.advance(DAY + 1)
        app.recover()

    assert j.compact("orders", j.head())
    assert j.reset("signups") == 2

    clock.advance(DAY + 1)
    app.recover()
    assert list(j.effects()) == []


def test_erasure_covers_the_jobs_of_retired_handlers(app: App) -> None:
    admin = Admin(app.journal)

    admin.erase("bill", "ann", **BY)
    admin.erase("welcome", "bob", **BY)
    admin.erase_stream("signups", **BY)

    content = repr(list(app.journal.log()))
    assert [text for text in ("fulfil ann", "fulfil bob", "welcome bob", "signups bob") if text in content] == [
        "fulfil bob"
    ]


@pytest.mark.parametrize("name", ["fulfil", "signups", "orders", "audit"])
def test_successor_cannot_have_the_name_of_an_old_handler_or_stream(app: App, old_location: str, name: str) -> None:
    app.close()
    with closing(App(old_location)) as successor:
        successor.handler(name=name)(lambda _: None)
        with pytest.raises(ValueError, match="another name="):
            successor.recover()


SKIPPED_VALUE = """
from journal.admin import Admin
for start in (None, "end"):
    app = journal.App(location)
    app.handler(name="welcome", start=start)(lambda name: None)
    Admin(app.journal).retire("welcome", actor="ann", reason="unused")
    app.journal.append("welcome", "Ann", op_id="skipped")
    app.close()
"""


def test_handler_that_returns_gets_no_job_for_a_value_that_it_had_skipped(
    old_version: OtherVersion, tmp_path: Path
) -> None:
    location = str(tmp_path / "journal")
    old_version.run(f"location = {location!r}")
    old_version.run(SKIPPED_VALUE)
    assert cli.run("store", "migrate", location).exit_code == 0

    with closing(App(location)) as app:
        app.handler(name="welcome")(lambda _: None)
        assert (app.recover().completed, list(app.jobs())) == (0, [])


class Credited(msgspec.Struct, tag="credited"):
    cents: int


FINISH_ACCOUNTS = """
import os
os.chdir(work)
sys.path.insert(0, program)
sys.dont_write_bytecode = True
sys.argv = ["main.py", "finish", "accounts", location]
from accounts import app
app.recover()
assert {job.status for job in app.jobs()} == {"completed"}
app.close()
"""


@pytest.mark.parametrize("store", [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
def test_reaction_continues_where_finished_and_retired_handlers_have_stopped(
    old_version: OtherVersion, store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = str(tmp_path / "data") if store == "lmdb" else request.getfixturevalue("postgres_url")
    Fixture("v0.7", "accounts", store).load(location, tmp_path)
    assert "  statement\n" in cli.run("store", "migrate", location).output
    old_version.run(f"location, work, program = {location!r}, {str(tmp_path)!r}, {str(RELEASES / 'v0.7/program')!r}")
    old_version.run(FINISH_ACCOUNTS)
    old_version.run("os.chdir(os.environ['PYTHONPATH'])")
    for name in ("receipt", "statement", "bonus", "fee"):
        run_old_command(old_version, "retire", location, name, "--reason", "upgrade")
    assert cli.run("store", "migrate", location).exit_code == 0

    balance: Any = Reducer(int, lambda total, event: total + event.cents, int)
    with closing(App(location, events=Credited, state=balance)) as app:
        handled: list[tuple[str, int]] = []

        @app.reaction(Credited, name="notify", start="end")
        def notify(event: Committed[Credited]) -> None:
            handled.append((event.stream, event.data.cents))

        streams = ("ann", "bonus", "fee")
        for stream in streams:
            app.journal.append_all(stream, [("3", Credited(3)), ("4", Credited(4))])  # The first is a repeat.
        app.recover()

        assert sorted(handled) == [(stream, 4) for stream in streams]
        assert [app.journal.load(stream).state for stream in streams] == [10, 10, 10]
        with pytest.raises(JobConflictError, match="erase the whole stream"):
            Admin(app.journal).erase("bonus", "2", **BY)
        assert list(app.journal.verify(deep=True)) == []
