"""Migrations that are killed, or that meet a process of version 0.7."""

import contextlib
import itertools
import os
import signal
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal._format.records import PauseRecord
from journal._runtime.handle import import_postgres, is_postgres_url
from journal._runtime.locations import migrate
from journal._storage import conversion
from journal._storage.lmdb.environment import Environment
from journal._storage.lmdb.reader import Snapshot
from journal.errors import JournalBusyError, UnsupportedFormatError
from tests.support.migration import ROOT, OtherVersion, OtherVersionError, write_old_journal

pytestmark = pytest.mark.needs("git history")

SHOP = """
app, charges = journal.App(location), []
charge = app.effect(name="charge")(lambda order: charges.append(order) or "paid")
job = app.handler(name="ship")(lambda order: [charge(order), app.wait_for("approval")]).submit(1, id="1")
"""


def migrate_until_killed(location: str, steps: int) -> None:
    """Migrate, and die after step number `steps`: an SQL request, or a transaction or write of LMDB."""
    counter = itertools.count()

    def kill_after(owner: Any, name: str) -> None:
        def step(*arguments: Any, **options: Any) -> Any:
            result = function(*arguments, **options)
            if next(counter) == steps:
                os.kill(os.getpid(), signal.SIGKILL)
            return result

        function = getattr(owner, name)
        setattr(owner, name, step)

    if is_postgres_url(location):
        kill_after(import_postgres("client").Connection, "execute")
    else:
        kill_after(Environment, "run")
        kill_after(Snapshot, "put")
    migrate(location)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.not_on("win32", reason="needs fork")
def test_migration_killed_at_any_step_leaves_a_journal_that_one_version_opens(
    old_version: OtherVersion, new_journal_location: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The conversion also appends a record here, which must appear together with the new format."""
    location = write_old_journal(old_version, new_journal_location())
    old_version.run(SHOP + "app.recover(); log = [*app.journal.log()]; app.close()")
    kinds = old_version.evaluate("[entry.kind for entry in log]")
    convert = conversion.convert
    pause = PauseRecord("effect", "refund", at=1)
    monkeypatch.setattr(conversion, "convert", lambda *arguments: replace(convert(*arguments), records=[pause]))

    for steps in itertools.count():
        if not (pid := os.fork()):
            try:
                migrate_until_killed(location, steps)
            finally:
                os._exit(1)
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -signal.SIGKILL
        try:
            journal.open(location, readonly=True).close()
            break
        except UnsupportedFormatError:
            old_version.run("with journal.open(location) as j: assert ([*j.log()], [*j.verify()]) == (log, [])")

    assert steps > 5
    assert migrate(location) == 8
    with journal.open(location) as j:
        assert [entry.kind for entry in j.log()] == [*kinds, "durability/pause"]
        assert [event.data for event in j.read("orders")] == ["book"]
        assert list(j.verify()) == []
    with contextlib.closing(OtherVersion(ROOT)) as current:
        current.run(f"location = {location!r}" + SHOP + "job.deliver('approval', 'yes'); app.recover()")
        assert current.evaluate("job.result(0), charges") == [["paid", "yes"], []]
    with pytest.raises(OtherVersionError, match=r"^UnsupportedFormatError"):
        old_version.run("journal.open(location)")


def test_journal_is_migrated_only_once_its_worker_has_died(
    old_version: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = write_old_journal(old_version, new_journal_location())
    old_version.run("app = journal.App(location); ship = app.handler(name='ship')(lambda order: order)")
    old_version.run("worker = app.worker(); worker.__enter__(); ship.submit(1, id='1').result()")

    with pytest.raises(JournalBusyError, match="open"):
        migrate(location)
    old_version.run("ship.submit(2, id='2').result()")
    old_version.process.kill()
    old_version.process.wait()

    assert migrate(location) == 7


def test_app_that_was_declared_before_the_migration_cannot_submit(
    old_version: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = write_old_journal(old_version, new_journal_location())
    old_version.run("app = journal.App(location); ship = app.handler(name='ship')(lambda order: order)")

    migrate(location)

    with pytest.raises(OtherVersionError, match=r"^UnsupportedFormatError"):
        old_version.run("ship.submit(1, id='1')")
