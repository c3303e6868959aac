"""Commands that a handler executes."""

import asyncio
import contextlib
import contextvars
import threading
from dataclasses import dataclass
from decimal import Decimal
from http import HTTPStatus
from types import FunctionType
from typing import Any

import pytest

import journal
from journal import (
    App,
    Committed,
    Reducer,
    Refused,
    Retry,
    Transaction,
)
from journal._core.requests import Suspended
from journal.errors import InvalidCompactionError, InvalidOperationError, OperationRefusedError
from journal.values import AlreadyCommitted
from tests.support.postgres import sql
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, DIVERGED, Site, error_of, status

STOCK = Reducer(lambda: 0, lambda total, change: total + change, int, prefix="stock")


@dataclass(slots=True)
class SoldOut(Refused):
    missing: Decimal


class Hook:
    """Lets a test act while a command is running."""

    @staticmethod
    def deciding() -> None:
        pass


def change(tx: Transaction, amount: int) -> None:
    Hook.deciding()
    if (left := tx.load("stock") + amount) < 0:
        raise SoldOut(Decimal(-left))
    if amount:
        tx.append("stock", amount)


def take(tx: Transaction, amount: int) -> None:
    tx.append("stock", -amount)


def undo(tx: Transaction) -> None:
    change(tx, -1)


