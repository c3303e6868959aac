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
    last_job = handler.submit("Bob", id="2").info().operation_position
    assert j.recover(intents=lambda _: []) == last_job
    assert j.recover(intents=lambda _: [], limit=1) == first.position
    assert j.recover(intents=lambda _: [Intent("mail", lambda: 1 / 0)]) < first.position


def test_stream_with_earlier_operations_stays_public(app: App) -> None:
    app.journal.append("welcome", "Ann", op_id="1")
    app.handler(name="welcome", start="end")(welcome)
    assert app.journal.streams() == ["welcome"]


@pytest.mark.parametrize("is_saved", [False, True])
def test_stream_that_another_handler_names_stays_public(new_app: NewApp, is_saved: bool) -> None:
    app = new_app()
    app.handler("welcome", name="audit")(welcome)
    if is_saved:
        app.recover()
        app = new_app()
    app.handler(welcome).submit("Ann", id="1")
    assert app.journal.streams() == ["welcome"]


@pytest.mark.parametrize("first,second,public", [(None, "welcome", []), ("welcome", None, ["welcome"])])
def test_first_release_decides(new_app: NewApp, first: str | None, second: str | None, public: list[str]) -> None:
    app = new_app()
    app.handler(first)(welcome)
    app.recover()
    app = new_app()
    app.handler(second)(welcome).submit("Ann", id="1")
    assert app.journal.streams() == public


def test_app_with_checks_cannot_name_a_private_stream(new_app: NewApp) -> None:
    new_app().handler(welcome).submit("Ann", id="1")
    app = new_app(authorize=lambda actor, operation, state: False)
    with pytest.raises(ValueError, match="is private"):
        app.handler("welcome")(welcome).submit("Bob", id="2")


def test_later_handler_shares_the_jobs_of_a_private_stream(new_app: NewApp) -> None:
    app = new_app(events=Paid)
    app.handler(welcome).submit("Ann", id="1")
    app.handler("welcome", name="audit", start="beginning")(welcome).submit("Bob", id="2")
    assert app.recover().completed == 4
    assert app.journal.streams() == []


@pytest.mark.parametrize("removal", ["compact", "reset", "erase"])
def test_removal_of_jobs_ignores_a_cursor_of_all_streams_and_leaves_it_valid(new_app: NewApp, removal: str) -> None:
    app = new_app(**TYPED)
    handler, j = app.handler(welcome), app.journal
    j.save_cursor("view", 0)
    j.append("ann", Paid(1), op_id="1")
    handler.submit("Ann", id="1")
    app.recover()
    if removal == "compact":
        j.compact("welcome", j.head())
    elif removal == "reset":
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
        app.journal.compact("welcome", app.journal.head())


@pytest.mark.parametrize("options", [{"events": Paid}, TYPED], ids=["type", "hooks"])
def test_retention_of_a_typed_app_deletes_jobs_but_no_events(new_app: NewApp, options: dict[str, Any]) -> None:
    clock = ManualClock()
    app = new_app(clock=clock, retention=60, **options)
    app.handler("ann", name="receipt")(ignore).submit(Paid(1), id="1")
    app.journal.save_cursor("view", app.journal.head())
    app.handler(welcome).submit("Ann", id="1")
    app.recover()
    clock.advance(61)
    app.recover()
    assert list(app.jobs()) == []
    assert list(app.journal.read("welcome")) == []
    assert [each.data for each in app.journal.read()] == [Paid(1)]
