"""Rate limits under load, parents of many children, and the cost of idle schedules and limits."""

import contextlib
import multiprocessing
import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from functools import partial
from multiprocessing.synchronize import Event
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import measure
from benchmarks.app.jobs.fleet import Places, new_location, run_on_both_stores
from journal import App
from journal._format.job_index import LIMITS, SATURATED, TIMERS, WAITERS
from journal._format.tables import SLOTS
from journal.admin import Admin
from tests.support.postgres import Cluster

RATE = 50
SECOND = 10**9


def _limited_app(location: str) -> tuple[App, Any, Any]:
    app = App(location)
    send = app.effect(name="send", limit=app.limit("provider", rate=(RATE, 1)))(lambda: None)
    limited: Any = app.handler(name="limited")(lambda _: send())
    free: Any = app.handler(name="free")(lambda submitted: time.time() - submitted)
    return app, limited, free


def _work(location: str, stop: Event) -> None:
    app, _, _ = _limited_app(location)
    with contextlib.closing(app), app.worker():
        stop.wait()


@contextlib.contextmanager
def _workers(location: str, app: App, count: int) -> Iterator[None]:
    context = multiprocessing.get_context("spawn")
    stop = context.Event()
    processes = [context.Process(target=_work, args=(location, stop)) for _ in range(count)]
    for process in processes:
        process.start()
    try:
        while len(Admin(app.journal).status().workers) < count:
            time.sleep(0.1)
        yield
    finally:
        stop.set()
        for process in processes:
            process.join()


def _has_unfinished_jobs(app: App) -> bool:
    status = Admin(app.journal).status()
    return bool(status.pending or status.running or status.waiting)


def _rate_limit_rows(store: str, location: str, count: int, workers: int) -> Iterator[list[str]]:
    app, limited, free = _limited_app(location)
    with contextlib.closing(app):
        delays: list[float] = []
        with _workers(location, app, workers):
            limited.submit_all((str(number), number) for number in range(count))
            while _has_unfinished_jobs(app):
                delays.append(free.submit(time.time(), id=str(len(delays))).result())
                time.sleep(1)
        entries = list(app.journal.log())
    starts = sorted(entry.at for entry in entries if entry.fields.get("phase") == "intent")
    claims = [entry.fields for entry in entries if entry.fields.get("status") == "running"]
    most = max(bisect_left(starts, start + SECOND) - index for index, start in enumerate(starts))
    used = 100 * (count - RATE) / RATE / ((starts[-1] - starts[0]) / SECOND)
    executions = max(Counter(claim["op_id"] for claim in claims if claim["handler"] == "limited").values())
    yield [store, "Most starts in any second", str(most)]
    yield [store, "% of the rate used", f"{used:.1f}"]
    yield [store, "Most executions of one job", str(executions)]
    yield [store, "Longest wait of a job without the limit, s", f"{max(delays):.2f}"]


def _rate_limit(options: measure.Options, places: Places) -> None:
    count, workers = (RATE + 10, 1) if options.quick else (750, 4)
    rows: list[list[str]] = []
    for store, place in places.items():
        with new_location(place) as location:
            rows += _rate_limit_rows(store, location, count, workers)
    caption = f"{count:,} jobs under `rate=({RATE}, 1)`, with {workers} worker processes."
    measure.print_table(caption, ["Store", "Measure", "Result"], rows)


def _cpu_per_child(place: Cluster | Path, count: int) -> float:
    executions = []
    with new_location(place) as location, contextlib.closing(App(location)) as app:
        child: Any = app.handler(name="child")(lambda number: number)

        @app.handler
        def parent(_: int) -> int:
            executions.append(1)
            return len(app.wait_all("children", child.submit_all((str(number), number) for number in range(count))))

        job, started = parent.submit(1, id="1"), time.process_time()
        with app.worker():
            if job.result() != count or len(executions) > 2:
                raise AssertionError(f"the parent ran {len(executions)} times, and returned {job.result()}")
        return (time.process_time() - started) / count


def _children(options: measure.Options, places: Places) -> None:
    few, many = (5, 50) if options.quick else (300, 3_000)
    rows = []
    for store, place in places.items():
        cases = {count: partial(_cpu_per_child, place, count) for count in (few, many)}
        costs = measure.in_rounds(cases, options.rounds)
        ratio = measure.ratios(costs[many], costs[few])
        times = [f"{median(costs[count]) * 1e6:,.0f}" for count in (few, many)]
        rows.append([store, *times, measure.spread(ratio, ".2f")])
    measure.print_table(
        "A worker's CPU time in µs per child of one parent, which is woken at most once.",
        ["Store", f"{few:,} children", f"{many:,} children", measure.RATIO_COLUMN],
        rows,
    )


def _idle(options: measure.Options, _: Places) -> None:
    schedules, values = (10, 20) if options.quick else (1_000, 3_000)
    with contextlib.closing(App(options.memory / "idle", concurrency=64)) as app:
        for number in range(schedules):
            app.schedule(f"{number % 60} 3 29 2 *", name=f"report-{number}")(lambda _: None)
        limit = app.limit("customers", concurrency=1, rate=(5, 0.5)).by(lambda customer: customer)
        work: Any = app.handler(name="work", limit=limit)(lambda _: None)
        work.submit_all((str(number), number) for number in range(values))
        app.recover()
        with app.worker():
            time.sleep(1)
            cpu, started = time.process_time(), time.perf_counter()
            time.sleep(0.1 if options.quick else 4)
            percent = 100 * (time.process_time() - cpu) / (time.perf_counter() - started)
        store: Any = app.journal._store  # noqa: SLF001 - index rows are not visible in the API
        left = sum(map(store.count, (LIMITS, SLOTS, SATURATED, TIMERS, WAITERS)))
    measure.print_table(
        f"An idle worker on LMDB with {schedules:,} schedules, after jobs with {values:,} `by` values.",
        ["Measure", "Result"],
        [
            ["CPU, % of a core", f"{percent:.2f}"],
            ["Index rows of limits that remain", str(left)],
        ],
    )


def run(options: measure.Options) -> None:
    """Print all tables whose names match `--only`."""
    run_on_both_stores(options, {"rate": _rate_limit, "children": _children, "idle": _idle})
