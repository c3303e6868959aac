"""The default suite: effects, `recover` and appends on local files. It needs only the library's own dependencies.

It must take about three minutes on two slow cores. Its fixed times add up to 152 seconds: 50 for the failing tenants,
49 for the slow effects, 7 for the ordered backlog, 10 for the sustained loads, 32 for the instant workloads and 4 for
the mirror.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from benchmarks.latency import tail, tenants
from benchmarks.overview import instant, sustained
from benchmarks.overview.instant import EQUAL_PEER, JOURNAL, LOGGING, PEER, STRUCTLOG, Workload, in_store
from benchmarks.support import measure, workloads
from benchmarks.support.measure import CHECKOUT
from benchmarks.support.workloads import BATCH_EVENTS, THREADS, Round
from benchmarks.throughput import mirror

SHORT_SECONDS = 1
"""For the workloads whose rounds are short."""
MIRROR_ROUND_SECONDS = 0.2


def run(options: measure.Options) -> None:
    """Measure the cases that match `--only`, and print the tables."""
    peer_version = measure.installed_version(PEER)
    has_peer = peer_version is not None
    if options.selects("tenants"):
        tenants.print_tables(options, has_peer=has_peer)
    tail.print_first_round(options, has_peer=has_peer)
    if options.selects("ordered"):
        measure.progress("An ordered backlog")
        sustained.print_ordered(options, has_peer=has_peer)
    if options.selects("sustained"):
        measure.progress("Sustained loads")
        sustained.print_sustained(options)
    instant.print_tables(options, _workloads, peer_version)
    if options.selects("mirror"):
        measure.progress("Appends with a mirror")
        mirror.print_appends(options, MIRROR_ROUND_SECONDS)


def _workloads(backlog: int) -> list[Workload]:
    append = partial(in_store, workloads.append)
    batch = partial(append, batch=BATCH_EVENTS)
    consume = partial(in_store, workloads.catch_up, effects=True, count=backlog)
    streams = partial(in_store, workloads.catch_up_streams, streams=backlog)
    live = partial(in_store, workloads.live)
    recover = partial(in_store, workloads.recover, count=backlog)
    short = partial(Workload, seconds=SHORT_SECONDS)
    long = partial(Workload, seconds=instant.BACKLOG_ROW_SECONDS)
    in_streams = f"Effects in {backlog} streams"
    appenders = (JOURNAL, LOGGING, PEER)
    equal_work = (JOURNAL, LOGGING, EQUAL_PEER)
    live_systems = (JOURNAL, LOGGING, PEER, EQUAL_PEER)  # A lone event has no commit to share.
    return [
        short("append", "Append", append, appenders),
        short("threads", f"Append from {THREADS} threads", partial(append, threads=THREADS), appenders),
        Workload("batch", f"Append {BATCH_EVENTS} at once", batch, (*appenders, STRUCTLOG)),
        long("consume", "Effects in `consumer`", consume),
        long("streams", f"{in_streams}, `recover`", partial(streams, api="recover")),
        Workload("streams", f"{in_streams}, `keep_going`", partial(streams, api="keep_going"), equal_work),
        Workload("streams", f"{in_streams}, `consumer`", partial(streams, api="consumer"), equal_work),
        Workload("streams", f"{in_streams}, asyncio", partial(streams, api="asyncio"), equal_work),
        Workload("live", "One live event, in a consumer", partial(live, in_background=True), live_systems),
        Workload("live", "One live event, in the caller", partial(live, in_background=False), live_systems),
        short("recover", "`recover`, new events", partial(recover, settled=False), (JOURNAL, LOGGING)),
        short("recover", "`recover`, settled events", partial(recover, settled=True), (JOURNAL,)),
        Workload("start", "Process start to first `recover`", _in_new_process, equal_work),
    ]


@contextmanager
def _in_new_process(system: str, directory: Path) -> Iterator[Round]:
    """Prepare rounds that each time a program in `startup/` until it prints its result."""
    program = "with_eventsourcing" if system == EQUAL_PEER else "with_journal"
    command = [sys.executable, "-m", f"benchmarks.overview.startup.{program}", str(directory.resolve())]
    if system == LOGGING:
        command.append(str(directory.resolve().with_suffix(".log")))
    # pip compiles an installed package, but not a checkout. With this cache, the warm-up compiles both.
    environment = os.environ | {"PYTHONPYCACHEPREFIX": str(directory.resolve().with_name("bytecode"))}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)

    def run_round() -> float:
        started = time.perf_counter()
        with subprocess.Popen(command, cwd=CHECKOUT, env=environment, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            sent = process.stdout.readline()
            seconds = time.perf_counter() - started
        if process.returncode or sent != "started\n":
            raise RuntimeError(f"{program} printed {sent!r} and exited with status {process.returncode}")
        return 1 / seconds

    yield run_round
