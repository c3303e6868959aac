"""The commits, round trips and lost claims of jobs on PostgreSQL. These counts do not depend on the machine's speed."""

import asyncio
import contextlib
import cProfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock

from journal import App, Retry
from journal._runtime import handle
from journal._store import Conflict, Pending
from journal.admin import Admin
from journal.app._engine.running import short_waits
from journal.app.worker import dispatcher
from journal.testing import ManualClock

JOBS = 200
NewUrl = Callable[[], str]
"""Returns the URL of a new journal."""
Declare = Callable[[App], dict[str, Any]]
"""Returns the options of a handler. Under "call" is the function that the handler calls, if there is one."""


class Count(NamedTuple):
    """A measured number and its upper limit."""

    name: str
    value: float
    maximum: float


@contextlib.contextmanager
def _polls_held_still() -> Iterator[None]:
    frozen = SimpleNamespace(**vars(time) | {"monotonic": lambda: 1.0})
    with mock.patch.object(dispatcher, "time", frozen), mock.patch.object(handle, "time", frozen):
        yield


def _statements(work: Callable[[], object]) -> Counter[str]:
    """Count the commits and the other statements of this thread."""
    counts: Counter[str] = Counter()
    client, session = handle.import_postgres("client"), handle.import_postgres("session")
    execute, thread = client.Client.execute, threading.get_ident()

    def count(self: Any, sql: str, *arguments: Any) -> Any:
        if threading.get_ident() == thread:
            counts["commits" if sql is session.COMMIT else "reads"] += 1
        return execute(self, sql, *arguments)

    with mock.patch.object(client.Client, "execute", count):
        work()
    return counts


def _drain(url: str, kind: str, calls: int) -> Counter[str]:
    with contextlib.closing(App(url, concurrency=1)) as app:
        functions = [getattr(app, kind)(name=str(number))(lambda: None) for number in range(calls)]
        work: Any = app.handler(name="work")(lambda _: [function() for function in functions])
        work.submit_all((str(number), number) for number in range(JOBS))
        return _statements(app.recover)


def per_job(new_url: NewUrl) -> Iterator[Count]:
    """Drain a backlog with one slot."""
    with _polls_held_still():
        for kind, calls in (("effect", 0), ("effect", 3), ("step", 3)):
            counts = _drain(new_url(), kind, calls)
            if kind == "effect":
                yield Count(f"Commits per job with {calls} effects", counts["commits"] / JOBS, 2 * calls + 1.1)
            yield Count(f"Other round trips per job with {calls} {kind}s", counts["reads"] / JOBS, 0.5)


def resume(new_url: NewUrl) -> Iterator[Count]:
    """Resume a job that has a long history."""
    clock = ManualClock()
    with _polls_held_still(), contextlib.closing(App(new_url(), concurrency=1, clock=clock)) as app:
        send = app.effect(name="send")(lambda number: number)

        @app.handler
        def campaign(count: int) -> None:
            for number in range(count):
                send(number)
            app.sleep("later", 60)

        campaign.submit(200, id="1")
        app.recover()
        clock.advance(60)
        yield Count("Round trips to resume a job with 200 effects", _statements(app.recover).total(), 60)


def _with_handlers(url: str, count: int) -> tuple[int, int]:
    clock = ManualClock()
    with _polls_held_still(), contextlib.closing(App(url, concurrency=1, clock=clock)) as app:
        handlers: list[Any] = [
            app.handler(name=str(number))(lambda seconds: app.sleep("nap", seconds)) for number in range(count)
        ]
        for handler in handlers:
            handler.submit(86_400, id="sleeping")
        app.recover()
        idle = _statements(app.recover).total()
        handlers[-1].submit(0, id="new")
        return idle, _statements(app.recover).total()


