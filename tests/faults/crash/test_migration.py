"""Migrations that are killed, or that meet a process which has the journal open."""

import itertools
import os
import shutil
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import lmdb
import pytest

import journal
from journal._runtime.handle import import_postgres, is_postgres_url
from journal._runtime.locations import migrate
from journal._storage.lmdb import vacuum, verify
from journal._support import files
from journal.errors import JournalBusyError, UnsupportedFormatError
from tests.faults.crash.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.old_jobs import FINISHED
from tests.support.postgres import sql

PAGE_ROWS = 50
"""Small enough that a record and the one that it supersedes are often on different pages."""


def migrate_until_killed(location: str, steps: int) -> None:
    """Migrate, and die before step number `steps`: a write, a flush, a rename or a deletion."""
    counter = itertools.count()

    def kill_before(owner: Any, name: str) -> None:
        def step(*arguments: Any, **options: Any) -> Any:
            if next(counter) == steps:
                os.kill(os.getpid(), signal.SIGKILL)
            return function(*arguments, **options)

        function = getattr(owner, name)
        setattr(owner, name, step)

    if is_postgres_url(location):
        module = import_postgres("migration")
        module.PAGE_ROWS = PAGE_ROWS
        kill_before(module._Migration, "_update_log")
        kill_before(module._Migration, "_index")
        kill_before(import_postgres("schema"), "upgrade_sql")
    else:
        vars(verify)["PAGE_ROWS"] = PAGE_ROWS
        for owner, name in ((vacuum, "_replay"), (files, "flush"), (files, "rename"), (os, "unlink")):
            kill_before(owner, name)
    migrate(location)


def contents(location: str) -> list[Any]:
    with journal.open(location, readonly=True) as j:
        assert list(j.verify()) == []
        return [list(j.log()), list(j.effects()), j.cursors()]


def usable_by(location: str) -> str:
    """Return the release that can open a journal."""
    try:
        journal.open(location, readonly=True).close()
    except UnsupportedFormatError:
        if is_postgres_url(location):
            assert sql(location, "SELECT oldest_client, to_regproc('commit_v2') IS NULL FROM header") == [(2, False)]
        else:
            assert Path(location, "data.mdb").read_bytes() == (FINISHED / "data.mdb").read_bytes()
        return "old"
    return "new"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.not_on("win32", reason="needs fork")
def test_migration_killed_before_each_step_can_run_again(new_old_journal: Callable[[], str]) -> None:
    migrate(reference := new_old_journal())
    expected, states = contents(reference), []
    for steps in itertools.count():
        location = new_old_journal()
        if not (pid := os.fork()):
            try:
                migrate_until_killed(location, steps)
                os._exit(0)
            finally:
                os._exit(1)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert status in (0, -signal.SIGKILL)
        states.append(usable_by(location))
        migrate(location)
        assert contents(location) == expected
        if not status:
            break

    assert steps > 5
    assert [state for state, _ in itertools.groupby(states)] == ["old", "new"]


def hold_open(directory: str) -> None:
    with lmdb.open(directory, readonly=True, max_readers=2_048, lib_version=0):
        send_to_parent("open")
        receive_from_parent()


def test_directory_that_another_process_has_open_is_not_migrated(processes: Processes, tmp_path: Path) -> None:
    (directory := tmp_path / "old").mkdir()
    shutil.copy(FINISHED / "data.mdb", directory)
    holder = processes.start(hold_open, str(directory))
    holder.receive()

    with pytest.raises(JournalBusyError) as caught:
        migrate(directory)
    holder.send("close")
    holder.value()

    assert (caught.value.pid, migrate(directory)) == (holder.pid, 4)
