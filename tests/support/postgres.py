"""PostgreSQL servers for tests, as a pytest plugin.

`postgres_url` is a new schema on a server that all workers share: the one in `JOURNAL_TEST_POSTGRES`, or else a private
cluster. `new_cluster` provides clusters that a test may reconfigure or crash. Without a server, these tests are
deselected, unless `JOURNAL_REQUIRE_POSTGRES=1`.
"""

import atexit
import contextlib
import functools
import importlib.util
import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.threads import wait_until

ROOT_VARIABLE = "JOURNAL_TEST_CLUSTERS"
INSTALL = "apt-get install postgresql pgbouncer; pip install '.[postgres]'"
SETTINGS = {"listen_addresses": "127.0.0.1", "unix_socket_directories": "", "shared_buffers": "32MB"}
SETTINGS |= {"max_wal_size": "64MB", "min_wal_size": "2MB", "max_connections": "200"}


@functools.cache
def programs() -> Path | None:
    """Return the directory of the server's programs. Private clusters need a POSIX system."""
    if os.name != "posix":
        return None
    candidates = [Path(found).resolve().parent] if (found := shutil.which("initdb")) else []
    candidates += sorted([*Path("/usr/lib/postgresql").glob("*/bin"), *Path("/usr").glob("pgsql-*/bin")], reverse=True)
    if not candidates and shutil.which("pg_config"):
        candidates.append(Path(subprocess.getoutput("pg_config --bindir")))
    return next((directory for directory in candidates if (directory / "initdb").exists()), None)


def unprivileged() -> dict[str, Any]:
    """Return the `subprocess` options for a server, which refuses to run as root."""
    import pwd

    user = pwd.getpwnam("nobody")
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": [], "cwd": "/"} if os.geteuid() == 0 else {}


def run(program: str, *arguments: object, installation: Path | None = None) -> str:
    """Run a program as the user of the servers, and return its output."""
    command = [shutil.which(program, path=installation or programs()) or program, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, **unprivileged())
    assert done.returncode == 0, done.stdout + done.stderr
    return str(done.stdout)


def free_port() -> int:
    """Return an unused port. On Linux, reserve it so that no other socket gets it while its server is down."""
    with socket.socket() as reservation:
        reservation.bind(("127.0.0.1", 0))
        if sys.platform == "linux":  # A server with SO_REUSEADDR can share a port with a socket that does not listen.
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            atexit.register(reservation.dup().close)
        return int(reservation.getsockname()[1])


def with_schema(url: str, schema: str) -> str:
    return f"{url}{'&' if '?' in url else '?'}schema={schema}"


def connect(url: str, **options: Any) -> Any:
    """Return a psycopg connection whose search path is the schema of a journal URL."""
    import psycopg

    from journal._backends.postgres.url import parse_url

    address = parse_url(url)
    return psycopg.connect(**address.parameters | {"options": f"-c search_path={address.schema}"} | options)


def sql(url: str, statement: str, *parameters: object) -> list[tuple[Any, ...]]:
    """Run a statement in the schema of a journal URL, and return its rows."""
    with connect(url, autocommit=True) as connection:
        cursor = connection.execute(statement, parameters or None)
        return list(cursor) if cursor.description else []


def wait_for_row(url: str, query: str) -> Any:
    """Return the first row of a query, once the server is up and there is one."""
    import psycopg

    def rows() -> Any:
        try:
            return sql(url, query)
        except psycopg.OperationalError:
            return None

    return wait_until(rows, is_expensive=True)[0]


@contextlib.contextmanager
def locked(name: str) -> Iterator[Path]:
    """Provide a path that all workers share, while no other worker uses it."""
    import fcntl

    path = Path(os.environ[ROOT_VARIABLE], name)
    with path.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield path


class Cluster:
    """A private server. The superuser `postgres` needs no password; other roles do.

    `installation` is the directory of another version's programs.
    """

    def __init__(self, standby_of: "Cluster | None" = None, installation: Path | None = None) -> None:
        self._installation = installation
        self.directory = Path(os.environ[ROOT_VARIABLE], secrets.token_hex(4))
        self.port = free_port()
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"
        if standby_of is not None:
            run("pg_basebackup", "-d", standby_of.url, "-D", self.directory, "-R", "--checkpoint=fast", "--no-sync")
            return
        with locked("other-template" if installation else "template") as template:
            if not template.exists():
                options = ("-U", "postgres", "-E", "UTF8", "--no-locale", "--no-sync", "--wal-segsize=1")
                run("initdb", template, *options, installation=installation)
                rules = "host all,replication postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"
                (template / "pg_hba.conf").write_text(rules)
        run("cp", "-a", template, self.directory)

    def start(self, **settings: object) -> None:
        """Start the server. Settings stay in effect for later starts, apart from those in `SETTINGS`."""
        with (self.directory / "postgresql.conf").open("a") as file:
            file.writelines(f"{k} = '{v}'\n" for k, v in {**SETTINGS, "port": self.port, **settings}.items())
        run(
            "pg_ctl",
            "start",
            "-D",
            self.directory,
            "-l",
            self.directory / "server.log",
            installation=self._installation,
        )

    def stop(self, mode: str = "immediate") -> None:
        """Stop the server if it is running. The default mode is a crash."""
        stop(self.directory, mode)

    def promote(self) -> None:
        run("pg_ctl", "promote", "-D", self.directory)


