"""The systems that take part, and the servers and processes in which they run."""

from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from benchmarks.support import measure, servers, slow_disk, versions
from benchmarks.support.measure import CHECKOUT
from tests.support.postgres import Cluster

DBOS_QUEUE = "dbos with a queue"
EQUAL_PEER = "eventsourcing with intents"
PEERS = {
    "dbos": "dbos",
    DBOS_QUEUE: "dbos_queue",
    "eventsourcing": "eventsourcing",
    EQUAL_PEER: "eventsourcing_intents",
}
"""The name of each peer's module, after `with_`."""
TWO_PROCESSES = "PostgreSQL, two processes"
REALISTIC = "PostgreSQL, realistic"
REALISTIC_TWO_PROCESSES = "PostgreSQL, realistic, two processes"
IN_ONE_PROCESS = {TWO_PROCESSES: "PostgreSQL", REALISTIC_TWO_PROCESSES: REALISTIC}
"""For each store whose commands run in a second process, the same store without that process."""
REALISTIC_FLUSH_MS = 2
REALISTIC_ROUND_TRIP_MS = 1


class System(NamedTuple):
    """`journal`, `baseline` or a peer, on one store. The name of the store includes the variant, if there is one."""

    name: str
    store: str


class Runner(NamedTuple):
    """The process of a system, the checkout from which it imports the journal, and the place of its databases."""

    process: ProcessPoolExecutor
    checkout: Path
    place: Cluster | Path
    relay_url: str = ""
    """The address that reaches the server with longer round trips, if the system should use one."""

    @contextmanager
    def new_location(self) -> Iterator[str]:
        """Provide an empty directory or database."""
        with servers.new_location(self.place) as location:
            if self.relay_url:
                database = location.rpartition("/")[2]
                yield self.relay_url.removesuffix("postgres") + database
            else:
                yield location


@contextmanager
def started(options: measure.Options) -> Iterator[dict[System, Runner]]:
    """Start the servers, print the conditions, and provide a runner for each system."""
    checkouts = {"journal": CHECKOUT}
    if options.baseline:
        checkouts["baseline"] = options.baseline.resolve()

    with ExitStack() as stack:
        runners = {}
        for name, checkout in checkouts.items():
            process = stack.enter_context(versions.new_process(checkout))
            runners[System(name, "LMDB")] = Runner(process, checkout, options.disk)
        facts = [measure.flush_time(options.disk)]

        if servers.has_postgres() and measure.installed_version("psycopg-pool"):
            cluster = stack.enter_context(servers.primary(options.disk))
            facts.append(_timings(cluster.url))
            for package, peer in (("dbos", DBOS_QUEUE), ("eventsourcing", EQUAL_PEER)):
                if version := measure.installed_version(package):
                    checkouts[package] = checkouts[peer] = CHECKOUT
                    facts.append(f"The version of {package} is {version}.")
            direct = {}
            for name, checkout in checkouts.items():
                process = stack.enter_context(versions.new_process(checkout))
                direct[name] = Runner(process, checkout, cluster)
            runners |= _on_store("PostgreSQL", direct)

            for milliseconds in filter(None, options.round_trips_ms):
                url = stack.enter_context(servers.distant(cluster, milliseconds))
                facts.append(f"With {milliseconds:g} ms added: {servers.round_trip_time(url)}")
                distant = {name: runner._replace(relay_url=url) for name, runner in direct.items()}
                runners |= _on_store(f"PostgreSQL, +{milliseconds:g} ms", distant)
            runners |= _on_store(TWO_PROCESSES, direct)

            if slow_disk.has_compiler():
                slow = stack.enter_context(servers.primary_with_slow_flushes(options.disk, REALISTIC_FLUSH_MS))
                url = stack.enter_context(servers.distant(slow, REALISTIC_ROUND_TRIP_MS))
                facts.append(
                    f"The realistic setting adds {REALISTIC_FLUSH_MS} ms to each flush and "
                    f"{REALISTIC_ROUND_TRIP_MS} ms to each round trip: {_timings(url)}"
                )
                realistic = {name: runner._replace(place=slow, relay_url=url) for name, runner in direct.items()}
                realistic.pop("baseline", None)  # This setting is for comparing libraries, and its rounds are slow.
                runners |= _on_store(REALISTIC, realistic)
                runners |= _on_store(REALISTIC_TWO_PROCESSES, realistic)

        print("\nEach request runs a command, performs its effect and adds a row to a read model.", *facts)
        yield runners


def _timings(url: str) -> str:
    return f"{servers.round_trip_time(url)} One commit took {servers.commit_seconds(url) * 1000:.1f} ms."


def _on_store(store: str, runners: dict[str, Runner]) -> dict[System, Runner]:
    """Return the systems that can use a store. DBOS needs its queue to leave work to another process."""
    left_out = "dbos" if store in IN_ONE_PROCESS else DBOS_QUEUE
    return {System(name, store): runner for name, runner in runners.items() if name != left_out}
