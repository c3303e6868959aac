"""Four worker processes on one PostgreSQL journal, against the same workers on a journal each.

With few cores, the processor is the limit before the journal's lock is. A trigger that sleeps under the lock shows what
happens with a slow disk or a distant synchronous standby.
"""

import itertools
import multiprocessing
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import cache
from multiprocessing.pool import Pool
from statistics import mean, median
from typing import Any

import journal
from benchmarks import measure, servers
from benchmarks.workloads import send
from tests.support.postgres import connect, programs, sql, with_schema

WORKERS = 4
STRETCHES_MS = (0, 5, 20)
SAMPLE_SECONDS = 0.05
# A commit can insert several times, so a setting that lasts for the transaction limits it to one sleep.
_STRETCH = """
CREATE OR REPLACE FUNCTION public.stretch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF current_setting('benchmark.slept', true) IS DISTINCT FROM 'yes' THEN
        PERFORM set_config('benchmark.slept', 'yes', true), pg_sleep({milliseconds} / 1000.0);
    END IF;
    RETURN NULL;
END $$;
CREATE OR REPLACE TRIGGER stretch AFTER INSERT ON log FOR EACH STATEMENT EXECUTE FUNCTION public.stretch()
"""
_IS_WAITING = "SELECT count(*) > 0 FROM pg_locks WHERE relation = 'writer_lock'::regclass AND NOT granted"
_ids = itertools.count()


@cache
def _service(url: str) -> tuple[journal.App, journal.Handler[int, Any, None]]:
    app = journal.App(url)
    effects = [app.effect(name=name)(lambda: send()) for name in ("charge", "ship", "mail")]  # noqa: PLW0108 - no parameters

    @app.handler
    def fulfil(_order: int) -> None:
        for effect in effects:
            effect()

    return app, fulfil


def _work(url: str) -> int:
    return _service(url)[0].recover().completed


class _Case:
    """One assignment of journals to workers. `waits` has a sample each time whether a writer waited for the first."""

    def __init__(self, pools: list[Pool], urls: list[str], jobs: int) -> None:
        self._pools, self._urls, self._jobs = pools, urls, jobs
        self.waits: list[bool] = []

    def rate(self) -> float:
        """Submit jobs for each worker, and return how many all workers then complete per second."""
        for url in self._urls:
            _service(url)[1].submit_all((str(next(_ids)), 0) for _ in range(self._jobs))
        with connect(self._urls[0], autocommit=True) as connection:
            started = time.perf_counter()
            results = [pool.apply_async(_work, (url,)) for pool, url in zip(self._pools, self._urls, strict=True)]
            for result in results:
                while not result.ready():
                    self.waits.append(connection.execute(_IS_WAITING).fetchone()[0])
                    result.wait(SAMPLE_SECONDS)
            seconds = time.perf_counter() - started
        completed = sum(result.get() for result in results)
        if completed != WORKERS * self._jobs:
            raise AssertionError(f"the workers completed {completed} of {WORKERS * self._jobs} jobs")
        return completed / seconds


def _rows(options: measure.Options, pools: list[Pool], urls: list[str]) -> Iterator[list[str]]:
    jobs = 2 if options.quick else 100
    for milliseconds in STRETCHES_MS[:2] if options.quick else STRETCHES_MS:
        label = f"{milliseconds} ms longer" if milliseconds else "As it is"
        if milliseconds:
            for url in urls:
                sql(url, _STRETCH.format(milliseconds=milliseconds))
        one, four = _Case(pools, urls[:1] * WORKERS, jobs), _Case(pools, urls[1:], jobs)
        cases = {"one": one.rate, "four": four.rate}
        if not milliseconds:
            measure.in_rounds(cases, 0)  # The workers open their journals.
            one.waits.clear()
        rates = measure.in_rounds(cases, options.duration(30))
        ratio = measure.spread(measure.ratios(rates["four"], rates["one"]), ".2f")
        yield [label, f"{median(rates['one']):,.0f}", f"{median(rates['four']):,.0f}", ratio, f"{mean(one.waits):.0%}"]


def run(options: measure.Options) -> None:
    """Start a server and print the table."""
    if not (measure.installed_version("psycopg") and programs()):
        print("\nSkipped the split suite, which needs psycopg and a PostgreSQL installation.")
        return
    context = multiprocessing.get_context("forkserver")
    with servers.primary(options.disk) as cluster, ExitStack() as stack:
        urls = [with_schema(cluster.url, f"shard_{number}") for number in range(1 + WORKERS)]
        for url in urls:
            stack.enter_context(closing(_service(url)[0]))
        pools = [stack.enter_context(context.Pool(1)) for _ in range(WORKERS)]
        header = ["Time under the lock", "Jobs per second, one journal", "Four journals"]
        measure.print_table(
            f"{WORKERS} workers on one server. {measure.flush_time(options.disk)}",
            [*header, measure.RATIO_COLUMNS[0], "Waiting on one journal"],
            list(_rows(options, pools, urls)),
        )