def handlers(new_url: NewUrl) -> Iterator[Count]:
    """Compare an app with 200 handlers, each of which has a sleeping job, with one that has a single handler."""
    few, many = _with_handlers(new_url(), 1), _with_handlers(new_url(), 200)
    for name, one, all_of_them in zip(("of an idle pass", "for one job"), few, many, strict=True):
        yield Count(f"Round trips {name} with 200 handlers, against {one} with one", all_of_them / one, 1.3)


def lost_claims(new_url: NewUrl, jobs: int = 3_000) -> Iterator[Count]:
    """Drain a backlog with four workers, each on its own connections."""
    url = new_url()
    done: list[int] = []
    lost: list[Pending] = []

    def watch(app: App) -> None:
        store = app.journal._store  # noqa: SLF001 - conflicts are not visible in the API
        commit = store.commit

        def count(take: Callable[[], Any], deadline: float) -> None:
            batch: list[Pending] = []

            def take_and_keep() -> list[Pending]:
                batch.extend(take())
                return batch

            commit(take_and_keep, deadline)
            lost.extend(pending for pending in batch if isinstance(pending.result, Conflict))

        vars(store)["commit"] = count

    with contextlib.ExitStack() as stack:
        apps = [stack.enter_context(contextlib.closing(App(url))) for _ in range(4)]
        for app in apps:
            app.handler(name="work")(lambda number: done.append(number))  # noqa: PLW0108 - a Python function
            watch(app)
        apps[0].journal.append_all("work", [(str(number), number) for number in range(jobs)])
        for app in apps:
            stack.enter_context(app.worker())
        while len(done) < jobs:
            time.sleep(0.01)
    yield Count("Lost claims per 100 jobs, with 4 workers", 100 * len(lost) / jobs, 1)


@contextlib.contextmanager
def _distant_server() -> Iterator[list[str]]:
    """Delay the statements of all threads by 10 ms, and list them."""
    statements: list[str] = []
    client = handle.import_postgres("client")
    execute = client.Client.execute

    def delay(self: Any, sql: str, *arguments: Any) -> Any:
        statements.append(sql)
        time.sleep(0.01)
        return execute(self, sql, *arguments)

    with mock.patch.object(client.Client, "execute", delay):
        yield statements


def _run_workers(apps: list[App], done: list[int], jobs: int) -> list[str]:
    """Return the statements that a worker of each app sends to a distant server until `done` has all jobs."""
    with contextlib.ExitStack() as stack:
        for app in apps:
            app.journal.head()
        statements = stack.enter_context(_distant_server())
        for app in apps:
            stack.enter_context(app.worker())
        while len(done) < jobs:
            time.sleep(0.01)
    return statements


def _limited_call(app: App, kind: str, *, by_number: bool = False, **bounds: Any) -> Callable[[int], object]:
    limit: Any = app.limit("provider", **bounds)
    if by_number:
        limit = limit.by(lambda number: number)
    call: Callable[[int], object] = getattr(app, kind)(name="call", limit=limit)(lambda number: number)
    return call


def _drain_backlog(url: str, declare: Declare, jobs: int, workers: int = 1) -> list[str]:
    """Return the statements with which workers of 32 slots run some jobs."""
    done: list[int] = []

    def declare_handler(app: App) -> Any:
        options = declare(app)
        call = options.pop("call", abs)

        def work(number: int) -> None:
            call(number)
            done.append(number)

        return app.handler(name="work", **options)(work)

    with contextlib.ExitStack() as stack:
        apps = [stack.enter_context(contextlib.closing(App(url, concurrency=32))) for _ in range(workers)]
        handlers = list(map(declare_handler, apps))
        handlers[0].submit_all((str(number), number) for number in range(jobs))
        return _run_workers(apps, done, jobs)


