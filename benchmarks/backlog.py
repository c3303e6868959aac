"""Workers with many suspended jobs, and the operator's pages with many finished jobs.

Most jobs are written in bulk as copies of a real one. A copy has the job's state and timer, but no effects.
"""

import multiprocessing
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median

import psutil
from msgspec.structs import replace

from benchmarks import measure
from benchmarks.jobs import SLEEP_SECONDS, Service
from benchmarks.workloads import THREADS
from journal._core.jobs.reading import JobName, find_job, handler_cursor_key, read_calls
from journal._job_keys import key_of
from journal._records import PRECEDING, CursorRow
from journal._store import Write, encode
from journal.admin import Admin

BATCH = 5_000
REAL_JOBS = 10
PAGES = (
    "/",
    "/jobs",
    "/jobs?status=parked",
    "/job?handler=fulfil&id=real-fail-0",
    "/effects",
    '/effect?key=["fulfil",1,"real-fail-0","charge"]',
    "/search?q=real-fail-0",
)


def build(path: Path, **counts: int) -> None:
    """Create a journal with a number of jobs for each order of `Service`."""
    service = Service(path)
    with service.app.journal as j:
        store, run_steps = j._store, j._run  # noqa: SLF001 - running a million jobs would take too long
        for order, count in counts.items():
            for number in range(REAL_JOBS):
                service.fulfil.submit(order, id=f"real-{order}-{number}")
            service.app.recover()
            model = find_job(store, JobName("fulfil", f"real-{order}-0")).record
            claim = store.read_log(model.previous - 1, 1)[0].record
            timers = [row.record for row in read_calls(store, model) if row.record.kind == "wait"]
            for start in range(REAL_JOBS, count, BATCH):
                records = []
                for op in j.append_all("orders", [(f"{order}-{n:07}", order) for n in range(start, count)[:BATCH]]):
                    at = time.time_ns()
                    own = {"op_id": op.op_id, "operation": op.position, "submitted_at": at, "at": at}
                    job = replace(model, **own, previous=PRECEDING if timers else 0)
                    if timers:  # A job without an earlier record would not look for its timer.
                        records += [replace(timers[0], job=key_of(job)), replace(claim, **own)]
                    records.append(job)
                cursor = encode(CursorRow(records[-1].operation, "orders", time.time_ns()))
                run_steps(write for write in [Write({}, records, [(handler_cursor_key("fulfil"), cursor)])])


def _check_copies(path: Path) -> None:
    """Raise `AssertionError` unless copied jobs pass `verify` and resume when their timers expire."""
    build(path, sleep=20, fail=20, ship=20)
    with closing(Service(path, clock=lambda: time.time_ns() + SLEEP_SECONDS * 10**9).app) as app:
        found = list(app.journal.verify()), app.recover().completed, Admin(app.journal).status().parked
    if found != ([], 20, 20):
        raise AssertionError(f"unexpected findings, resumed jobs or parked jobs: {found}")


def _measure_worker(path: Path, seconds: float) -> tuple[float, ...]:
    started, service = time.perf_counter(), Service(path)
    with closing(service.app), service.app.worker(), ThreadPoolExecutor(THREADS) as pool:
        service.complete(str(started))
        startup = time.perf_counter() - started
        rates = [measure.throughput(pool, service.complete, callers, seconds) for callers in (1, THREADS)]
        memory = psutil.Process().memory_info()
    return startup * 1000, memory.rss / 1e6, (memory.rss - getattr(memory, "shared", 0)) / 1e6, *rates


def _row(name: str, small: list[float], large: list[float], verdict: Callable[[float], str]) -> list[str]:
    ratio = measure.ratios(large, small)
    return [
        name,
        f"{median(small):,.1f}",
        f"{median(large):,.1f}",
        measure.spread(ratio, ".2f"),
        verdict(median(ratio)),
    ]


def _worker_rows(processes: ProcessPoolExecutor, options: measure.Options) -> list[list[str]]:
    empty, full = [], []
    for number in range(1 if options.quick else 5):
        build(path := options.disk / f"empty-{number}")
        seconds = 0 if options.quick else 0.3
        empty.append(processes.submit(_measure_worker, path, seconds).result())
        full.append(processes.submit(_measure_worker, options.disk / "suspended", seconds).result())
    cost, rate = partial(measure.at_most, target=1.5), partial(measure.at_least, target=0.7)
    measures = {
        "ms to open the journal and complete a job": cost,
        "Resident memory, MB": cost,
        "The same without mapped files": cost,
        "Jobs per second, one at a time": rate,
        f"Jobs per second, {THREADS} in flight": rate,
    }
    return [
        _row(name, [sample[index] for sample in empty], [sample[index] for sample in full], verdict)
        for index, (name, verdict) in enumerate(measures.items())
    ]


def _page_rows(options: measure.Options) -> list[list[str]]:
    def cpu_ms(query: Callable[[], object]) -> float:
        return 1000 * measure.cpu_seconds(lambda: (1, query))

    with ExitStack() as stack:
        journals = [stack.enter_context(Service(options.disk / name).app.journal) for name in ("few", "many")]
        queries: dict[str, list[Callable[[], object]]] = {"status": [Admin(j).status for j in journals]}
        if measure.installed_version("starlette"):
            from starlette.testclient import TestClient

            from journal.ui import create_app

            sites = [create_app(j, authorize=lambda _request: "benchmark") for j in journals]
            clients = [stack.enter_context(TestClient(site, "http://localhost")) for site in sites]
            for page in PAGES:
                for client in clients:
                    client.get(page).raise_for_status()
                queries[page] = [partial(client.get, page) for client in clients]
        rows = []
        for name, pair in queries.items():
            few, many = measure.in_rounds(
                {query: partial(cpu_ms, query) for query in pair}, options.duration(3) / len(queries)
            ).values()
            rows.append(_row(f"`{name}`", few, many, partial(measure.at_most, target=2)))
        return rows


def run(options: measure.Options) -> None:
    """Build the large journals in parallel, and compare each with a small one."""
    count = 2_000 if options.quick else 1_000_000
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as processes:
        suspended = processes.submit(build, options.disk / "suspended", sleep=count, fail=count // 100)
        _check_copies(options.disk / "check")
        build(options.disk / "few", ship=1_000, fail=REAL_JOBS)
        build(options.disk / "many", ship=count, fail=REAL_JOBS)
        suspended.result()
        measure.print_table(
            f"A worker in a new process, on LMDB with a warm page cache. {measure.flush_time(options.disk)}",
            [
                "Measure",
                "Empty journal",
                f"{count:,} sleeping and {count // 100:,} parked jobs",
                *measure.RATIO_COLUMNS,
            ],
            _worker_rows(processes, options),
        )
    measure.print_table(
        "CPU time in ms of `Admin.status` and of each page of the web interface, by the number of finished jobs.",
        ["Query", "1,000", f"{count:,}", *measure.RATIO_COLUMNS],
        _page_rows(options),
    )
