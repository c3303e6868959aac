"""Workers with many suspended jobs, and the operator's pages with many finished jobs.

Most jobs are written in bulk as copies of a real one. A copy has the job's state and timer, but no effects.
"""

import json
import multiprocessing
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any
from unittest import mock

import psutil
from msgspec.structs import replace

from benchmarks import measure, servers
from benchmarks.app.jobs.fleet import server_cpu_seconds
from benchmarks.app.jobs.suite import SLEEP_SECONDS, THREADS, Service
from journal._core.stored_jobs.reading import JobName, find_job, handler_cursor_key, read_calls
from journal._format.job_index import key_of
from journal._format.records import CursorRow, JobRecord, LabelRecord
from journal._format.tables import index_keys
from journal._runtime.handle import import_postgres
from journal._store import Store, Write, encode
from journal.admin import Admin
from tests.support import postgres

BATCH = 5_000
REAL_JOBS = 10
JOBS_PER_CUSTOMER = 10
PARKED_JOBS = 60
"""More than one page. They precede the finished jobs, so that a list has to skip those."""
PAGES = (
    "/",
    "/jobs",
    "/jobs?status=parked",
    "/jobs?label=customer=cus-70",
    "/jobs?label=shop=main",
    "/jobs?prefix=ship-000070",
    "/jobs?prefix=ship-",
    "/jobs?error=uncertain",
    "/job?handler=fulfil&id=real-fail-0",
    "/bulk?action=cancel&status=parked",
    "/bulk?action=cancel&label=customer=cus-70",
    "/effects",
    "/effect?key={key}",
    "/handlers",
    "/pause?kind=effect&name=charge",
    "/limits",
    "/schedules",
    "/schedule?name=nightly",
    "/workers",
    "/restore",
    "/search?q=real-fail-0",
    "/search?q=cus-70",
)


def build(path: Path | str, *, has_labels: bool = False, **counts: int) -> None:
    """Create a journal with a number of jobs for each order of `Service`. `has_labels` also adds a schedule."""
    service = Service(path)
    if has_labels:
        service.app.schedule("0 2 1 1 *", name="nightly")(lambda _at: None)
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
                records: list[Any] = []
                sleepers = []
                for op in j.append_all("fulfil", [(f"{order}-{n:07}", order) for n in range(start, count)[:BATCH]]):
                    at = time.time_ns()
                    own = {"op_id": op.op_id, "event_position": op.position, "submitted_at": at, "at": at}
                    job = replace(model, **own, previous=0)
                    if has_labels:
                        labels = (("customer", f"cus-{op.sequence // JOBS_PER_CUSTOMER}"), ("shop", "main"))
                        records.append(LabelRecord("fulfil", "fulfil", 1, op.op_id, at, 0, labels))
                        job = replace(job, labels=labels)
                    if timers:  # A job without an earlier record would not look for its timer.
                        records += [replace(timers[0], job=key_of(job)), replace(claim, **own)]
                        sleepers.append(job)
                    else:
                        records.append(job)
                cursor = encode(CursorRow(records[-1].event_position, "fulfil", time.time_ns()))
                run_steps(write for write in [Write({}, records, [(handler_cursor_key("fulfil"), cursor)])])
                if sleepers:
                    run_steps(write for write in [_suspension(store, sleepers)])


def _suspension(store: Store, sleepers: list[JobRecord]) -> Write:
    """Return a write that supersedes stored claims. A sleeping job is indexed by the position of its claim."""
    records = []
    deleted = []
    for job in sleepers:
        claim = find_job(store, JobName("fulfil", job.op_id))
        records.append(replace(job, previous=claim.position))
        deleted += [(key, None) for key in index_keys(claim.record)]
    return Write({}, records, deleted)


def _check_copies(path: Path) -> None:
    """Raise `AssertionError` unless copied jobs pass `verify` and resume when their timers expire."""
    build(path, has_labels=True, sleep=20, fail=20, ship=20)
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


def _row(name: str, small: list[float], large: list[float]) -> list[str]:
    ratio = measure.ratios(large, small)
    return [
        name,
        f"{median(small):,.1f}",
        f"{median(large):,.1f}",
        measure.spread(ratio, ".2f"),
    ]


