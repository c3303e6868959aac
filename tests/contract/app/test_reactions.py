"""Reactions, which get a job for each event of some types."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, make_dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Committed, Retry, errors
from journal._core.log import streams
from journal.admin import Admin
from journal.app._engine.queue.relay import Relay
from journal.app.worker import dispatcher, services
from journal.testing import ManualClock, fast_forward
from tests.support.races import Races
from tests.support.standby import Standby
from tests.support.stubs import Clock

NewApp = Callable[..., App]


@dataclass
class Placed:
    cents: int


class Closed:
    pass


@dataclass
class Paid(Closed):
    pass


@dataclass
class Expired(Closed):
    pass


@pytest.fixture
def new_app(path: Any, clock: Clock) -> Iterator[NewApp]:
    """Return a function that closes the previous app and creates the next, as a deployment does."""
    apps: list[App] = []

    def create(location: Any = path, **options: Any) -> App:
        if apps:
            apps[-1].close()
        apps.append(App(location, **{"events": Placed | Paid | Expired, "clock": clock, **options}))
        return apps[-1]

    yield create
    for app in apps:
        app.close()


def record(app: App, on: Any, name: str = "mail", **options: Any) -> list[str]:
    """Declare a reaction, and return the list to which it adds the ID of each event."""
    seen: list[str] = []
    app.reaction(on, name=name, **options)(lambda event: seen.append(event.op_id))
    return seen


@pytest.mark.parametrize("options", [{}, {"location": ":memory:"}], ids=["durable", "memory"])
def test_recover_runs_a_chain_of_reactions_once_for_each_event(new_app: NewApp, options: dict[str, str]) -> None:
    app = new_app(**options)
    placed = []
    closed = record(app, Closed)

    @app.step
    async def close(stream: str) -> None:
        await app.journal_async.append(stream, Paid(), op_id="paid")

    @app.reaction(Placed)
    async def pay(event: Committed[Placed]) -> None:
        placed.append(event)
        await close(event.stream)

    event = app.journal.append("order-1", Placed(5), op_id="placed", actor="ann", metadata={"source": "web"})
    app.journal.append("order-2", Expired(), op_id="expired")

    assert app.recover().completed == 3
    assert app.recover().completed == 0
    assert placed == [event]
    assert sorted(closed) == ["expired", "paid"]
    assert app.journal.streams() == ["order-1", "order-2"]


WRONG = make_dataclass("Placed", [("cents", str)])


def append_foreign(path: Any, event: Any, stream: str = "order-0") -> Any:
    """Append an event as a program with other types would."""
    with journal.open(path, events=type(event) | Paid) as j:
        return j.append(stream, event, op_id="foreign")


def deploy(new_app: NewApp, on: Any = Placed, **options: Any) -> tuple[App, list[str]]:
    """Save a reaction, and leave the app closed until its next use."""
    app = new_app()
    seen = record(app, on, **options)
    app.journal.head()
    app.close()
    return app, seen


def test_failing_job_holds_up_no_other_event(new_app: NewApp) -> None:
    app = new_app()

    @app.reaction(Placed, retry=Retry(attempts=1))
    def share(event: Committed[Placed]) -> int:
        return 100 // event.data.cents

    events = app.journal.append_all("order-1", [("a", Placed(0)), ("b", Placed(5))])
    app.recover()

    assert [share.job(event).info().status for event in events] == ["parked", "completed"]


@pytest.mark.parametrize(
    "options, expected",
    [
        ({}, ["other", "same"]),
        ({"priority": lambda event: event.data.cents}, ["other", "same"]),
        ({"ordered_by": lambda event: event.stream}, ["other"]),
        ({"ordered_by": lambda event: type(event.data).__name__}, []),
    ],
)
def test_invalid_event_holds_up_only_jobs_that_may_be_ordered_after_it(
    new_app: NewApp, path: Any, options: dict[str, Any], expected: list[str]
) -> None:
    app, seen = deploy(new_app, **options)
    record(app, Paid, "unrelated", start="beginning")
    append_foreign(path, WRONG("many"))
    app.journal.append("order-0", Placed(1), op_id="same")
    app.journal.append("order-1", Placed(1), op_id="other")
    app.recover()

    (job,) = app.jobs(status="parked")
    assert (job.id, job.reason) == ("order-0/1/foreign", "invalid-operation")
    assert "Expected `int`" in str(job.error)
    assert ("holds up all later ones" in str(job.error)) == (not expected)
    assert sorted(seen) == expected


def test_unknown_type_is_reported_and_waits_for_newer_code(new_app: NewApp, path: Any) -> None:
    clock = ManualClock()
    app = new_app(events=Placed | Paid, clock=clock)
    seen = record(app, Placed)
    reported: list[BaseException] = []
    app.on_error(lambda error, _: reported.append(error))
    app.journal.append("order-1", Placed(1), op_id="before")
    app.close()
    append_foreign(path, Expired())
    app.journal.append("order-1", Placed(1), op_id="after")

    for seconds, reports, is_stuck in [(0, 1, False), (59, 1, False), (1, 2, True)]:
        clock.advance(seconds)
        with pytest.raises(errors.InvalidOperationError):
            app.recover()
        (status,) = Admin(app.journal).status().cursors
        assert "Expired" in str(status.error)
        assert (seen, len(reported), status.is_stuck) == (["before"], reports, is_stuck)

    app = new_app(clock=clock)
    seen = record(app, Placed | Expired)
    app.recover()
    assert sorted(seen) == ["after", "foreign"]
    assert Admin(app.journal).status().cursors[0].error is None


def test_event_whose_upcast_raised_is_handled_after_the_fix(new_app: NewApp, path: Any) -> None:
    append_foreign(path, Expired())
    app = new_app(events=Placed | Paid, upcast={"Expired": lambda old: Placed(old["cents"])})
    seen = record(app, Placed, start="beginning")
    app.journal.append("order-1", Placed(1), op_id="later")
    with pytest.raises(errors.InvalidOperationError, match="upcast"):
        app.recover()
    assert (list(app.jobs()), seen) == ([], [])

    app = new_app(events=Placed | Paid, upcast={"Expired": lambda _: Placed(0)})
    seen = record(app, Placed)
    app.recover()
    assert sorted(seen) == ["foreign", "later"]


def test_imported_events_are_passed_without_decoding(new_app: NewApp) -> None:
    history = [
        {"stream": "old", "op_id": str(n), "at": "2020-01-01T00:00:00Z", "data": event}
        for n, event in enumerate([Placed(1), Expired()], 1)
    ]
    new_app().journal.import_events(history)
    app = new_app(events=Placed | Paid)
    seen = record(app, Placed, start="beginning")
    app.journal.append("order-1", Placed(1), op_id="new")
    app.recover()

    assert seen == ["new"]


def test_changed_types_park_unfinished_jobs_and_skip_passed_events(new_app: NewApp) -> None:
    app = new_app()
    mail: Any = app.reaction(Placed, name="mail")(lambda _: None)
    paid, placed = app.journal.append_all("order-1", [("paid", Paid()), ("placed", Placed(1))])
    assert mail.job(placed).info().status == "pending"
    with pytest.raises(errors.JobNotFoundError):
        mail.job(paid).info()

    app = new_app()
    seen = record(app, Paid)
    assert [finding.handler for finding in app.check()] == ["mail"]
    assert (app.recover().parked, seen) == (1, [])


def test_type_that_only_a_live_worker_lists_gets_a_job(empty_postgres_journal: str) -> None:
    old, new = (App(empty_postgres_journal, events=Placed | Paid) for _ in range(2))
    record(old, Placed)
    seen = record(new, Placed | Paid)
    with new.worker(handlers=[]):
        old.journal.append("order-1", Paid(), op_id="paid")
        old.recover()
    old.close()
    new.recover()
    new.close()

    assert seen == ["paid"]


def test_message_in_a_transaction_reaches_a_job_that_was_not_relayed(empty_postgres_journal: str) -> None:
    import psycopg

    app = App(empty_postgres_journal, events=Placed)
    review = app.reaction(Placed, name="review")(lambda _: app.wait_for("answer"))
    job = review.job(app.journal.append("order-1", Placed(1), op_id="a"))
    with psycopg.connect(empty_postgres_journal.partition("?")[0]) as connection:
        job.deliver("answer", "yes", connection=connection)
    app.recover()

    assert job.info().result == "yes"
    app.close()


def test_each_event_has_its_own_job_id(new_app: NewApp) -> None:
    app = new_app()
    mail: Any = app.reaction(Placed, name="mail", labels=lambda event: {"order": event.stream})(lambda _: None)
    names = [("a", "x" * 4096), ("a/1", "b"), ("a%2F1", "b"), ("a", "1/b")]
    events = [app.journal.append(stream, Placed(1), op_id=op_id) for stream, op_id in names]
    assert app.recover().completed == 4
    app.journal.reset("a")
    events.append(app.journal.append("a", Placed(1), op_id="1/b"))
    assert app.recover().completed == 1

    long, *ids = [mail.job(event).info().id for event in events]
    assert ids == ["a%2F1/1/b", "a%252F1/1/b", "a/1/1/b", "a/2/1/b"]
    assert long.rpartition("/")[0] == "a"
    assert len(list(app.jobs(labels={"order": "a"}))) == 3


def test_only_reactions_and_their_descendants_keep_keys_if_the_event_moves(new_app: NewApp) -> None:
    def keys(earlier: int, **options: Any) -> dict[str, Any]:
        app = new_app(**options)
        sent: dict[Any, Any] = {}

        @app.effect
        def send(events: list[Committed[Placed]]) -> None:
            key = journal.current_attempt().key
            sent[key[2]] = key

        @app.handler
        def last(event: Committed[Placed]) -> None:
            send([event])

        @app.step
        def hand_over(event: Committed[Placed]) -> None:
            last.submit(event, id="grandchild")

        @app.handler
        def child(event: Committed[Placed]) -> None:
            hand_over(event)
            send([event])

        @app.reaction(Placed)
        def mail(event: Committed[Placed]) -> None:
            child.submit(event, id="child")
            send([event])

        app.journal.append_all("order", [(str(number), Paid()) for number in range(earlier)])
        event: Any = app.journal.append("order", Placed(1), op_id="a", metadata={"try": str(earlier)})
        last.submit(event, id="unrelated")
        app.recover()
        return sent

    first, second = keys(1), keys(2, location=":memory:", clock=ManualClock())

    assert first.pop("unrelated") != second.pop("unrelated")
    assert first == second
    assert len(set(first.values())) == 3


@pytest.mark.parametrize("start, expected", [("beginning", ["new", "old"]), ("end", ["new"])])
def test_new_name_needs_start_if_there_are_events(new_app: NewApp, start: str, expected: list[str]) -> None:
    new_app().journal.append("order-1", Placed(1), op_id="old")
    with pytest.raises(ValueError, match="there are events already"):
        deploy(new_app)

    app, seen = deploy(new_app, start=start)
    app.journal.append("order-1", Placed(1), op_id="new")
    app.recover()
    assert sorted(seen) == expected


def test_start_at_the_beginning_raises_after_a_compaction(new_app: NewApp) -> None:
    j = new_app().journal
    j.compact("order-1", through=j.append("order-1", Placed(1), op_id="old").position)

    with pytest.raises(errors.CompactedCursorError, match=r"save_cursor\('on/"):
        deploy(new_app, start="beginning")


def forget_orders(j: journal.Journal, clock: Clock) -> None:
    """Forget the orders' events, and then their streams."""
    j.save_cursor("other", j.head())
    for _ in range(2):
        clock.advance(2 * 10**9)
        j.forget_events("order-", older_than=timedelta(seconds=1), with_streams=True)
    assert j.streams() == []


