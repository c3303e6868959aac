"""Submitting a job with `append_across`."""

import asyncio
import operator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Handler, IdentityConflictError, Reducer, SequenceConflictError
from journal.admin import Admin
from journal.testing import ManualClock

DAY = 86_400


def declare(app: App) -> Handler[str, str, str]:
    @app.handler(labels=lambda name: {"customer": name})
    def welcome(name: str) -> str:
        return f"Hello, {name}"

    return welcome


def test_job_is_submitted_with_its_event_or_not_at_all(app: App) -> None:
    welcome = declare(app)
    signup: Any = [("ann", "1", "joined"), (welcome, "1", "Ann")]

    with pytest.raises(SequenceConflictError):
        app.journal.append_across(signup, expected={"ann": 1})
    assert list(app.jobs()) == []

    event, job = app.journal.append_across(signup, actor="clerk")
    again = asyncio.run(app.journal_async.append_across(signup, actor="clerk"))
    welcome.submit("Ann", id="1")

    assert (event.actor, job.actor) == ("clerk", "")
    assert all(each.repeated for each in again)
    assert [each.id for each in app.jobs(labels={"customer": "Ann"})] == ["1"]
    app.recover()
    assert [each.result for each in app.jobs()] == ["Hello, Ann"]


def test_labels_do_not_move_the_snapshot_of_a_stream(path: Path) -> None:
    with closing(App(path, state=Reducer(int, operator.add, int, snapshot_every=1))) as app:
        pay = app.handler(name="pay", labels=lambda _: {"kind": "card"})(lambda cents: cents)

        app.journal.append_across([("ann", "1", -5), (pay, "1", 5)])
        app.journal.append("ann", 7, op_id="2")

        assert app.journal.load("ann").state == 2
        assert list(app.journal.verify()) == []


def test_job_that_cannot_be_submitted_leaves_no_event(app: App, tmp_path: Path) -> None:
    welcome, event = declare(app), ("ann", "1", "joined")

    with pytest.raises(journal.errors.InvalidOperationError):
        app.journal.append_across([event, (welcome, "1", 7)])
    with journal.open(tmp_path / "other") as other, pytest.raises(ValueError, match="does not have this journal"):
        other.append_across([event, (welcome, "1", "Ann")])
    Admin(app.journal).retire("welcome", actor="operator", reason="unused")
    with pytest.raises(ValueError, match="is retired"):
        app.journal.append_across([event, (welcome, "1", "Ann")])

    assert app.journal.sequence("ann") == 0


def test_job_can_submit_another_only_in_a_step(app: App) -> None:
    welcome = declare(app)

    def join(name: str) -> None:
        app.journal.append_across([(name, "1", "joined"), (welcome, name, name)])

    async def join_async(name: str) -> None:
        await app.journal_async.append_across([(name, "1", "joined"), (welcome, name, name)])

    join_once = app.step(name="join_once")(join)

    @app.handler
    def sign_up(name: str) -> None:
        join_once(name)

    refused = [app.handler(join).submit("Bob", id="1"), app.handler(join_async).submit("Cy", id="1")]
    sign_up.submit("Ann", id="1")
    app.recover()

    assert [job.result for job in app.jobs(handler=welcome)] == ["Hello, Ann"]
    for job in refused:
        assert job.info().status == "parked"
        assert "@app.step" in str(job.info().error)


def test_id_of_a_job_is_new_again_after_forget_after(path: Path) -> None:
    clock = ManualClock()
    with closing(App(path, clock=clock, retention=DAY, forget_after=3 * DAY)) as app:
        welcome = declare(app)
        welcome.submit_all([("ann", "Ann"), ("bob", "Bob")])
        app.recover()
        signup: Any = [("ann", "1", "joined"), (welcome, "ann", "Ann")]

        clock.advance(2 * DAY)
        app.recover()
        with pytest.raises(IdentityConflictError):
            app.journal.append_across(signup)
        clock.advance(2 * DAY)

        assert [each.repeated for each in app.journal.append_across(signup)] == [False, False]