def _worker_rows(processes: ProcessPoolExecutor, options: measure.Options) -> list[list[str]]:
    empty, full = [], []
    for number in range(1 if options.quick else 5):
        build(path := options.disk / f"empty-{number}")
        seconds = 0 if options.quick else 0.3
        empty.append(processes.submit(_measure_worker, path, seconds).result())
        full.append(processes.submit(_measure_worker, options.disk / "suspended", seconds).result())
    measures = [
        "ms to open the journal and complete a job",
        "Resident memory, MB",
        "The same without mapped files",
        "Jobs per second, one at a time",
        f"Jobs per second, {THREADS} in flight",
    ]
    return [
        _row(name, [sample[index] for sample in empty], [sample[index] for sample in full])
        for index, name in enumerate(measures)
    ]


def _queries(stack: ExitStack, places: list[Any]) -> dict[str, list[Callable[[], object]]]:
    """Return a function for `status` and for each page, on each of the journals."""
    journals = [stack.enter_context(Service(place).app.journal) for place in places]
    queries: dict[str, list[Callable[[], object]]] = {"status": [Admin(j).status for j in journals]}
    if measure.installed_version("starlette"):
        from starlette.testclient import TestClient

        from journal.ui import create_app

        sites = [create_app(j, authorize=lambda _request: "benchmark", allow_writes=True) for j in journals]
        clients = [stack.enter_context(TestClient(site, "http://localhost")) for site in sites]
        (charge,) = journals[0].effects(prefix=("fulfil", 1, "real-fail-0", "charge"))
        for page in PAGES:
            url = page.format(key=json.dumps(charge.key))
            for client in clients:
                client.get(url).raise_for_status()
            queries[page] = [partial(client.get, url) for client in clients]
    return queries


def _cpu_ms(query: Callable[[], object], cluster: postgres.Cluster | None, calls: int) -> float:
    """Return the CPU time of one call, in this process and in the server, whose clock ticks only every 10 ms."""

    def now() -> float:
        return time.process_time() + (server_cpu_seconds(cluster) if cluster else 0)

    overhead = -now() + now()
    started = now()
    for _ in range(calls):
        query()
    return 1000 * (now() - started - overhead) / calls


def _round_trips(query: Callable[[], object]) -> int:
    client = import_postgres("client").Client
    with mock.patch.object(client, "execute", autospec=True, side_effect=client.execute) as execute:
        query()
    return int(execute.call_count)


def _print_pages(options: measure.Options, count: int, cluster: postgres.Cluster | None = None) -> None:
    places: list[Any] = [options.disk / "few", options.disk / "many"]
    if cluster:
        places = [postgres.with_schema(cluster.url, name) for name in ("few", "many")]
    for place, finished in zip(places, (1_000, count), strict=True):
        build(place, has_labels=True, fail=PARKED_JOBS, ship=finished)
    for statement in ("VACUUM ANALYZE", "CHECKPOINT") if cluster else ():  # Do not measure the background work.
        postgres.sql(places[0], statement)
    rows = []
    with ExitStack() as stack:
        for name, pair in _queries(stack, places).items():
            cases = {query: partial(_cpu_ms, query, cluster, 1 if options.quick else 100) for query in pair}
            few, many = measure.in_rounds(cases, options.rounds).values()
            rows.append(_row(f"`{name}`", few, many))
            if cluster:
                rows[-1].append(" and ".join(str(_round_trips(query)) for query in pair))
    where = "On PostgreSQL, including the server's CPU time." if cluster else "On LMDB."
    measure.print_table(
        "CPU time in ms of `Admin.status` and of each page of the web interface, "
        f"by the number of finished jobs. {where}",
        ["Query", "1,000", f"{count:,}", measure.RATIO_COLUMN, *(["Round trips"] if cluster else [])],
        rows,
    )


def _print_worker(options: measure.Options, count: int) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as processes:
        processes.submit(build, options.disk / "suspended", sleep=count, fail=count // 100).result()
        measure.print_table(
            f"A worker in a new process, on LMDB with a warm page cache. {measure.flush_time(options.disk)}",
            [
                "Measure",
                "Empty journal",
                f"{count:,} sleeping and {count // 100:,} parked jobs",
                measure.RATIO_COLUMN,
            ],
            _worker_rows(processes, options),
        )


def run(options: measure.Options) -> None:
    """Compare large journals with small ones. The parts are `worker`, `pages-lmdb` and `pages-postgres`."""
    count = 2_000 if options.quick else 1_000_000
    _check_copies(options.disk / "check")
    if options.selects("worker"):
        _print_worker(options, count)
    if options.selects("pages-lmdb"):
        _print_pages(options, count)
    if options.selects("pages-postgres") and servers.has_postgres():
        with servers.primary(options.disk) as cluster:
            _print_pages(options, count, cluster)
