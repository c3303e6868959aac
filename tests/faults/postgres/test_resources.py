"""Unusual server settings, a full disk, exhausted connections and forks."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Journal
from journal.errors import JournalFullError, JournalUnavailableError
from tests.faults.crash.support.renewals import MOMENTS, renew_despite_full_disk
from tests.faults.postgres import hosts
from tests.faults.postgres.audit import Audit, Open
from tests.faults.powerloss.commands import WALLETS, pay
from tests.support.club import Club
from tests.support.network import Proxy
from tests.support.postgres import Cluster, connect, sql
from tests.support.processes import Processes
from tests.support.provider import FileProvider
from tests.support.stubs import unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_until


def wait_for_log(cluster: Cluster, text: str) -> None:
    wait_until(lambda: text in (cluster.directory / "server.log").read_text(), is_expensive=True)


def test_handles_share_keys_under_unusual_defaults(
    cluster: Cluster, open_journal: Open, provider: FileProvider, audit: Audit
) -> None:
    handles, keys = [open_journal() for _ in range(3)], list(map(str, range(20)))
    cluster.stop()
    cluster.start(
        synchronous_commit="off",
        default_transaction_isolation="serializable",
        statement_timeout="500ms",
        lock_timeout="1ms",
        idle_session_timeout="1s",
        client_min_messages="error",
        bytea_output="escape",
        standard_conforming_strings="off",
        datestyle="SQL, DMY",
        timezone="Asia/Kathmandu",
        search_path="",
    )

    def work(j: Journal) -> list[Any]:
        return [(j.append("s", 1, op_id=key).position, provider.effect(j, key)) for key in keys]

    with connect(cluster.url, options="-c statement_timeout=0 -c idle_session_timeout=0") as connection:
        connection.execute("LOCK journal.writer_lock")
        calls = [BackgroundCall(partial(work, j)) for j in handles]
        wait_for_log(cluster, "statement timeout")

    assert calls[0].result() == calls[1].result() == calls[2].result()
    cluster.stop()
    cluster.start(statement_timeout=0, idle_session_timeout=0)  # `verify` does not retry
    audit.check(keys)


def test_journal_is_created_and_marked_without_standard_conforming_strings(
    cluster: Cluster, open_journal: Open
) -> None:
    sql(cluster.url, "ALTER DATABASE postgres SET standard_conforming_strings = off")
    j = open_journal(f"{cluster.url}?schema=new")

    j._store.mark_restored()

    assert j.admin.restored() is not None


def test_reader_works_if_transactions_are_read_only_by_default(cluster: Cluster, open_journal: Open) -> None:
    operation = open_journal().append("s", 1, op_id="1")
    sql(cluster.url, "ALTER ROLE postgres SET default_transaction_read_only = on")

    assert list(open_journal(readonly=True, wait_timeout=5).read()) == [operation]


@pytest.fixture
def small_disk(cluster: Cluster) -> Iterator[Path]:
    """Recreate the journal in a tablespace of 2 MiB. The write-ahead log stays on a disk with free space."""
    (disk := cluster.directory.with_suffix(".disk")).mkdir()
    options = f"size=2m,uid={cluster.directory.stat().st_uid}"
    if subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", disk], check=False).returncode:
        pytest.skip("cannot mount a tmpfs")
    try:
        sql(cluster.url, f"CREATE TABLESPACE small LOCATION '{disk}'")
        sql(cluster.url, "DROP SCHEMA journal CASCADE; ALTER DATABASE postgres SET default_tablespace = small")
        journal.open(cluster.url, create=True).close()
        yield disk
    finally:
        subprocess.run(["umount", "-l", disk], check=True)


@pytest.mark.needs("root")
def test_full_disk_allows_reads_and_loses_no_outcome(
    cluster: Cluster, small_disk: Path, open_journal: Open, provider: FileProvider, audit: Audit
) -> None:
    j, filler = open_journal(), small_disk / "filler"
    during, after = os.urandom(2_048).hex(), os.urandom(2_048).hex()  # Each of their records needs a new page.
    provider.effect(j, "before")

    def fill_disk() -> int:
        with pytest.raises(OSError, match="No space"):
            filler.write_bytes(bytes(2**21))
        return provider.deliver(during)

    assert hosts.outcome_of(lambda: j.effect(during, run=fill_disk)) == "outcome-unrecorded"
    with pytest.raises(JournalFullError):
        provider.effect(j, after)
    assert provider.deliveries(after) == []
    with pytest.raises(JournalFullError):
        j.append_across([("ann", "t1", "small"), ("bob", "t1", os.urandom(50_000).hex())])
    assert list(j.read()) == []
    assert j.admin.status().is_full
    sql(cluster.url, "SELECT barrier() FROM generate_series(1, 1000)")  # as if many handles had read
    assert open_journal(readonly=True).head() == j.head()
    filler.unlink()

    assert j.effect(during, run=unused()) == Accepted(os.getpid(), "run")
    provider.effect(j, after)
    assert not j.admin.status().is_full
    audit.check(["before", during, after])


@pytest.mark.needs("root")
def test_full_disk_stores_a_command_with_its_key_or_not_at_all(small_disk: Path, open_journal: Open) -> None:
    j, filler = open_journal(), small_disk / "filler"
    pay(j, "0")
    with pytest.raises(OSError, match="No space"):
        filler.write_bytes(bytes(2**21))

    with pytest.raises(JournalFullError):
        for count in range(1, 1_000):
            pay(j, str(count))

    assert len(list(j.read())) == count * len(WALLETS)
    assert [event.repeated for event in pay(j, str(count - 1))] == [True, True]
    filler.unlink()
    assert [event.repeated for event in pay(j, str(count))] == [False, False]
    assert list(j.store.verify()) == []


@pytest.mark.needs("root")
@pytest.mark.parametrize("moment", MOMENTS)
def test_full_disk_loses_no_timer_or_compensation(
    cluster: Cluster, small_disk: Path, tmp_path: Path, moment: str
) -> None:
    renew_despite_full_disk(Club(tmp_path), cluster.url, small_disk, moment)


def test_outcome_waits_for_a_free_connection(
    cluster: Cluster, proxy: Proxy, open_journal: Open, provider: FileProvider
) -> None:

    j, deliver = open_journal(proxy.url), BlockingStub(lambda: provider.deliver("k"))
    call = BackgroundCall(lambda: j.effect("k", run=deliver))
    deliver.wait_until_entered()
    proxy.redirect(None)
    cluster.stop()
    cluster.start(max_connections=4)
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            stack.enter_context(connect(cluster.url))
        proxy.redirect(cluster.port)
        deliver.open()
        wait_for_log(cluster, "too many clients")
        with pytest.raises(JournalUnavailableError, match="too many clients"):
            open_journal()
        assert not call.is_done

    assert (call.result(), len(provider.received())) == (Accepted(os.getpid(), "run"), 1)
    assert list(j.store.verify()) == []


def test_fork_during_an_effect_leaves_the_parent_connected(
    cluster: Cluster, processes: Processes, provider: FileProvider, audit: Audit
) -> None:
    assert processes.run(hosts.fork_in_effect, cluster.url, provider) == 1
    audit.check(["parent", "child"])
