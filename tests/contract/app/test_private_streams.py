"""Events and jobs in one journal."""

import contextlib
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal import App, Intent, Reducer
from journal.admin import Admin
from journal.errors import InvalidCompactionError, InvalidOperationError, OperationRefusedError
from journal.testing import ManualClock
from tests.support import cli

NewApp = Callable[..., App]


class Paid(msgspec.Struct, tag=True):
    cents: int


TYPED: dict[str, Any] = {
    "events": Paid,
    "state": Reducer(int, lambda total, paid: total + paid.cents, int),
    "validate": lambda paid, _: paid.cents > 0,
    "authorize": lambda _actor, paid, _: paid.cents < 100,
}


def welcome(name: str) -> str:
    return f"Hello, {name}"


def ignore(value: Any) -> None: ...


@pytest.fixture
def new_app(path: Path) -> Iterator[NewApp]:
    """Return a function that closes the previous app, and returns another on the same journal."""
    with contextlib.ExitStack() as stack:

        def replace(**options: Any) -> App:
            stack.close()
            return stack.enter_context(contextlib.closing(App(path, **options)))

        yield replace
        assert list(replace().journal.verify()) == []


def test_readers_of_all_streams_leave_out_jobs(app: App, path: Path) -> None:
    handler = app.handler(welcome)
    handler.submit("Ann", id="1")
    app.journal.append_all("ann", [(str(cents), {"type": "Paid", "cents": cents}) for cents in (1, 2)])
    app.close()
    with journal.open(path, events=Paid) as j:
        assert [each.data for each in j.read()] == [Paid(1), Paid(2)]
        assert [each.data for each in j.read(limit=1)] == [Paid(1)]
        assert next(j.follow(after=0)).data == Paid(1)
        assert j.streams() == ["ann"]
        assert [each.data for each in j.read("welcome")] == ["Ann"]
        assert [entry.kind for entry in j.log(limit=2)] == ["private", "operation"]


def test_type_and_hooks_of_events_do_not_apply_to_jobs_or_ticks(new_app: NewApp) -> None:
    clock = ManualClock()
    app = new_app(clock=clock, **TYPED)

    @app.schedule("* * * * *")
    def report(tick: datetime) -> None: ...

    job = app.handler(welcome).submit("Ann", id="1")
    clock.advance(60)
    assert app.recover().completed == 2
    Admin(app.journal).run_schedule("report", actor="operator", reason="test")
    assert app.recover().completed == 1
    assert job.result() == "Hello, Ann"
    assert list(app.journal.read()) == []


def test_job_in_append_across_skips_the_hooks_that_its_event_gets(new_app: NewApp) -> None:
    app = new_app(**TYPED)
    handler, j = app.handler(welcome), app.journal
    j.append_across([("ann", "1", Paid(5)), (handler, "1", "Ann")])
    with pytest.raises(OperationRefusedError):
        j.append_across([(handler, "2", "Bob"), ("bob", "2", Paid(500))])
    with pytest.raises(ValueError, match="'welcome' is private"):
        j.append_across([("welcome", "3", Paid(5))])
    assert j.load("ann").state == 5
    assert j.find("welcome", "1")
    assert app.recover().completed == 1


def test_job_is_not_an_unread_event(app: App) -> None:
    app.handler(welcome).submit("Ann", id="1")
    app.journal.save_cursor("view", 0)
    app.journal.wait_for_cursor("view", app.journal.head(), timeout=0.01)
    event = app.journal.append("ann", 1, op_id="1")
    with pytest.raises(TimeoutError):
        app.journal.wait_for_cursor("view", event.position, timeout=0.01)


def test_handler_without_annotation_gets_the_operation_type_and_upcasts(new_app: NewApp) -> None:
    old = new_app()
    old.handler(name="refund")(lambda _: None)
    old.journal.append("refund", {"type": "PaidEuros", "euros": 2}, op_id="1")
    app = new_app(events=Paid, upcast={"PaidEuros": lambda old: Paid(old["euros"] * 100)})
    refund: Any = app.handler(name="refund")(lambda paid: paid.cents)
    with pytest.raises(InvalidOperationError):
        refund.submit("Ann", id="2")
    app.recover()
    assert refund.job("1").result() == 200


@pytest.mark.parametrize("option", TYPED)
def test_typed_handle_refuses_events_in_a_private_stream(new_app: NewApp, option: str) -> None:
    new_app().handler(name="refund")(ignore).submit({"type": "Paid", "cents": 1}, id="repeated")
    j = new_app(**{option: TYPED[option]}).journal
    event = Paid(1) if option == "events" else {"type": "Paid", "cents": 1}
    for op_id in ("repeated", "new"):
        with pytest.raises(ValueError, match="'refund' is private"):
            j.append("refund", event, op_id=op_id)
    if option == "state":
        with pytest.raises(ValueError, match="'refund' is private"):
            j.load("refund")


def test_recover_passes_trailing_jobs_but_no_unsettled_event(app: App) -> None:
    handler, j = app.handler(welcome), app.journal
    handler.submit("Ann", id="1")
    first, _ = j.append_all("ann", [("1", 1), ("2", 2)])
    last_job = handler.submit("Bob", id="2").info().event_position
    assert j.recover(intents=lambda _: []) == last_job
    assert j.recover(intents=lambda _: [], limit=1) == first.position
    assert j.recover(intents=lambda _: [Intent("mail", lambda: 1 / 0)]) < first.position


