"""A private PostgreSQL cluster, its standby, and a relay that adds network latency."""

import os
import secrets
import select
import selectors
import shutil
import socket
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from multiprocessing import get_context
from pathlib import Path
from statistics import median

from benchmarks.support import measure, slow_disk
from tests.support import postgres
from tests.support.threads import wait_until

DEFAULTS = {"shared_buffers": "128MB", "max_wal_size": "1GB", "min_wal_size": "80MB"}
"""PostgreSQL's defaults for the settings that the tests reduce."""
_CONNECTIONS_MAX = 300


def has_postgres() -> bool:
    """Return whether the server and its driver are installed, and print what to install if they are not."""
    if not postgres.programs():
        print("\nSkipped PostgreSQL. To include it, install the server, for example with `apt install postgresql`.")
        return False
    return measure.installed_version("psycopg") is not None


@contextmanager
def primary(directory: Path) -> Iterator[postgres.Cluster]:
    """Run a cluster in a directory."""
    os.environ[postgres.ROOT_VARIABLE] = str(directory)
    if postgres.unprivileged():
        shutil.chown(directory, "nobody")
    postgres.run("initdb", directory / "template", "-U", "postgres", "-E", "UTF8", "--no-locale", "--no-sync")
    cluster = postgres.Cluster()
    try:
        cluster.start(**DEFAULTS, max_connections=_CONNECTIONS_MAX)
        yield cluster
    finally:
        cluster.stop()


@contextmanager
def primary_with_slow_flushes(directory: Path, milliseconds: int) -> Iterator[postgres.Cluster]:
    """Run a cluster whose flushes take longer. Another cluster may already be running in the directory."""
    own_directory = directory / "slow"
    own_directory.mkdir()
    if postgres.unprivileged():
        shutil.chown(directory, "nobody")
    with ExitStack() as stack:
        with slow_disk.for_new_processes(own_directory, milliseconds):
            cluster = stack.enter_context(primary(own_directory))
        if commit_seconds(cluster.url) < milliseconds / 1000:
            raise RuntimeError(f"a commit took less than {milliseconds} ms, so the server's flushes are not delayed")
        yield cluster


@contextmanager
def new_location(place: postgres.Cluster | Path) -> Iterator[str]:
    """Provide a new directory in a directory, or a new database on a server."""
    if isinstance(place, Path):
        with tempfile.TemporaryDirectory(dir=place) as directory:
            yield directory
        return
    name = f"run_{secrets.token_hex(4)}"
    postgres.sql(place.url, f"CREATE DATABASE {name}")
    yield place.url.removesuffix("postgres") + name
    postgres.sql(place.url, f"DROP DATABASE {name} WITH (FORCE)")


@contextmanager
def distant(cluster: postgres.Cluster, milliseconds: float) -> Iterator[str]:
    """Provide a URL of the cluster whose round trips take longer. Without a delay, there is no relay."""
    if not milliseconds:
        yield cluster.url
        return
    with socket.create_server(("127.0.0.1", 0)) as listener:
        process = get_context("forkserver").Process(target=_relay, args=(listener, cluster.port, milliseconds / 1000))
        process.start()
        try:
            url = cluster.url.replace(f":{cluster.port}/", f":{listener.getsockname()[1]}/")
            postgres.connect(url, connect_timeout=120).close()  # Wait until the relay has started.
            yield url
        finally:
            process.kill()
            process.join()


@contextmanager
def synchronous_standby(cluster: postgres.Cluster, milliseconds: float) -> Iterator[None]:
    """Make the cluster's commits wait for a new standby, whose confirmations are delayed."""
    with distant(cluster, milliseconds) as url:
        standby = postgres.Cluster(standby_of=cluster)
        # This file has the address of the base backup, and overrides the settings of `start`.
        with (standby.directory / "postgresql.auto.conf").open("a") as file:
            file.write(f"primary_conninfo = '{url}'\n")
        try:
            standby.start(**DEFAULTS, max_connections=_CONNECTIONS_MAX)
            _set_synchronous_standbys(cluster, "*")
            wait_until(lambda: postgres.sql(cluster.url, "SELECT sync_state FROM pg_stat_replication") == [("sync",)])
            yield
        finally:
            standby.stop()
            _set_synchronous_standbys(cluster, "")


def _set_synchronous_standbys(cluster: postgres.Cluster, names: str) -> None:
    postgres.sql(cluster.url, f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
    postgres.sql(cluster.url, "SELECT pg_reload_conf()")


def round_trip_time(url: str) -> str:
    """Return a sentence with the median time of an empty query."""
    return f"One round trip took {_statement_seconds(url, 'SELECT') * 1000:.1f} ms."


def commit_seconds(url: str) -> float:
    """Return the median time to insert and commit a row, which takes one round trip and one flush."""
    postgres.sql(url, "CREATE TABLE IF NOT EXISTS public.commits ()")
    return _statement_seconds(url, "INSERT INTO public.commits DEFAULT VALUES")


def _statement_seconds(url: str, statement: str) -> float:
    times = []
    with postgres.connect(url, autocommit=True) as connection:
        for _ in range(50):
            started = time.perf_counter()
            connection.execute(statement)
            times.append(time.perf_counter() - started)
    return median(times)


def _relay(listener: socket.socket, port: int, delay_seconds: float) -> None:
    """Forward each request after a delay, and each reply at once.

    The delays of all requests overlap, and an idle connection costs nothing. So the relay does not penalize a system
    for pipelining or for having many connections.
    """
    selector = selectors.DefaultSelector()
    selector.register(listener, selectors.EVENT_READ)
    requests: deque[tuple[float, socket.socket, bytes]] = deque()
    while True:
        timeout = None
        if requests:  # The selector's own timeout would round up to milliseconds.
            select.select([selector], [], [], max(requests[0][0] - time.monotonic(), 0))
            timeout = 0
        for key, _ in selector.select(timeout):
            if key.fileobj is listener:
                client, server = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for source, target in ((client, server), (server, client)):
                    source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    selector.register(source, selectors.EVENT_READ, (source, target, source is client))
                continue
            source, target, is_request = key.data
            data = b""
            with suppress(OSError):
                data = source.recv(65_536)
            if not data:
                selector.unregister(source)
                source.close()
            if is_request:
                requests.append((time.monotonic() + delay_seconds, target, data))
            else:
                _forward(target, data)
        while requests and requests[0][0] <= time.monotonic():
            _forward(*requests.popleft()[1:])


def _forward(target: socket.socket, data: bytes) -> None:
    with suppress(OSError):  # The target is closed.
        if data:
            target.sendall(data)
        else:
            target.shutdown(socket.SHUT_RDWR)