FEATURES: dict[str, tuple[Declare, float]] = {
    "an effect with a concurrency limit": (lambda app: {"call": _limited_call(app, "effect", concurrency=1_000)}, 1.6),
    "an effect with a rate limit": (lambda app: {"call": _limited_call(app, "effect", rate=(10**6, 1))}, 1.3),
    "an effect with limit.by": (lambda app: {"call": _limited_call(app, "effect", by_number=True, concurrency=1)}, 1.6),
    "a step with a limit": (lambda app: {"call": _limited_call(app, "step", concurrency=1_000)}, 1.6),
    "a handler with a limit": (lambda app: {"limit": app.limit("jobs", concurrency=1_000)}, 0.8),
    "a handler with limit.by": (lambda app: {"limit": app.limit("jobs", concurrency=1).by(str)}, 0.8),
    "ordered_by": (lambda _: {"ordered_by": str}, 1.0),
    "a priority": (lambda _: {"priority": lambda number: number % 3}, 0.8),
}
"""How to declare each kind of job, and its most round trips. No limit is reached, and all keys are distinct."""


def features(new_url: NewUrl, jobs: int = 256) -> Iterator[Count]:
    """Drain a backlog of each kind of job with one worker. Polls are included."""
    for name, (declare, maximum) in FEATURES.items():
        yield Count(f"Round trips per job with {name}", len(_drain_backlog(new_url(), declare, jobs)) / jobs, maximum)


def wake_up(new_url: NewUrl, jobs: int = 256) -> Iterator[Count]:
    """Resume jobs after a sleep with one worker. Polls are included."""
    clock = ManualClock()
    done: list[int] = []
    with contextlib.closing(App(new_url(), concurrency=32, clock=clock)) as app:

        @app.handler
        def work(number: int) -> None:
            app.sleep("nap", 60)
            done.append(number)

        work.submit_all((str(number), number) for number in range(jobs))
        app.recover()
        clock.advance(60)
        yield Count("Round trips per job to resume after a sleep", len(_run_workers([app], done, jobs)) / jobs, 1.8)


def _trips_after_sleep(url: str, *, is_same_worker: bool) -> int:
    clock, marks = ManualClock(), list[int]()
    with _polls_held_still(), contextlib.closing(App(url, concurrency=1, clock=clock)) as app:
        price, charge = app.step(name="price")(lambda: 1), app.effect(name="charge")(lambda: None)
        ship = app.effect(name="ship")(lambda: marks.append(len(statements)))

        @app.handler
        def work(task: str) -> None:
            if task == "end the sleep":
                clock.advance(1)
                marks.append(len(statements))
                return
            price()
            charge()
            app.sleep("nap", 1)
            ship()

        work.submit("order", id="1")
        if not is_same_worker:
            app.recover()
        work.submit("end the sleep", id="2")
        with _distant_server() as statements:
            app.recover()
    return marks[1] - marks[0]


def after_sleep(new_url: NewUrl) -> Iterator[Count]:
    """Count from the end of a lone job's sleep until its next effect runs. Each `recover` is a new worker."""
    yield Count(
        "Round trips after a sleep, in the same worker", _trips_after_sleep(new_url(), is_same_worker=True), 6.5
    )
    yield Count("Round trips after a sleep, in another", _trips_after_sleep(new_url(), is_same_worker=False), 6.5)


def shared_limit(new_url: NewUrl, jobs: int = 512) -> Iterator[Count]:
    """Drain a backlog with four workers, whose effects share a limit that is never reached."""
    declare, _ = FEATURES["an effect with a concurrency limit"]
    commits = _drain_backlog(new_url(), declare, jobs, workers=4).count(handle.import_postgres("session").COMMIT)
    yield Count("Commits per limited effect, with 4 workers", commits / jobs, 2)


def _order_handler(app: App, clock: ManualClock, *, has_limit: bool = True) -> Any:
    """Declare the realistic job of the benchmarks: a step, and two effects with a sleep between them."""
    limit = app.limit("provider", concurrency=1_000)
    price = app.step(name="price")(lambda: clock.advance(1 / 32))  # In a backlog, this ends earlier sleeps.
    call = app.effect(name="call", limit=limit if has_limit else None)(lambda name: name)

    @app.handler
    def work(_: int) -> None:
        price()
        call("charge")
        app.sleep("nap", 1)
        call("ship")

    return work


