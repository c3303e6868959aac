"""The PostgreSQL store, compared with bare psycopg and with DBOS on the same private server.

Bare psycopg runs two autocommit statements per effect, on one connection per caller.
"""

import multiprocessing
import os
import secrets
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from multiprocessing.pool import Pool
from typing import Any
from unittest import mock

import journal
from benchmarks import measure, servers
from benchmarks.peers import Effect, dbos_workflow
from benchmarks.workloads import THREADS, send
from journal._store import PAGE_RECORDS
from recovery import Intent
from tests.support.postgres import connect, programs, sql

NETWORKS = ("loopback", "+2 ms")
Case = Callable[[], float]
Row = list[str]


class Bare:
    """The baseline."""

    def __init__(self, url: str, callers: int = 1) -> None:
        self.connections = [connect(url, autocommit=True) for _ in range(callers)]

    def effect(self, key: str) -> None:
        """Record an intent and an outcome."""
        connection = self.connections.pop()
        connection.execute("INSERT INTO public.bare (key) VALUES (%s)", (key,))
        connection.execute("UPDATE public.bare SET proof = %s WHERE key = %s", (send(), key))
        self.connections.append(connection)

    def select(self, _key: str) -> None:
        """Look up a settled effect."""
        self.connections[0].execute("SELECT proof FROM public.bare WHERE key = %s", ("settled",)).fetchone()


def _new_stream(j: journal.Journal, count: int) -> str:
    j.append_all(stream := secrets.token_hex(4), [(str(number), number) for number in range(count)])
    return stream


def _recover(j: journal.Journal, stream: str, count: int, concurrency: int = 1) -> float:
    started = time.perf_counter()
    if j.recover(
        stream=stream, intents=lambda c: [Intent(c.effect_key("send"), send)], concurrency=concurrency
    ).stopped:
        raise AssertionError("the recovery stopped early")
    return count / (time.perf_counter() - started)


_barrier: list[Any] = []


def _keep_barrier(barrier: object) -> None:
    _barrier.append(barrier)


@contextmanager
def _processes(count: int) -> Iterator[Pool]:
    context = multiprocessing.get_context("forkserver")
    with context.Pool(count, _keep_barrier, (context.Barrier(count),)) as pool:
        yield pool


@cache
def _workload(name: str, url: str) -> Effect:
    if name == "bare":
        return Bare(url).effect
    if name == "effect":
        return partial(journal.open(url).effect, run=send)
    j = journal.open(url, state=journal.Reducer(type=int, initial=int, apply=lambda count, _: count + 1))
    return lambda key: j.append("shared", 1, op_id=key)


def _rate_in_process(name: str, seconds: float, url: str) -> float:
    (call := _workload(name, url))(secrets.token_hex(20))
    _barrier[0].wait(60)
    with ThreadPoolExecutor(1) as threads:
        return measure.throughput(threads, call, 1, seconds)