def divide(tx: Transaction) -> None:
    tx.append("stock", 6 // tx.load("stock"))


def append_text(tx: Transaction) -> None:
    tx.append("stock", "many")


def refuse_with_client(tx: Transaction) -> None:
    error = Refused()
    vars(error)["client"] = object()
    raise error


def moved(command: Any) -> Any:
    copy = FunctionType(command.__code__, command.__globals__)
    copy.__module__, copy.__annotations__ = "elsewhere", command.__annotations__
    return copy


@pytest.fixture
def app(site: Site) -> App:
    return site.deploy(state=STOCK)


def stock(app: App) -> list[int]:
    return [each.data for each in app.journal.read("stock")]


def start(app: App, calls: list[Any], *, is_async: bool = False, **options: Any) -> tuple[Any, list[Any]]:
    """Run a job that executes some commands and then sleeps. Return it, and a list of the outcomes that it sees."""
    seen: list[Any] = []

    def work() -> None:
        for call in calls:
            try:
                seen.append(app.journal.execute(*call, actor="ann", metadata={"a": "b"}))
            except Exception as error:
                seen.append(error)
        app.sleep("rest", 60)

    async def work_async() -> None:
        for call in calls:
            try:
                seen.append(await app.journal_async.execute(*call, actor="ann", metadata={"a": "b"}))
            except Exception as error:
                seen.append(error)
        await app.sleep_async("rest", 60)

    job = app.handler(name="work", **options)(work_async if is_async else work).submit(id="1")
    app.recover()
    return job, seen


@pytest.mark.parametrize("is_async", [False, True])
def test_replay_gets_the_same_events_and_refusal(site: Site, app: App, is_async: bool) -> None:
    job, seen = start(app, [(change, 1), (change, 1), (change, 0), (change, -5)], is_async=is_async)
    first, second = app.journal.read("stock")
    app.journal.execute(change, 10, key="delivery")
    app.journal.prune_effects(settled_before=2**62)
    assert list(app.check()) == []
    seen.clear()
    site.run()

    assert seen == [[first], [second], [], SoldOut(Decimal(3))]
    assert seen[-1].args == (Decimal(3),)
    assert (first.actor, first.metadata) == ("ann", {"a": "b"})
    assert (status(job), stock(app)) == (COMPLETED, [1, 1, 10])


@pytest.mark.parametrize("hook,error", [("validate", InvalidOperationError), ("authorize", OperationRefusedError)])
def test_rejection_by_a_hook_is_replayed(site: Site, hook: str, error: type[Exception]) -> None:
    allowed: list[bool] = []
    hooks = {"validate": lambda *_: allowed[0], "authorize": lambda *_: bool(allowed)}
    app = site.deploy(state=STOCK, **{hook: hooks[hook]})
    job, seen = start(app, [(change, 1)])
    allowed.append(True)
    site.run()

    assert [(type(each), each.stream) for each in seen] == [(error, "stock")] * 2
    assert (status(job), stock(app)) == (COMPLETED, [])


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("hook", ["apply", "validate"])
def test_refusal_by_a_reducer_or_validate_is_replayed(site: Site, hook: str, is_async: bool) -> None:
    def apply(total: int, amount: int) -> int:
        if total + amount < 0:
            raise SoldOut(Decimal(-total - amount))
        return total + amount

    def validate(amount: int, total: int) -> None:
        apply(total, amount)

    options: dict[str, Any] = {
        "apply": {"state": Reducer(int, apply, int)},
        "validate": {"state": STOCK, "validate": validate},
    }
    app = site.deploy(**options[hook])
    job, seen = start(app, [(take, 2)], is_async=is_async)
    app.journal.append("stock", 10, op_id="delivery")
    site.run()

    assert seen == [SoldOut(Decimal(2))] * 2
    assert (status(job), stock(app)) == (COMPLETED, [10])


@pytest.mark.postgres
@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("elsewhere,amount,outcome", [(5, -6, list), (-1, -1, SoldOut)])
def test_job_sees_no_outcome_of_an_old_cached_state(
    postgres_url: str, is_async: bool, elsewhere: int, amount: int, outcome: type
) -> None:
    with contextlib.closing(Site(postgres_url)) as site, journal.open(postgres_url, state=STOCK) as other:
        app = site.deploy(state=STOCK)
        app.journal.append("stock", 1, op_id="cached")
        other.append("stock", elsewhere, op_id="elsewhere")

        job, seen = start(app, [(change, amount)], is_async=is_async, retry=Retry(attempts=1))
        site.run()

        assert [type(each) for each in seen] == [outcome] * 2
        assert (status(job), sum(stock(app))) == (COMPLETED, 0)


def test_uncaught_refusal_is_decided_again_but_not_by_check(site: Site, app: App) -> None:
    @app.handler
    def work() -> None:
        app.journal.execute(change, -1)

    job = work.submit(id="1")
    site.recover()
    app.journal.execute(change, 1, key="delivery")
    assert (list(app.check()), stock(app)) == ([], [1])
    site.run()

    assert (status(job), stock(app)) == (COMPLETED, [1, -1])


def test_other_exception_is_hidden_from_the_handler(site: Site, app: App) -> None:
    job, seen = start(app, [(divide,)], permanent=ZeroDivisionError, retry=Retry(attempts=2))
    assert status(job) == ("waiting", "retry")
    site.run()
    assert (status(job), seen) == (("parked", "retries-exhausted"), [])
    assert "journal.Refused" in error_of(job)

    app.journal.execute(change, 2, key="delivery")
    job.retry()
    site.run()
    assert (status(job), stock(app)) == (COMPLETED, [2, 3])


def test_error_of_the_journal_has_no_advice_to_change_its_class(app: App) -> None:
    job, seen = start(app, [(append_text,)], retry=Retry(attempts=1))

    assert (status(job), seen) == (("parked", "retries-exhausted"), [])
    assert "InvalidOperationError" in error_of(job)
    assert "journal.Refused" not in error_of(job)


@pytest.mark.parametrize(
    "calls,message",
    [([(refuse_with_client,)], "cannot be stored"), ([(change, 0), (moved(change), 1)], "two commands")],
)
def test_call_that_cannot_be_replayed_parks_the_job(app: App, calls: Any, message: str) -> None:
    job, _ = start(app, calls)

    assert (status(job), stock(app)) == (("parked", "error"), [])
    assert message in error_of(job)


@pytest.mark.parametrize(
    "attribute,expected", [("__module__", COMPLETED), ("__qualname__", ("parked", "code-changed"))]
)
def test_refusal_can_be_moved_but_not_renamed(site: Site, app: App, attribute: str, expected: Any) -> None:
    job, _ = start(app, [(change, -1)])
    # A dataclass with slots leaves an earlier class of the same name. Other test modules have a `SoldOut` too.
    classes = [cls for cls in Refused.__subclasses__() if cls.__module__ == __name__]
    with contextlib.ExitStack() as stack:
        for cls in classes:
            stack.callback(setattr, cls, attribute, getattr(cls, attribute))
            setattr(cls, attribute, "other")
        site.run()

    assert status(job) == expected


@pytest.mark.parametrize(
    "replayed,expected",
    [([(moved(change), 1)], COMPLETED), ([(change, 2)], DIVERGED), ([(undo,)], DIVERGED), ([], DIVERGED)],
)
def test_replay_must_reach_the_same_command(site: Site, app: App, replayed: Any, expected: Any) -> None:
    calls = [(change, 1)]
    job, _ = start(app, calls)
    calls[:] = replayed
    site.run()

    assert (status(job), stock(app)) == (expected, [1])


def test_reset_does_not_change_a_replay(site: Site, app: App) -> None:
    job, seen = start(app, [(change, 1)])
    app.journal.reset("stock")
    site.run()

    assert (status(job), stock(app), seen[1]) == (COMPLETED, [], seen[0])


@pytest.mark.parametrize("is_reset", [False, True])
def test_compaction_waits_for_the_job_whose_command_stored_an_event(site: Site, app: App, is_reset: bool) -> None:
    earlier = app.journal.append("stock", 1, op_id="earlier")
    job, seen = start(app, [(change, 1)])
    other = app.journal.append("other", 1, op_id="other")
    if is_reset:
        app.journal.reset("stock")

    app.journal.compact("stock", earlier.position)
    app.journal.compact("other", other.position)
    with pytest.raises(InvalidCompactionError, match="to replay its command; let it finish or cancel it"):
        app.journal.compact("stock", seen[0][0].position)
    site.run()
    app.journal.compact("stock", seen[0][0].position)

    assert (status(job), seen[1]) == (COMPLETED, seen[0])


def test_removed_event_parks_the_job_until_that_is_accepted(site: Site, app: App) -> None:
    job, seen = start(app, [(change, 1)])
    site.admin.erase_stream("stock", **BY)
    assert "diverged" in [each.kind for each in app.check()]
    site.run()
    job.retry()
    site.run()
    assert (status(job), len(seen)) == (DIVERGED, 1)

    job.retry(accept_changes=True)
    site.run()
    assert (status(job), type(seen[1][0]), app.journal.sequence("stock")) == (COMPLETED, AlreadyCommitted, 1)


def test_erasing_a_job_removes_its_refusal_and_keeps_its_events(site: Site, app: App) -> None:
    start(app, [(change, 1), (change, -2)])
    site.run()
    assert "SoldOut" in repr(site.admin.job("work", "1"))
    site.admin.erase("work", "1", **BY)

    assert "SoldOut" not in repr(site.admin.job("work", "1"))
    assert stock(app) == [1]


def test_job_with_a_forgotten_id_stores_new_events(site: Site) -> None:
    app = site.deploy(state=STOCK, retention=60, forget_after=86_400)

    @app.handler
    def work() -> None:
        app.journal.execute(change, 1)

    for _ in range(3):
        work.submit(id="1")
        for days in (0, 2, 2):
            site.recover(after=days * 86_400)

    assert stock(app) == [1, 1, 1]


def test_job_that_is_cancelled_during_a_command_stores_nothing(site: Site, app: App, races: Races) -> None:
    races.before(Hook, "deciding", lambda: site.admin.cancel("work", "1", **BY))
    job, seen = start(app, [(change, 1)])

    assert (job.info().status, seen, stock(app)) == ("cancelled", [], [])


def test_cleanup_runs_a_listed_command_but_a_suspension_does_not(site: Site, app: App) -> None:
    @app.handler(cleanup=[undo])
    def work() -> None:
        app.journal.execute(change, 1)
        try:
            app.sleep("rest", 60)
        finally:
            app.journal.execute(undo)

    job = work.submit(id="1")
    site.recover()
    assert stock(app) == [1]
    job.cancel()
    site.recover()

    assert (job.info().status, stock(app)) == ("cancelled", [1, -1])


def test_missing_await_parks_the_job(site: Site, app: App) -> None:
    @app.handler
    async def work() -> None:
        _ = app.journal_async.execute(change, 1)

    job = work.submit(id="1")
    site.recover()

    assert (status(job), stock(app)) == (("parked", "error"), [])


@pytest.mark.slow
@pytest.mark.parametrize("form", ["await", "gather", "thread"])
def test_retry_after_a_timeout_stores_the_events_once(site: Site, app: App, races: Races, form: str) -> None:
    calls: Any = {
        "await": lambda: app.journal_async.execute(change, 1),
        "gather": lambda: asyncio.gather(app.journal_async.execute(change, 1)),
        "thread": lambda: asyncio.to_thread(app.journal.execute, change, 1),
    }
    timeouts: list[Any] = []

    def expire() -> None:
        loop, timeout = timeouts[0]
        has_expired = threading.Event()
        loop.call_soon_threadsafe(timeout.reschedule, 0)
        loop.call_soon_threadsafe(loop.call_soon, has_expired.set)
        has_expired.wait()

    @app.handler
    async def work() -> None:
        try:
            async with asyncio.timeout(30) as timeout:
                timeouts.append((asyncio.get_running_loop(), timeout))
                await calls[form]()
        except TimeoutError:
            await calls[form]()
        await app.sleep_async("rest", 60)

    races.before(Hook, "deciding", expire)
    job = work.submit(id="1")
    site.run()

    assert (status(job), stock(app)) == (COMPLETED, [1])


@dataclass
class Placed:
    cents: int


@dataclass
class Confirmed:
    pass


def confirm(tx: Transaction, event: Committed[Placed]) -> None:
    tx.append("confirmed", Confirmed())


@pytest.mark.parametrize("method", ["load", "read", "find", "append", "append_all", "append_across"])
def test_reaction_that_reads_or_appends_is_parked_even_if_it_catches_errors(site: Site, method: str) -> None:
    app = site.deploy(events=Placed)

    @app.reaction(Placed)
    def react(event: Committed[Placed]) -> None:
        with contextlib.suppress(Exception):
            getattr(app.journal, method)("orders")

    @app.reaction(Placed)
    async def react_async(event: Committed[Placed]) -> None:
        with contextlib.suppress(Exception):
            await getattr(app.journal_async, method)("orders")

    @app.step
    def count() -> int:
        return len(list(app.journal.read("orders")))

    @app.reaction(Placed)
    def with_step(event: Committed[Placed]) -> int:
        return count()

    event: Any = app.journal.append("orders", Placed(5), op_id="1")
    site.recover()

    assert [status(each.job(event)) for each in (react, react_async)] == [("parked", "error")] * 2
    assert with_step.job(event).result() == 1


def test_event_ids_are_the_same_in_a_journal_that_has_lost_the_command(site: Site) -> None:
    def run(app: App, earlier_events: int) -> list[str]:
        @app.reaction(Placed)
        def react(event: Committed[Placed]) -> None:
            app.journal.execute(confirm, event)

        for number in range(earlier_events):
            app.journal.append("orders", Confirmed(), op_id=f"earlier-{number}")
        app.journal.append("orders", Placed(5), op_id="1")
        app.recover()
        return [each.op_id for each in app.journal.read("confirmed")]

    (op_id,) = run(site.deploy(events=Placed | Confirmed), 0)
    with contextlib.closing(App(":memory:", events=Placed | Confirmed)) as restored:
        assert run(restored, 2) == [op_id]


@pytest.mark.parametrize("reason", [Decimal(2), HTTPStatus.GONE, [(1, 2)], {1: "a"}])
def test_refusal_whose_argument_would_change_parks_the_job(app: App, races: Races, reason: object) -> None:
    def refuse() -> None:
        raise Refused("sold out", reason)

    races.before(Hook, "deciding", refuse)
    job, seen = start(app, [(change, 1)])

    assert (status(job), seen) == (("parked", "error"), [])
    assert "args[1]" in error_of(job)


def test_text_of_an_error_does_not_make_it_a_refusal(app: App) -> None:
    def fail(tx: Transaction) -> None:
        raise InvalidOperationError("stock", "1", "validate raised an error", None)

    job, seen = start(app, [(fail,)])

    assert (status(job), seen) == (("waiting", "retry"), [])


def test_refusal_is_not_replayed_as_a_namesake(site: Site, app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(SoldOut, "__module__", "billing")
        job, seen = start(app, [(change, -1)])
    site.run()

    assert (status(job), len(seen)) == (("parked", "code-changed"), 1)


def test_cleanup_tells_a_command_by_its_resolved_annotation(app: App) -> None:
    class BankTransaction: ...

    def helper(tx: BankTransaction) -> None: ...

    def command(unit: "Transaction") -> None: ...

    app.handler(name="accepted", cleanup=[command])(lambda: None)
    for function in (helper, lambda tx: tx):
        with pytest.raises(TypeError, match="annotate its first parameter"):
            app.handler(name="refused", cleanup=[function])(lambda: None)


def test_check_does_not_call_a_command(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    start(app, [(change, "not a number")])
    calls: list[str] = []
    monkeypatch.setattr(Hook, "deciding", lambda: calls.append("change"))

    list(app.check())

    assert calls == []


def test_command_that_is_cancelled_before_it_starts_is_not_called(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[str] = []
    monkeypatch.setattr(Hook, "deciding", lambda: calls.append("change"))

    @app.handler
    async def work() -> bool:
        task = asyncio.ensure_future(app.journal_async.execute(change, 1))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        await app.journal_async.execute(change, 2)
        return task.cancelled()

    job = work.submit(id="1")
    site.run()

    assert (job.result(0), stock(app), calls) == (True, [2], ["change"])


def test_command_stores_nothing_once_another_thread_has_parked_the_job(site: Site, app: App, races: Races) -> None:
    def park() -> None:
        with contextlib.suppress(Suspended):
            app.journal.execute(refuse_with_client)

    @app.handler
    def work() -> None:
        context = contextvars.copy_context()
        races.before(Hook, "deciding", lambda: context.run(park))
        app.journal.execute(change, 1)

    job = work.submit(id="1")
    site.recover()

    assert (status(job), stock(app)) == (("parked", "error"), [])


@pytest.mark.slow
def test_worker_that_lost_its_job_during_a_command_stops(postgres_url: str, races: Races) -> None:
    def take_over() -> None:
        sql(postgres_url, "UPDATE header SET silent_after = '0'")
        start(site.start(state=STOCK), [(change, -1)])
        site.run()

    with contextlib.closing(Site(postgres_url)) as site:
        app = site.deploy(state=STOCK)
        app.journal.execute(change, 1, key="delivery")
        races.before(Hook, "deciding", take_over)

        job, seen = start(app, [(change, -1)])

        assert (status(job), seen, stock(app)) == (COMPLETED, [], [1, -1])
