"""Retention on PostgreSQL: idle handles, the outbox and moves."""

import contextlib
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from tests.support.apps import DAY
from tests.support.cli import run
from tests.support.mailer import Mailer
from tests.support.postgres import connect, sql

pytestmark = pytest.mark.postgres


def test_idle_handle_does_not_take_deletion_for_lost_history(postgres_url: str) -> None:
    mailer = Mailer(postgres_url, retention=DAY)
    mailer.run("a", "mail:a")
    with contextlib.closing(mailer.app), journal.open(postgres_url) as idle:
        seen = idle.head()
        mailer.run("b", "mail:b")
        mailer.run("c", "mail:c")
        mailer.recover(DAY)
        assert sql(postgres_url, "SELECT FROM log WHERE position = %s", seen) == []

        assert idle.run_effect("new", lambda: 1) == 1
        assert (idle.restored(), list(idle.verify())) == (None, [])


def test_job_is_kept_while_a_replay_would_enqueue_it_again(postgres_url: str) -> None:
    mailer = Mailer(postgres_url, retention=DAY, forget_after=DAY)

    @mailer.app.handler
    def remind(to: str) -> None:
        with connect(postgres_url) as connection:
            mailer.fulfil.submit({"actions": [f"mail:{to}"], "text": "hello"}, id=to, connection=connection)
        mailer.app.sleep("nap", 3 * DAY)

    with contextlib.closing(mailer.app):
        job = remind.submit("bob", id="1")
        mailer.recover()
        mailer.run("last")
        for _ in range(3):
            mailer.recover(DAY)

        assert (job.info().status, mailer.attempts) == ("completed", ["bob"])


def test_job_that_enqueues_a_forgotten_id_starts_new_work(postgres_url: str) -> None:
    mailer = Mailer(postgres_url, retention=DAY, forget_after=DAY)

    @mailer.app.handler
    def remind(to: str) -> None:
        mailer.clock.advance(2 * DAY)  # No pass of retention sees this time before the submission.
        with connect(postgres_url) as connection:
            mailer.fulfil.submit({"actions": [f"mail:{to}"], "text": "hello"}, id="a", connection=connection)
        mailer.app.wait_for("never")

    with contextlib.closing(mailer.app):
        mailer.run("a", "mail:ann")
        remind.submit("bob", id="1")
        mailer.recover()
        mailer.recover()

        assert mailer.attempts == ["ann", "bob"]


def test_tombstones_survive_moves(new_postgres_url: Callable[[], str], tmp_path: Path) -> None:
    locations: list[Path | str] = [new_postgres_url(), tmp_path / "moved", new_postgres_url()]
    mailer = Mailer(locations[0], retention=0)
    for name in "ab":
        mailer.run(name, f"mail:{name}")
    mailer.app.close()

    assert [run("store", "move", *locations[step : step + 2]).exit_code for step in (0, 1)] == [0, 0]

    with mailer.app.override(locations[-1]):
        for name in "ab":
            mailer.run(name, f"mail:{name}")
        assert mailer.run("c", "mail:a").info().status == "parked"
    assert mailer.attempts == ["a", "b"]


def test_view_omits_an_expired_job_whose_operation_stays(postgres_url: str) -> None:
    mailer = Mailer(postgres_url, retention=DAY)
    with contextlib.closing(mailer.app):
        mailer.app.journal.save_cursor("reader", 0)
        mailer.run("expired")
        mailer.recover(DAY)
        mailer.run("recent")

        assert sql(postgres_url, "SELECT id, status FROM jobs") == [("recent", "completed")]