class Suite:
    """The measurements on one server. `urls` has its address on each of `NETWORKS`."""

    def __init__(self, options: measure.Options, urls: list[str], stack: ExitStack) -> None:
        self.options, self.urls = options, urls
        self.seconds = 0 if options.quick else 0.25
        self.callers = 2 if options.quick else THREADS
        self.threads = stack.enter_context(ThreadPoolExecutor(THREADS))
        self.journals = [stack.enter_context(journal.open(url)) for url in urls]
        sql(urls[0], "CREATE TABLE public.bare (key text PRIMARY KEY, proof text)")
        sql(urls[0], "INSERT INTO public.bare VALUES ('settled', 'proof')")

    def _rate(self, call: Effect, callers: int = 1, scale: int = 1) -> Case:
        measure.throughput(self.threads, call, callers, self.seconds / 2)  # warm-up
        return partial(measure.throughput, self.threads, call, callers, self.seconds * scale)

    def _compare(self, own: Case, baseline: Case, target: float | None = None, scale: int = 1) -> Row:
        rates = measure.in_rounds({"own": own, "baseline": baseline}, self.options.duration(35) / 14 * scale)
        return measure.compare(rates["own"], rates["baseline"], target)

    def in_one_process(self, network: int) -> Iterator[Row]:
        """Compare `effect` and `recover` with bare psycopg."""
        j, bare = self.journals[network], Bare(self.urls[network], self.callers)
        effect, (new, settled) = partial(j.effect, run=send), (2, 2) if self.options.quick else (100, 2_000)
        _recover(j, stream := _new_stream(j, settled), settled, THREADS)
        for name, own, baseline in (
            ("`effect`, 1 caller", self._rate(effect), self._rate(bare.effect)),
            (
                f"`effect`, {self.callers} threads",
                self._rate(effect, self.callers),
                self._rate(bare.effect, self.callers),
            ),
            (
                f"`recover`, {new} new effects",
                lambda: _recover(j, _new_stream(j, new), new),
                self._rate(bare.effect),
            ),
            (
                f"`recover`, {settled:,} settled effects, against a `SELECT` each",
                partial(_recover, j, stream, settled),
                self._rate(bare.select),
            ),
        ):
            yield [name, NETWORKS[network], *self._compare(own, baseline)]
        for connection in bare.connections:
            connection.close()

    def in_processes(self, count: int, note: str = "") -> Iterator[Row]:
        """Compare `effect` with bare psycopg, with one caller in each process."""
        count = min(count, self.callers)

        def total(name: str, url: str) -> float:
            return sum(pool.map(partial(_rate_in_process, name, self.seconds), [url] * count))

        with _processes(count) as pool:
            for network, url in zip(NETWORKS, self.urls, strict=True):
                own, baseline = partial(total, "effect", url), partial(total, "bare", url)
                measure.in_rounds({0: own, 1: baseline}, 0)  # warm-up
                yield [f"`effect`, {count} processes{note}", network, *self._compare(own, baseline)]

    def against_dbos(self) -> Iterator[Row]:
        """Compare `effect` with a workflow of one step."""
        effect = partial(self.journals[0].effect, run=send)
        with dbos_workflow(self.urls[0]) as workflow:
            for callers, scale in ((1, 1), (THREADS, 3)):
                own, baseline = self._rate(effect, callers, scale), self._rate(workflow, callers, scale)
                yield [str(callers), *self._compare(own, baseline, scale=scale)]

    def disturbed(self) -> Iterator[Row]:
        """Compare one caller's rate with and without a stalled client."""
        j, url = self.journals[0], self.urls[0]
        rate = self._rate(partial(j.effect, run=send))

        def beside_frozen_client() -> float:
            work = pool.apply_async(_rate_in_process, ("effect", 0.05, url))
            time.sleep(0.025)
            os.kill(pid, signal.SIGSTOP)
            try:
                return rate()
            finally:
                os.kill(pid, signal.SIGCONT)
                work.get()

        def beside_open_transaction() -> float:
            with connect(url) as connection, connection.transaction(force_rollback=True):
                j.enqueue(connection, "orders", 1, op_id="1")
                return rate()

        with _processes(1) as pool:
            pid = pool.apply(os.getpid)
            pool.apply(_rate_in_process, ("effect", 0, url))
            yield ["Frozen while it runs effects", *self._compare(beside_frozen_client, rate, 0.9)]
        yield ["In an open transaction after `enqueue`", *self._compare(beside_open_transaction, rate, 0.9)]

    def counts(self) -> Iterator[Row]:
        """Measure space, round trips and fairness. The journal must be empty."""
        j, count = self.journals[0], 20 if self.options.quick else 5_000
        before = j.stats().file_bytes
        list(self.threads.map(partial(j.effect, run=send), [secrets.token_hex(20) for _ in range(count)]))
        size = (j.stats().file_bytes - before) / count
        yield ["Bytes per effect with a 40-byte key, before any `VACUUM`", f"{size:.0f}", measure.at_most(size, 900)]

        count = min(count, 2 * PAGE_RECORDS - 1)
        stream, pages = _new_stream(j, count), count // PAGE_RECORDS + 1
        store: Any = j._store  # noqa: SLF001 - round trips are not visible in the API
        calls: list[tuple[str, Callable[[], object], int]] = [
            ("a new effect", lambda: j.effect("key", run=send), 2),
            ("a settled effect", lambda: j.effect("key", run=send), 1),
            ("an append", lambda: j.append("plain", 1, op_id="1"), 1),
            (f"`recover` with {count} new effects", lambda: _recover(j, stream, count), count + 1 + 2 * pages),
        ]
        for name, call, target in calls:
            with mock.patch.object(store.session, "send", wraps=store.session.send) as sent:
                call()
            yield [f"Round trips for {name}", str(sent.call_count), measure.at_most(sent.call_count, target)]

        with _processes(4) as pool:
            rates = pool.map(partial(_rate_in_process, "append", 8 * self.seconds), [self.urls[0]] * 3 + self.urls[1:])
        share = 100 * rates[-1] / sum(rates)
        yield [
            "% of the appends to a stream with a reducer by the distant one of 4 processes",
            f"{share:.0f}",
            measure.at_least(share, 10),
        ]


def run(options: measure.Options) -> None:
    """Start a server and print all tables."""
    if not (measure.installed_version("psycopg") and programs()):
        print("\nSkipped the postgres suite, which needs psycopg and a PostgreSQL installation.")
        return
    multiprocessing.set_forkserver_preload([__name__, "journal._storage.postgres.store"])
    with servers.primary(options.disk) as cluster, servers.distant(cluster) as distant, ExitStack() as stack:
        suite = Suite(options, [cluster.url, distant], stack)
        measure.print_table(
            f"PostgreSQL {sql(cluster.url, 'SHOW server_version')[0][0].split()[0]} with default durability. The server, "
            f"its clients and the relay that adds 2 ms share one machine. {measure.flush_time(options.disk)}",
            ["Measure", "Result", "Target"],
            suite.counts(),
        )
        rows = [*suite.in_one_process(0), *suite.in_one_process(1), *suite.in_processes(4)]
        measure.print_table(
            "Effects per second of one caller, with and without another client that has stalled.",
            ["Other client", "With", "Without", *measure.RATIO_COLUMNS],
            suite.disturbed(),
        )
        if not options.quick and (version := measure.installed_version("dbos")):
            measure.print_table(
                f"Effects per second on loopback, against workflows of one step in DBOS {version}.",
                ["Callers", "Journal", "DBOS", *measure.RATIO_COLUMNS],
                suite.against_dbos(),
            )
        stack.close()
        with servers.synchronous_standby(cluster, distant):
            rows += suite.in_processes(16, ", synchronous standby 2 ms away")
    measure.print_table(
        "Effects per second, against bare psycopg with two autocommit statements per effect and a connection per caller.",
        ["Workload", "Network", "Journal", "psycopg", *measure.RATIO_COLUMNS],
        rows,
    )