def test_new_reaction_needs_start_after_all_events_were_forgotten(new_app: NewApp, clock: Clock) -> None:
    j = new_app().journal
    j.append("order-1", Placed(1), op_id="old")
    forget_orders(j, clock)

    with pytest.raises(ValueError, match="there are events already"):
        deploy(new_app)


@pytest.mark.lmdb  # It needs two handles, so it brings its own PostgreSQL journal.
@pytest.mark.postgres
@pytest.mark.slow
def test_start_at_the_beginning_raises_if_events_are_forgotten_before_the_cursor_is_saved(
    new_app: NewApp, postgres_url: str, clock: Clock, races: Races
) -> None:
    with journal.open(postgres_url, events=Placed | Paid | Expired, clock=clock) as j:
        j.append("order-1", Placed(1), op_id="old")
        races.after(streams, "check_not_compacted", lambda: forget_orders(j, clock))

        with pytest.raises(errors.CompactedCursorError):
            deploy(lambda: new_app(postgres_url), start="beginning")


def test_name_of_a_consumer_is_refused_until_its_cursor_is_copied(new_app: NewApp) -> None:
    j = new_app().journal
    sent, _ = j.append_all("order-1", [("sent", Placed(1)), ("unsent", Placed(1))])
    j.save_cursor("mail", sent.position)
    with pytest.raises(ValueError, match=r"name of a saved cursor.*effect\(key=.*then call save_cursor"):
        deploy(new_app, start="end")

    new_app().journal.save_cursor("on/mail", sent.position)
    app, seen = deploy(new_app, start="end")
    app.recover()
    assert seen == ["unsent"]


