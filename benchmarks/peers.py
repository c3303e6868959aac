"""Effects per second on a disk, compared with other libraries. Install the `compare` group to include them.

Each system records an effect before and after a call that does no work. To add a system, write a generator that opens it
and yields a function that runs one effect, and list it in `SYSTEMS`.
"""

import sqlite3
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple, TypedDict

import journal
from benchmarks import measure
from benchmarks.workloads import THREADS, send

Effect = Callable[[str], object]


def _journal(path: Path) -> Iterator[Effect]:
    with journal.open(path) as j:
        yield partial(j.effect, run=send)


def _sqlite(path: Path) -> Iterator[Effect]:
    lock = threading.Lock()  # Sharing one connection is faster than SQLite's sleeping busy handler.

    def effect(key: str) -> None:
        with lock:
            db.execute("INSERT INTO effects (key) VALUES (?)", (key,))
        proof = send()
        with lock:
            db.execute("UPDATE effects SET proof = ? WHERE key = ?", (proof, key))

    with closing(sqlite3.connect(path, isolation_level=None, check_same_thread=False)) as db:
        db.executescript("PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL")
        db.execute("CREATE TABLE effects (key TEXT PRIMARY KEY, proof TEXT) WITHOUT ROWID")
        yield effect


def _eventsourcing(path: Path) -> Iterator[Effect]:
    from eventsourcing.application import Application
    from eventsourcing.domain import Aggregate, event

    class Delivery(Aggregate):
        @event("Intended")
        def __init__(self, key: str) -> None:
            self.key = key

        @event("Accepted")
        def accept(self, proof: str) -> None:
            self.proof = proof

    def effect(key: str) -> None:
        delivery = Delivery(key)
        app.save(delivery)
        delivery.accept(send())
        app.save(delivery)

    with closing(Application(env={"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": str(path)})) as app:
        yield effect


def _exactly_once(path: Path, *, flush: bool) -> Iterator[Effect]:
    from exactly_once import Store, once

    with closing(Store.sqlite(str(path))) as store:
        if flush:
            store._conn.execute("PRAGMA synchronous=FULL")  # noqa: SLF001 - the library has no option for this
        yield once(store, key=lambda key: key)(lambda _key: send())


def _effect_ledger(path: Path) -> Iterator[Effect]:
    from effect_ledger import EffectExecutor

    executor = EffectExecutor(path, scope="benchmark")
    yield lambda key: executor.execute(key, "charge:v1", {"key": key}, lambda _operation: send())


def _langgraph(path: Path) -> Iterator[Effect]:
    from langgraph.checkpoint.sqlite import SqliteSaver
    from langgraph.graph import START, StateGraph

    class State(TypedDict):
        proof: str

    builder = StateGraph(State).add_node("send", lambda _state: {"proof": send()}).add_edge(START, "send")
    with SqliteSaver.from_conn_string(str(path)) as saver:
        graph = builder.compile(checkpointer=saver)
        yield lambda key: graph.invoke({"proof": ""}, {"configurable": {"thread_id": key}}, durability="sync")


@contextmanager
def dbos_workflow(url: str, steps: int = 1) -> Iterator[Callable[..., object]]:
    """Launch DBOS, and provide a function that completes a workflow with a given ID."""
    from dbos import DBOS, SetWorkflowID

    @DBOS.step()
    def step(_key: str) -> str:
        return send()

    @DBOS.workflow()
    def workflow(key: str) -> object:
        return [step(key) for _ in range(steps)]

    def complete(key: str, *, in_background: bool = False) -> object:
        with SetWorkflowID(key):
            return DBOS.start_workflow(workflow, key).get_result() if in_background else workflow(key)

    DBOS(config={"name": "benchmark", "system_database_url": url, "log_level": "ERROR"})
    DBOS.launch()
    try:
        yield complete
    finally:
        DBOS.destroy(destroy_registry=True)


def _dbos(path: Path) -> Iterator[Effect]:
    with dbos_workflow(f"sqlite:///{path}") as complete:
        yield complete


class System(NamedTuple):
    """A row of the comparison. The concurrency target applies to peers: other libraries that flush every commit."""

    package: str
    setup: str
    open: Callable[[Path], Iterator[Effect]]
    is_peer: bool = True


JOURNAL = System("effect-journal", "defaults", _journal, is_peer=False)
SQLITE = System("SQLite", "hand-written, WAL, `synchronous=FULL`", _sqlite, is_peer=False)
EVENTSOURCING = System("eventsourcing", "SQLite, two saved events", _eventsourcing)
SYSTEMS = (
    JOURNAL,
    EVENTSOURCING,
    System("exactly-once", "SQLite, changed to `synchronous=FULL`", partial(_exactly_once, flush=True)),
    System("exactly-once", "SQLite, defaults: **no flush per commit**", partial(_exactly_once, flush=False), False),
    SQLITE,
    System("effect-ledger", "SQLite", _effect_ledger),
    System("langgraph", 'SQLite, one node, `durability="sync"`', _langgraph),
    System("dbos", "SQLite, a workflow of one step", _dbos),
)


def run(options: measure.Options) -> None:
    """Print the throughput of each installed system, and the journal's ratios to its peers."""
    names, effects = {}, {}
    with ExitStack() as stack, ThreadPoolExecutor(THREADS) as pool:
        for number, system in enumerate((JOURNAL, SQLITE) if options.quick else SYSTEMS):
            if not (
                version := sqlite3.sqlite_version if system is SQLITE else measure.installed_version(system.package)
            ):
                continue
            names[system] = f"{system.package} {version}"
            effects[system] = stack.enter_context(contextmanager(system.open)(options.disk / str(number)))
            measure.throughput(pool, effects[system], 1)  # warm-up
        flush = measure.flush_time(options.disk)
        one = measure.in_rounds(
            {s: partial(measure.throughput, pool, effects[s], 1) for s in names}, options.duration(12)
        )
        many = measure.in_rounds(
            {s: partial(measure.throughput, pool, effects[s], THREADS) for s in names}, options.duration(25)
        )

    measure.print_table(
        f"Effects per second on disk (min / median / max; higher is better). {flush}",
        ["System", "Setup", f"1 caller, {len(one[JOURNAL])} rounds", f"{THREADS} threads, {len(many[JOURNAL])} rounds"],
        [[name, s.setup, measure.spread(one[s], ",.0f"), measure.spread(many[s], ",.0f")] for s, name in names.items()],
    )
    if EVENTSOURCING in names:
        best = max((system for system in names if system.is_peer), key=lambda system: median(many[system]))
        rows = []
        for callers, rates, peer, target in ((1, one, EVENTSOURCING, 1.1), (THREADS, many, best, 7)):
            ratio = measure.ratios(rates[JOURNAL], rates[peer])
            rows.append(
                [str(callers), peer.package, measure.spread(ratio, ".2f"), measure.at_least(median(ratio), target)]
            )
        measure.print_table(
            "The journal's throughput as a multiple of eventsourcing with one caller, and of the fastest library that "
            f"flushes every commit with {THREADS} threads. {flush}",
            ["Callers", "Compared with", "Ratio, min / median / max", "Target"],
            rows,
        )
