"""Erasing the inputs of jobs."""

import contextlib
from pathlib import Path

import pytest

from journal import App, IdentityConflictError
from journal.admin import Admin
from journal.errors import InvalidCompactionError, JobNotFoundError
from tests.support.mailer import BY
from tests.support.postgres import connect
from tests.support.races import Races

ADDRESS = "ann@example.com"


def test_erased_job_is_refused_after_a_reset(path: Path) -> None:
    with contextlib.closing(App(path)) as app:

        @app.handler
        def welcome(address: str) -> None: ...

        welcome.submit_all([("ann", ADDRESS), ("bob", "kept")])
        app.recover()
        Admin(app.journal).erase("welcome", "ann", **BY)
        app.journal.reset(welcome.stream)

        with pytest.raises(IdentityConflictError):
            welcome.submit(ADDRESS, id="ann")
        assert welcome.submit("other", id="bob").info().status == "pending"


def test_erasing_a_job_does_not_undo_a_concurrent_reset(path: Path, races: Races) -> None:
    with contextlib.closing(App(path)) as app:

        @app.handler
        def welcome(address: str) -> None: ...

        welcome.submit(ADDRESS, id="ann")
        app.recover()
        races.before_commit(app.journal, lambda: app.journal.reset("welcome"))

        with pytest.raises(JobNotFoundError):  # An ID names a job of the current epoch.
            Admin(app.journal).erase("welcome", "ann", **BY)

        assert app.journal.append("welcome", "hello", op_id="bob").epoch == 2


@pytest.mark.slow
@pytest.mark.postgres
def test_job_is_not_erased_while_a_copy_of_its_input_waits_in_the_outbox(empty_postgres_journal: str) -> None:
    with contextlib.closing(App(empty_postgres_journal)) as app:

        @app.handler
        def welcome(address: str) -> None: ...

        welcome.submit(ADDRESS, id="ann")
        app.recover()
        with connect(empty_postgres_journal) as connection:
            app.journal.enqueue(connection, "welcome", ADDRESS, op_id="ann")

        with pytest.raises(InvalidCompactionError, match="waits in the outbox"):
            Admin(app.journal).erase("welcome", "ann", **BY)
