"""Fixtures for the PostgreSQL fault tests."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.faults.postgres.audit import Audit, Open
from tests.faults.postgres.network import Proxy
from tests.support.postgres import Cluster, sql
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS


@pytest.fixture
def cluster(new_cluster: Callable[..., Cluster]) -> Cluster:
    """Return a server with an empty journal, on which a slow machine does not make owners silent."""
    cluster = new_cluster(autovacuum="off", bgwriter_lru_maxpages=0, wal_keep_size="64MB")
    journal.open(cluster.url).close()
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
            return stack.enter_context(journal.open(url, wait_timeout=wait_timeout, grace=0, **options))

        yield open_


@pytest.fixture
def provider(tmp_path: Path) -> FileProvider:
    return FileProvider(tmp_path / "provider")


@pytest.fixture
def audit(cluster: Cluster, provider: FileProvider) -> Iterator[Audit]:
    with contextlib.closing(Audit(cluster.url, provider)) as audit:
        yield audit
