"""Opening a journal while its server is down, and what `closed` says about an open one."""

import asyncio
import threading
from collections.abc import Callable

import pytest

import journal
from journal.errors import JournalUnavailableError
from tests.support import cli
from tests.support.postgres import Cluster, connect, free_port, sql
from tests.support.threads import wait_for, wait_until
from tests.support.timed_work import NEVER_SECONDS

pytestmark = pytest.mark.postgres


@pytest.fixture(autouse=True)
def retry_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a test hang if `open` retries when it shouldn't."""
    monkeypatch.setattr("journal._engine.runtime.opening.OUTAGE_SECONDS", NEVER_SECONDS)


def unreachable() -> str:
    return f"postgresql://shop@127.0.0.1:{free_port()}/shop"


@pytest.mark.slow
@pytest.mark.parametrize("limit, wait_timeout", [(0.1, NEVER_SECONDS), (NEVER_SECONDS, 0.1)])
def test_open_stops_retrying_at_the_shorter_limit(
    monkeypatch: pytest.MonkeyPatch, limit: float, wait_timeout: float
) -> None:
    monkeypatch.setattr("journal._engine.runtime.opening.OUTAGE_SECONDS", limit)

    with pytest.raises(JournalUnavailableError):
        journal.open(unreachable(), wait_timeout=wait_timeout)


@pytest.mark.slow
def test_open_does_not_retry_what_someone_has_to_fix(new_cluster: Callable[..., Cluster]) -> None:
    url = new_cluster(fsync="off").url

    with pytest.raises(PermissionError):
        journal.open(url.replace("postgres@", "shop:wrong@"), wait_timeout=NEVER_SECONDS)
    with pytest.raises(FileNotFoundError):
        journal.open(f"{url}?dbname=absent", wait_timeout=NEVER_SECONDS)
    with pytest.raises(JournalUnavailableError, match="fsync=off"):
        journal.open(url, wait_timeout=NEVER_SECONDS)


@pytest.mark.parametrize("command", [["status"], ["demo", "--journal"]])
def test_command_line_reports_an_outage_without_retries(monkeypatch: pytest.MonkeyPatch, command: list[str]) -> None:
    monkeypatch.setattr("journal._engine.runtime.opening._OUTAGE_PAUSE_SECONDS", NEVER_SECONDS)

    assert "is unavailable" in cli.run(*command, unreachable()).stderr


def test_cancellation_ends_the_retries_of_open_async() -> None:
    url, has_tried = unreachable(), threading.Event()

    def try_to_connect() -> object:
        has_tried.set()
        return connect(url)

    async def main() -> None:
        opening = asyncio.ensure_future(journal.open_async(url, connect=try_to_connect, wait_timeout=NEVER_SECONDS))
        await asyncio.to_thread(wait_for, has_tried)
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening

    asyncio.run(main())


@pytest.mark.slow
def test_outage_does_not_fail_liveness(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster()

    with journal.open(cluster.url, create=True, wait_timeout=0) as j:
        cluster.stop()
        with pytest.raises(JournalUnavailableError):
            j.head()
        assert not j.closed

        cluster.start()
        assert j.append("orders", "placed", op_id="7").sequence == 1
    assert j.closed


@pytest.mark.slow
def test_idle_journal_fails_liveness_once_its_schema_is_replaced(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        sql(postgres_url, "UPDATE header SET journal_id = DEFAULT")

        assert wait_until(lambda: j.closed)