def stop(directory: Path, mode: str = "immediate") -> None:
    if (directory / "postmaster.pid").exists():
        run("pg_ctl", "stop", "-D", directory, "-m", mode)


@pytest.fixture(scope="session", autouse=True)
def open_fails_at_once() -> Iterator[None]:
    """Keep `open` from retrying an unreachable server. This doesn't apply to the programs that a test starts."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("journal._engine.runtime.opening.OUTAGE_SECONDS", 0)
        yield


@pytest.fixture
def new_cluster() -> Iterator[Callable[..., Cluster]]:
    """Return a function that starts a private cluster with the given settings."""
    with contextlib.ExitStack() as stack:

        def start(standby_of: Cluster | None = None, installation: Path | None = None, **settings: object) -> Cluster:
            cluster = Cluster(standby_of, installation)
            stack.callback(shutil.rmtree, cluster.directory)
            stack.callback(cluster.stop)
            cluster.start(**settings)
            return cluster

        yield start


@pytest.fixture(scope="session")
def postgres_server() -> str:
    """Return the URL of the shared server."""
    if url := os.environ.get("JOURNAL_TEST_POSTGRES"):
        return url
    with locked("url") as file:
        if not file.exists():
            (cluster := Cluster()).start()
            file.write_text(cluster.url)
        return file.read_text()


@pytest.fixture
def new_postgres_url(postgres_server: str) -> Iterator[Callable[[], str]]:
    """Return a function that returns the URL of a schema that does not exist yet."""
    schemas = []

    def new() -> str:
        schemas.append(f"test_{secrets.token_hex(6)}")
        return with_schema(postgres_server, schemas[-1])

    yield new
    if schemas:
        sql(postgres_server, f"DROP SCHEMA IF EXISTS {', '.join(schemas)} CASCADE")


@pytest.fixture
def postgres_url(new_postgres_url: Callable[[], str]) -> str:
    return new_postgres_url()


@pytest.fixture(scope="session")
def reusable_schema(postgres_server: str) -> Iterator[tuple[str, Any]]:
    """Provide the URL of this worker's journal, and a connection to it."""
    schema = f"test_{secrets.token_hex(6)}"
    url = with_schema(postgres_server, schema)
    journal.open(url, create=True).close()
    with connect(url, autocommit=True) as connection:
        yield url, connection
        connection.execute(f"DROP SCHEMA {schema} CASCADE")


@pytest.fixture(scope="session")
def connection_pool(reusable_schema: tuple[str, Any]) -> Iterator[Any]:
    """Provide the pool of the library's connections to this worker's journal."""
    from tests.support.pool import ConnectionPool

    url, _ = reusable_schema
    with contextlib.closing(ConnectionPool(url)) as pool:
        yield pool


@pytest.fixture
def empty_postgres_journal(
    reusable_schema: tuple[str, Any], connection_pool: Any, monkeypatch: pytest.MonkeyPatch
) -> str:
    """Return the URL of an empty journal. Emptying a schema is much cheaper than creating one."""
    url, connection = reusable_schema
    connection_pool.install(monkeypatch)
    tables = connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = current_schema()")
    deletions = "".join(f"DELETE FROM {table};" for (table,) in tables if table != "header")
    connection.execute(f"LOCK writer_lock; {deletions} UPDATE header SET journal_id = DEFAULT, restored_at = 0")
    return url


@contextlib.contextmanager
def cluster_root() -> Iterator[None]:
    """Provide the directory of all clusters. Afterwards, stop those that still run and delete it."""
    root = Path(tempfile.mkdtemp(prefix="journal-postgres-", dir=os.environ.get("PYTEST_DEBUG_TEMPROOT")))
    os.environ[ROOT_VARIABLE] = str(root)
    if programs() and unprivileged():
        shutil.chown(root, "nobody")
    try:
        yield
    finally:
        for file in root.glob("*/postmaster.pid"):
            stop(file.parent)
        shutil.rmtree(root)


def pytest_sessionstart(session: pytest.Session) -> None:
    if not hasattr(session.config, "workerinput"):
        stack = contextlib.ExitStack()
        stack.enter_context(cluster_root())
        session.config.add_cleanup(stack.close)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    has_driver = importlib.util.find_spec("psycopg") is not None
    if (has_driver and programs()) or os.environ.get("JOURNAL_REQUIRE_POSTGRES") == "1":
        return
    missing = {"new_cluster"}
    if not (has_driver and os.environ.get("JOURNAL_TEST_POSTGRES")):
        missing |= {"postgres_server", "postgres"}
    left_out = {
        item for item in items if missing & {*getattr(item, "fixturenames", ()), *(m.name for m in item.iter_markers())}
    }
    if left_out:
        items[:] = [item for item in items if item not in left_out]
        config.hook.pytest_deselected(items=list(left_out))
        Path(os.environ[ROOT_VARIABLE], "deselected").write_text(str(len(left_out)))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if (file := Path(os.environ[ROOT_VARIABLE], "deselected")).exists():
        terminalreporter.write_line(f"{file.read_text()} PostgreSQL tests were not run; they need: {INSTALL}")