def _run_lone_order(url: str, *, has_limit: bool) -> tuple[Counter[str], int]:
    clock = ManualClock()
    with _polls_held_still(), contextlib.closing(App(url, concurrency=1, clock=clock)) as app:
        job = _order_handler(app, clock, has_limit=has_limit).submit(0, id="1")
        counts = _statements(app.recover)
        clock.advance(1)
        counts += _statements(app.recover)
        job.result(0)
        return counts, app.journal.head()


def lone_order(new_url: NewUrl) -> Iterator[Count]:
    """Run one realistic job that has been submitted, with and without its limit."""
    counts, records = _run_lone_order(new_url(), has_limit=True)
    unlimited, _ = _run_lone_order(new_url(), has_limit=False)
    yield Count("Commits of a lone realistic job", counts["commits"], 10)
    yield Count("Records of a lone realistic job", records, 15)
    yield Count("Extra round trips for its limit, which has room", counts.total() - unlimited.total(), 3)


def order_backlog(new_url: NewUrl, jobs: int = 256) -> Iterator[Count]:
    """Drain a backlog of realistic jobs with 32 slots. Polls are left out."""
    clock = ManualClock()
    with _polls_held_still(), contextlib.closing(App(new_url(), concurrency=32, clock=clock)) as app:
        orders = _order_handler(app, clock).submit_all((str(number), number) for number in range(jobs))
        with _distant_server() as statements:
            app.recover()
            clock.advance(1)
            app.recover()
        orders[-1].result(0)
    yield Count("Round trips per realistic job in a backlog", len(statements) / jobs, 1.8)


def full_limit(new_url: NewUrl, jobs: int = 48) -> Iterator[Count]:
    """Drain a backlog of jobs with two effects, under a limit that is always full. A slow machine may take its time."""
    patience = mock.patch.multiple(short_waits, WAIT_SECONDS=60, STARVED_SECONDS=60)
    with patience, contextlib.closing(App(new_url(), concurrency=16)) as app:
        call = app.effect(name="call", limit=app.limit("provider", concurrency=4))(lambda _number: time.sleep(0.01))
        work: Any = app.handler(name="work")(lambda _: [call(1), call(2)])
        work.submit_all((str(number), number) for number in range(jobs))
        if (completed := app.recover().completed) != jobs:
            raise AssertionError(f"{completed} jobs have completed instead of {jobs}")
        yield Count("Records per job under a full limit", app.journal.head() / jobs, 10)


def payloads(new_url: NewUrl, jobs: int = 16, size: int = 1_000_000) -> Iterator[Count]:
    """Drain a backlog of large inputs with four workers, each on its own connections."""
    url = new_url()
    done: list[int] = []
    received: list[int] = []
    client = handle.import_postgres("client")
    execute = client.Client.execute

    def count(*arguments: Any) -> Any:
        reply = execute(*arguments)
        received.append(len(reply))
        return reply

    with contextlib.ExitStack() as stack:
        apps = [stack.enter_context(contextlib.closing(App(url))) for _ in range(4)]
        for app in apps:
            app.handler(name="work")(lambda text: done.append(len(text)))
        apps[0].journal.append_all("work", [(str(number), "x" * size) for number in range(jobs)])
        stack.enter_context(mock.patch.object(client.Client, "execute", count))
        for app in apps:
            stack.enter_context(app.worker())
        while len(done) < jobs:
            time.sleep(0.01)
    yield Count("Bytes that 4 workers receive, per byte of large payloads", sum(received) / sum(done), 3)