def test_consumer_cannot_take_the_cursor_of_a_reaction(new_app: NewApp) -> None:
    app, _ = deploy(new_app)

    with pytest.raises(ValueError, match="belongs to a reaction"):
        app.journal.consume("on/mail", intents=lambda _: [])


def test_mistakes_raise_by_the_first_use(new_app: NewApp) -> None:
    def bare(event: Placed) -> None: ...

    with pytest.raises(TypeError, match="not a type of this journal's events"):
        deploy(new_app, WRONG)
    with pytest.raises(TypeError, match=r"as in @app.reaction\(Booked\)"):
        new_app().reaction(bare)  # type: ignore[call-overload]  # the mistake
    with pytest.raises(TypeError, match="annotate its argument as Committed"):
        new_app().reaction(Placed)(bare).job("a").info()  # type: ignore[arg-type]  # the mistake
    with pytest.raises(TypeError, match="only events create its jobs"):
        new_app().reaction(Placed, name="pay")(lambda _: None).submit(Placed(1), id="a")  # type: ignore[arg-type]  # the mistake
    new_app().journal.append("on/mail", Paid(), op_id="a")
    with pytest.raises(ValueError, match="already has events"):
        deploy(new_app, start="end")


def test_append_wakes_a_worker_that_does_not_poll(new_app: NewApp, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (dispatcher, services):
        monkeypatch.setattr(module, "POLL_SECONDS", 3600)
    monkeypatch.setattr(services, "SWEEP_SECONDS", 3600)
    app = new_app()
    handled = threading.Semaphore(0)
    app.reaction(Placed, name="mail")(lambda _: handled.release())

    with app.worker():
        for op_id in "abc":
            app.journal.append("order-1", Placed(1), op_id=op_id)
            assert handled.acquire(timeout=30)


def test_fast_forward_follows_reactions_across_a_sleep(isolate_app: Callable[..., ManualClock]) -> None:
    app = App("unused.journal", events=Placed | Expired)
    seen = record(app, Expired)

    @app.step
    def expire(stream: str) -> None:
        app.journal.append(stream, Expired(), op_id="expired")

    @app.reaction(Placed)
    def deadline(event: Committed[Placed]) -> None:
        app.sleep("deadline", 3600)
        expire(event.stream)

    clock = isolate_app(app)
    app.journal.append("order-1", Placed(1), op_id="placed")
    fast_forward(app, clock)

    assert set(seen) == {"expired"}


def test_save_cursor_only_moves_a_reaction_forward(new_app: NewApp) -> None:
    app, seen = deploy(new_app)
    passed, _ = app.journal.append_all("order-1", [("passed", Placed(1)), ("next", Placed(1))])
    app.journal.save_cursor("on/mail", passed.position)
    for position, stream in [(0, None), (passed.position, "order-2")]:
        with pytest.raises(ValueError, match="only moves forward"):
            app.journal.save_cursor("on/mail", position, stream=stream)
    with pytest.raises(ValueError, match="retire that handler"):
        app.journal.delete_cursor("on/mail")
    app.recover()

    assert seen == ["next"]


def test_hook_may_read_events_although_the_reaction_may_not(new_app: NewApp) -> None:
    app = new_app()
    seen = record(app, Placed)
    app.reaction(Placed, name="reader")(lambda event: len(list(app.journal.read(event.stream))))

    @app.around_job
    @contextlib.contextmanager
    def audit(_: object) -> Iterator[None]:
        app.journal.read("order-1")
        yield
        app.journal.read("order-1")

    app.journal.append("order-1", Placed(1), op_id="a")

    assert (app.recover().parked, seen) == (1, ["a"])


def test_command_that_a_restore_lost_leads_to_the_same_keys(new_app: NewApp, tmp_path: Path) -> None:
    app = new_app()
    sent, found = [], []

    def close(tx: journal.Transaction, order: str) -> None:
        tx.append(order, Paid())

    def send(event: Committed[Paid]) -> None:
        sent.append(journal.current_attempt().key)

    plain = app.effect(name="plain", idempotent="forever")(send)
    shared = app.effect(name="shared", idempotent="forever", once_per=lambda event: (event.stream, event.op_id))(send)

    @app.reaction(Placed)
    def pay(event: Committed[Placed]) -> None:
        app.journal.execute(close, event.stream)

    @app.reaction(Paid)
    def mail(event: Committed[Paid]) -> None:
        found.append(event)
        plain(event)
        shared(event)

    app.journal.append("order-1", Placed(1), op_id="a")
    app.journal.backup(tmp_path / "copy")
    assert app.recover().completed == 2
    with app.override(tmp_path / "copy"):
        app.journal.confirm_restored(without_logs=True)
        assert app.recover().completed == 2

    assert found[0].position != found[-1].position
    assert sent[:2] == sent[2:]


def test_once_per_cannot_return_an_event(new_app: NewApp) -> None:
    app = new_app()
    sent = []

    @app.effect(once_per=lambda event: event)
    def send(event: Committed[Placed]) -> None:
        sent.append(event)

    mail: Any = app.reaction(Placed, name="mail", retry=Retry(attempts=1))(lambda event: send(event=event))
    event = app.journal.append("order-1", Placed(1), op_id="a")

    assert (app.recover().parked, sent) == (1, [])
    assert "Committed" in str(mail.job(event).info().error)


@pytest.mark.lmdb
def test_relay_does_not_commit_a_page_that_it_read_before_a_failover(
    new_app: NewApp, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = new_app(":memory:")
    seen = record(app, Placed)
    app.recover()
    standby = Standby(app.journal, monkeypatch)
    lost = app.journal.append("orders", Placed(1), op_id="lost")

    def fail_over() -> None:
        standby.promote()
        assert app.journal.append("orders", Placed(2), op_id="new").position == lost.position

    races.before(Relay, "_commit", fail_over)
    app.recover()

    assert seen == ["new"]
