"""Fixtures for the PostgreSQL fault tests."""

import contextlib
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.faults.postgres.audit import Audit, Open, Restore
from tests.support.network import Proxy
from tests.support.postgres import Cluster, run, sql, wait_for_row
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS


@pytest.fixture
def cluster(new_cluster: Callable[..., Cluster]) -> Cluster:
    """Return a server with an empty journal, on which a slow machine does not make owners silent."""
    cluster = new_cluster(autovacuum="off", bgwriter_lru_maxpages=0, wal_keep_size="64MB")
    journal.open(cluster.url, create=True).close()
    sql(cluster.url, "UPDATE header SET silent_after = '1 hour'")
    return cluster


@pytest.fixture
def proxy(cluster: Cluster) -> Iterator[Proxy]:
    with contextlib.closing(Proxy(cluster.port)) as proxy:
        yield proxy


@pytest.fixture
def open_journal(cluster: Cluster) -> Iterator[Open]:
    with contextlib.ExitStack() as stack:

        def open_(url: str = cluster.url, wait_timeout: float = TIMEOUT_SECONDS, **options: Any) -> journal.Journal:
            return stack.enter_context(journal.open(url, create=True, wait_timeout=wait_timeout, grace=0, **options))

        yield open_


@pytest.fixture
def provider(tmp_path: Path) -> FileProvider:
    return FileProvider(tmp_path / "provider")


@pytest.fixture
def audit(cluster: Cluster, provider: FileProvider) -> Iterator[Audit]:
    with contextlib.closing(Audit(cluster.url, provider)) as audit:
        yield audit


@pytest.fixture
def copy_server(cluster: Cluster, proxy: Proxy, request: pytest.FixtureRequest) -> Callable[[str], Restore]:
    """Return a function that copies the database. Its result replaces the database behind the proxy with that copy."""

    def copy(method: str) -> Restore:
        if method == "dump":
            run("pg_dump", "-Fc", "-f", file := cluster.directory / "dump", cluster.url)
            return partial(restore_dump, file)
        server = Cluster(standby_of=cluster)
        request.addfinalizer(partial(shutil.rmtree, server.directory))
        request.addfinalizer(server.stop)
        sql(cluster.url, "SELECT pg_create_restore_point('target')")
        return partial(fail_over, method, server)

    def restore_dump(file: Path) -> None:
        proxy.redirect(None)
        sql(cluster.url, "DROP SCHEMA journal CASCADE")
        run("pg_restore", "-d", cluster.url, file)
        proxy.redirect(cluster.port)

    def fail_over(method: str, server: Cluster) -> None:
        cluster.stop()
        marker = server.directory / "standby.signal"
        if method == "replica":
            server.start()
            server.promote()
        elif method == "pitr":
            marker.rename(marker.with_stem("recovery"))
            command = f"cp {cluster.directory}/pg_wal/%f %p"
            server.start(restore_command=command, recovery_target_name="target", recovery_target_action="promote")
        else:  # Like a disk snapshot, this keeps the timeline.
            marker.unlink()
            server.start()
        wait_for_row(server.url, "SELECT 1 WHERE NOT pg_is_in_recovery()")
        proxy.redirect(server.port)

    return copy