def status(new_url: NewUrl, jobs: int = 100) -> Iterator[Count]:
    """Read the status before and after an outage has parked jobs, each at a shared effect."""
    with contextlib.closing(App(new_url())) as app:

        @app.effect(once_per=lambda number: number, idempotent="forever", retry=Retry(attempts=1))
        def send(number: int) -> None:
            raise ConnectionError(number)

        work: Any = app.handler(name="work")(lambda number: send(number))  # noqa: PLW0108 - a Python function
        work.submit_all((str(number), number) for number in range(jobs))
        admin = Admin(app.journal)
        before = _statements(admin.status).total()
        app.recover()
        if (parked := admin.status().to_retry) != jobs:
            raise AssertionError(f"{parked} jobs are parked instead of {jobs}")
        yield Count(
            "Round trips of the status per failing job", (_statements(admin.status).total() - before) / jobs, 0.2
        )


def threads(new_url: NewUrl) -> Iterator[Count]:
    """Gather 1,000 async steps."""
    before = threading.active_count()
    with contextlib.closing(App(new_url())) as app:

        @app.step
        async def count_threads(_number: int) -> int:
            await asyncio.sleep(0.2)
            return threading.active_count()

        @app.handler
        async def work(count: int) -> int:
            return max(await asyncio.gather(*map(count_threads, range(count))))

        job = work.submit(1_000, id="1")
        app.recover()
        yield Count("Threads for 1,000 gathered async steps", job.result() - before + 1, 19)


def deletion(new_url: NewUrl, jobs: int = 400) -> Iterator[Count]:
    """Delete jobs that have slept and have an effect of their own, a shared one and a limit. Then forget them."""
    clock = ManualClock()
    app = App(new_url(), concurrency=1, clock=clock, retention=60, forget_after=120)
    with _polls_held_still(), contextlib.closing(app):
        charge = app.effect(name="charge", limit=app.limit("provider", rate=(jobs, 1)))(lambda number: number)
        mail = app.effect(name="mail", once_per=lambda number: number)(lambda number: number)

        @app.handler
        def work(number: int) -> None:
            charge(number)
            app.sleep("nap", 1)
            mail(number)

        work.submit_all((str(number), number) for number in range(jobs))
        app.recover()
        clock.advance(1)
        app.recover()
        total = 0
        for _ in range(2):
            clock.advance(60)
            total += _statements(app.recover).total()
        if left := app.journal.stats().operations:
            raise AssertionError(f"{left} jobs were not forgotten")
    yield Count("Round trips per job to delete and forget it", total / jobs, 0.5)


def idle_worker(new_url: NewUrl, seconds: float = 1.5) -> Iterator[Count]:
    """Watch a worker whose app has a limit and a schedule, but no job. A slow machine can only lower the rate."""
    client = handle.import_postgres("client").Client
    with contextlib.closing(App(new_url())) as app:
        app.effect(name="call", limit=app.limit("provider", concurrency=2))(lambda: None)
        app.schedule("0 0 29 2 *", name="leap")(lambda _tick: None)
        work: Any = app.handler(name="work")(lambda _: None)
        with app.worker():
            work.submit(0, id="first").result()  # The worker has then done what it does only at its start.
            started = time.monotonic()
            with mock.patch.object(client, "execute", autospec=True, side_effect=client.execute) as execute:
                time.sleep(seconds)
            rate = execute.call_count / (time.monotonic() - started)
    yield Count("Round trips per second of an idle worker", rate, 30)


def busy_workers(new_url: NewUrl) -> Iterator[Count]:
    """Look for work beside other workers, each of which holds a job and a slot of a limit."""
    url, passes = new_url(), {}
    running, finish = threading.Semaphore(0), threading.Event()

    def hold() -> None:
        running.release()
        finish.wait()

    def open_app() -> tuple[App, Any]:
        app = stack.enter_context(contextlib.closing(App(url, concurrency=1)))
        call = app.effect(name="call", limit=app.limit("provider", concurrency=100))(hold)
        return app, app.handler(name="work")(lambda _: call())

    with contextlib.ExitStack() as stack:
        observer, work = open_app()
        try:
            for count in range(1, 11):
                work.submit(count, id=str(count))
                stack.enter_context(open_app()[0].worker())
                if not running.acquire(timeout=60):
                    raise AssertionError("a worker did not start its job")
                if count in (2, 10):
                    observer.recover()
                    with _polls_held_still():
                        passes[count] = _statements(observer.recover).total()
        finally:
            finish.set()
    yield Count("Extra round trips of a pass beside 10 busy workers instead of 2", passes[10] - passes[2], 2)