@pytest.mark.parametrize("is_reset", [False, True])
def test_new_handler_cannot_have_the_name_of_a_stream_with_events(new_app: NewApp, path: Path, is_reset: bool) -> None:
    j = new_app().journal
    j.append("welcome", "Ann", op_id="1")
    if is_reset:
        j.reset("welcome")
    app = new_app()
    app.handler(welcome)

    with pytest.raises(ValueError, match="already has events; give the handler another name="):
        app.recover()

    with journal.open(path) as j:  # The failed app does not keep the journal open.
        assert (j.streams(), Admin(j).status().handlers) == (["welcome"], [])
    assert new_app().handler(name="greet")(welcome).submit("Bob", id="1").info().status == "pending"


def test_client_without_the_handlers_submits_once_a_worker_has_saved_one(new_app: NewApp) -> None:
    worker = new_app(**TYPED)
    worker.handler(welcome)
    worker.recover()

    client = new_app().journal
    client.append("welcome", "Ann", op_id="1")
    assert Admin(client).job("welcome", "1").job.status == "pending"

    worker = new_app(**TYPED)
    handler = worker.handler(welcome)
    worker.recover()
    assert handler.job("1").result() == "Hello, Ann"


@pytest.mark.parametrize("is_saved", [False, True])
def test_two_handlers_cannot_share_a_stream(app: App, is_saved: bool) -> None:
    app.schedule(60, name="report")(ignore)
    if is_saved:
        app.recover()
    app.handler(name="schedule/report")(ignore)

    with pytest.raises(ValueError, match="would share stream 'schedule/report'"):
        app.recover()


def test_handler_that_returns_keeps_its_ids_and_gets_later_submissions(new_app: NewApp) -> None:
    new_app().handler(welcome).submit("Ann", id="1")
    j = new_app().journal
    Admin(j).retire("welcome", actor="operator", reason="unused")
    j.append("welcome", "Bob", op_id="2")

    app = new_app()
    app.handler(welcome).submit("Ann", id="1")
    app.recover()

    assert [(job.id, job.status) for job in app.jobs()] == [("1", "cancelled"), ("2", "completed")]


def test_schedule_cannot_have_the_name_of_a_retired_handler_with_jobs(new_app: NewApp) -> None:
    new_app().handler(welcome).submit("Ann", id="1")
    Admin(new_app().journal).retire("welcome", actor="operator", reason="unused")
    app = new_app()
    app.schedule(60, name="welcome")(ignore)

    with pytest.raises(ValueError, match="has left jobs in stream 'welcome'; give the new handler another name="):
        app.recover()


def test_compact_refuses_a_private_stream(app: App, path: Path) -> None:
    job = app.handler(welcome).submit("Ann", id="1")
    app.recover()
    head = app.journal.head()

    with pytest.raises(InvalidCompactionError, match="retention="):
        app.journal.compact("welcome", head, past_cursors=["handler:welcome"])
    app.close()
    assert "retention=" in cli.run("store", "compact", str(path), "welcome", "--through", str(head)).output

    assert (app.journal.head(), job.result()) == (head, "Hello, Ann")


@pytest.mark.parametrize("removal", ["reset", "erase"])
def test_removal_of_jobs_ignores_a_cursor_of_all_streams_and_leaves_it_valid(new_app: NewApp, removal: str) -> None:
    app = new_app(**TYPED)
    handler, j = app.handler(welcome), app.journal
    j.save_cursor("view", 0)
    j.append("ann", Paid(1), op_id="1")
    handler.submit("Ann", id="1")
    app.recover()
    if removal == "reset":
        j.reset("welcome")
    else:
        Admin(j).erase_stream("welcome", actor="operator", reason="request")
    handler.submit("Bob", id="2")
    assert [each.data for each in j.read()] == [Paid(1)]
    assert j.floor() == 0


def test_cursor_that_names_a_private_stream_protects_it(app: App) -> None:
    app.handler(welcome).submit("Ann", id="1")
    app.recover()
    app.journal.save_cursor("export", 0, stream="welcome")
    with pytest.raises(InvalidCompactionError, match="export"):
        app.journal.reset("welcome")


@pytest.mark.parametrize("options", [{"events": Paid}, TYPED], ids=["type", "hooks"])
def test_retention_of_a_typed_app_deletes_jobs_but_no_events(new_app: NewApp, options: dict[str, Any]) -> None:
    clock = ManualClock()
    app = new_app(clock=clock, retention=60, **options)
    app.reaction(Paid, name="receipt")(ignore)
    app.journal.append("ann", Paid(1), op_id="1")
    app.journal.save_cursor("view", app.journal.head())
    app.handler(welcome).submit("Ann", id="1")
    app.recover()
    clock.advance(61)
    app.recover()
    assert list(app.jobs()) == []
    assert list(app.journal.read("welcome")) == []
    assert [each.data for each in app.journal.read()] == [Paid(1)]