def _calls_of_last_replay(url: str, children: int) -> int:
    profile, clock = cProfile.Profile(), ManualClock()
    with _polls_held_still(), contextlib.closing(App(url, concurrency=1, clock=clock)) as app:
        child: Any = app.handler(name="child")(lambda number: number)

        @app.handler
        def parent(count: int) -> None:
            jobs = child.submit_all((str(number), number) for number in range(count))
            app.wait_all("end", jobs)
            while jobs:
                jobs.remove(app.wait_any("next", jobs))
            app.sleep("later", 60)

        parent.submit(children, id="1")
        app.recover()
        clock.advance(60)
        profile.runcall(app.recover)
    return sum(entry.callcount for entry in profile.getstats() if not isinstance(entry.code, str))


def wait_any_loop(new_url: NewUrl) -> Iterator[Count]:
    """Replay a job that has taken each of its children with `wait_any`."""
    few, many = _calls_of_last_replay(new_url(), 12), _calls_of_last_replay(new_url(), 48)
    yield Count("Python calls to replay a wait_any loop, 48 children against 12", many / few, 5.5)


def collecting(new_url: NewUrl, children: int = 60) -> Iterator[Count]:
    """Collect the results of children with one slot, so that the parent is suspended whenever a child runs."""
    runs: Counter[str] = Counter()
    with contextlib.closing(App(new_url(), concurrency=1, clock=ManualClock())) as app:
        child: Any = app.handler(name="child")(lambda number: number)

        @app.handler
        async def parent(style: str) -> Any:
            runs[style] += 1
            jobs = await child.submit_all_async((f"{style}/{number}", number) for number in range(children))
            if style == "gather":
                return await asyncio.gather(*(job.result_async() for job in jobs))
            return [await job.result_async() for job in jobs]

        for style in ("gather", "a loop"):
            job = parent.submit(style, id=style)
            app.recover()
            job.result(0)
            yield Count(f"Runs of a parent that collects {children} results with {style}", runs[style], 5)


def unread_values(new_url: NewUrl, count: int = 20, size: int = 200_000) -> Iterator[Count]:
    """Wait for children without reading their results, and read one of many messages."""
    client, received = handle.import_postgres("client"), list[int]()
    execute = client.Client.execute

    def measure(self: Any, *arguments: Any, **options: Any) -> bytes:
        reply: bytes = execute(self, *arguments, **options)
        received.append(len(reply))
        return reply

    with contextlib.closing(App(new_url(), concurrency=1)) as app:
        child: Any = app.handler(name="child")(lambda _: "x" * size)

        @app.handler
        def parent(_: int) -> None:
            jobs = child.submit_all((str(number), number) for number in range(count))
            app.wait_for("start")
            app.wait_any("first", jobs)
            app.wait_all("all", jobs)
            app.wait_for("text")
            app.wait_for("end")

        job = parent.submit(0, id="1")
        app.recover()
        for number in range(count):
            job.deliver("text", "x" * size, id=str(number))
        job.deliver("start")
        with mock.patch.object(client.Client, "execute", measure):
            app.recover()
        if job.info().wait != "end":
            raise AssertionError("the parent has not passed its waits")
    yield Count(f"Values received to read one of {2 * count} messages and results", sum(received) / size, 4)


MEASURES = (
    per_job,
    resume,
    deletion,
    handlers,
    lost_claims,
    features,
    wake_up,
    after_sleep,
    shared_limit,
    lone_order,
    order_backlog,
    full_limit,
    idle_worker,
    busy_workers,
    payloads,
    status,
    threads,
    wait_any_loop,
    collecting,
    unread_values,
)
