"""Interrupted messages, suspended clients, killed connections and server crashes."""

import contextlib
import itertools
import os
import random
import time

import pytest

from journal import Accepted, Committed, Intent, NotPerformed
from journal.errors import JournalUnavailableError
from tests.faults.postgres import hosts
from tests.faults.postgres.audit import IS_FULL, Audit, Open
from tests.support.journals import leave_open, phases, sum_reducer
from tests.support.network import SYNC_BYTES, Proxy, Stall, cut, pgbouncer
from tests.support.postgres import Cluster, connect, sql
from tests.support.postgres_modules import import_postgres
from tests.support.processes import Processes
from tests.support.provider import FileProvider
from tests.support.threads import BackgroundCall, wait_for, wait_until


@pytest.mark.parametrize(
    "message,fault", [*itertools.product(["request", "reply"], ["delay", "cut"]), ("request", "after-resend")]
)
def test_interrupted_commit_is_applied_once_and_blocks_no_other_host(
    *, proxy: Proxy, open_journal: Open, provider: FileProvider, audit: Audit, message: str, fault: str
) -> None:
    j, other = open_journal(proxy.url), open_journal()
    keys: list[str] = []

    def interrupt(offset: int, skip: int = 0) -> int:
        keys.append(key := f"{len(keys):04}")
        stall = proxy.stall = Stall(message, offset, skip)
        call = BackgroundCall(lambda: provider.effect(j, key))
        wait_for(stall.reached)
        if message == "request" and offset in range(-SYNC_BYTES, 0):  # The server commits without the Sync message.
            wait_until(lambda: len(other.store.history(key)) > skip, is_expensive=True)
        other.append("s", 1, op_id=key)
        if fault == "cut":
            cut(stall.client, stall.server)
        elif fault == "after-resend":
            cut(stall.client)
            call.join()
        stall.released.set()
        assert call.result() == Accepted(os.getpid(), "run")
        if fault != "delay":
            wait_for(stall.disconnected)
        return stall.size

    for skip in (0, 1):  # the intent, then the outcome
        size = interrupt(0, skip)
        for offset in (1, size // 2, -SYNC_BYTES - 1, -SYNC_BYTES, -1):
            interrupt(offset, skip)
    offset = 0
    while IS_FULL and offset < interrupt(offset):
        offset += 1

    audit.check(keys)
    assert other.head() == 3 * len(keys)
    print(f"{message}, {fault}: {len(keys)} interruptions, {offset} consecutive bytes")


def test_stalled_request_is_resent_and_cannot_undo_a_later_write(proxy: Proxy, open_journal: Open) -> None:
    j = open_journal(proxy.url, wait_timeout=10)
    stall = proxy.stall = Stall("request", 0)
    recorded = j.append("s", 1, op_id="1")
    j.store.reset("s")
    stall.released.set()
    wait_for(stall.disconnected)

    assert (recorded.position, j.head(), list(j.read("s"))) == (1, 2, [])


@pytest.mark.parametrize("arrives_first", [True, False])
@pytest.mark.parametrize("is_retry", [False, True])
def test_abandoned_intent_does_not_block_its_key(
    *,
    cluster: Cluster,
    proxy: Proxy,
    open_journal: Open,
    provider: FileProvider,
    arrives_first: bool,
    is_retry: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 0.2)
    j = open_journal(proxy.url, wait_timeout=0)
    if is_retry:
        leave_open(j, "k")
    stall = proxy.stall = Stall("request", 0, skip=is_retry)
    call = BackgroundCall(lambda: provider.effect(j, "k"))
    wait_for(stall.reached)
    proxy.redirect(None)
    assert isinstance(error := call.error(), JournalUnavailableError)
    assert error.may_have_committed
    if not arrives_first:
        proxy.redirect(cluster.port)
        wait_until(lambda: not j._ctx.unsent)
    stall.released.set()
    wait_for(stall.disconnected)
    proxy.redirect(cluster.port)

    assert provider.received() == []
    assert provider.effect(other := open_journal(), "k").via == "run"
    assert phases(other, "k").count("intent") == 1 + is_retry + arrives_first
    assert list(other.store.verify()) == []


def wait_for_delivery(provider: FileProvider) -> None:
    count = len(list(provider.path.glob("*.requests")))
    wait_until(lambda: len(list(provider.path.glob("*.requests"))) > count)


def test_suspended_client_blocks_no_other_host(
    cluster: Cluster, processes: Processes, open_journal: Open, provider: FileProvider, audit: Audit
) -> None:
    j, child = open_journal(state=sum_reducer("n")), processes.start(hosts.race, cluster.url, provider)
    stops = 200 if IS_FULL else 15
    for number in range(stops):
        wait_for_delivery(provider)
        time.sleep(random.uniform(0, 0.01))
        child.stop()
        j.append("s", {"n": 1}, op_id=f"other-{number}")
        child.resume()
    child.send("stop")

    audit.check(map(str, range(count := len(child.value()))))
    assert j.load("s").state.n == count + stops


@pytest.mark.parametrize("route", ["direct", "pgbouncer"])
def test_racing_processes_run_each_effect_once_through_kills_and_crashes(
    cluster: Cluster, processes: Processes, open_journal: Open, provider: FileProvider, route: str
) -> None:
    crashes, kills_per_crash = (20, 50) if IS_FULL else (2, 15)
    kill = "SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'effect-journal'"
    kills = 0
    with (
        pgbouncer(cluster) if route == "pgbouncer" else contextlib.nullcontext(cluster.url) as url,
        contextlib.closing(Audit(url, provider)) as audit,
    ):
        children = [processes.start(hosts.race, url, provider) for _ in range(4)]
        for child in children:
            child.receive()
        for _ in range(crashes):
            killed: set[int] = set()
            with connect(cluster.url, autocommit=True) as connection:
                while len(killed) < kills_per_crash:
                    time.sleep(random.uniform(0, 0.03))
                    killed |= {pid for pid, was_killed in connection.execute(kill) if was_killed}
                    wait_for_delivery(provider)
            kills += len(killed)
            cluster.stop()
            cluster.start()
            wait_for_delivery(provider)
        for child in children:
            if not child.exits_within(0):
                child.send("stop")
        results = [child.value() for child in children]
        audit.check(map(str, range(count := max(map(len, results)))))

    j, proofs = open_journal(state=sum_reducer("n")), dict(provider.received())
    stored = [(operation.position, proofs[operation.op_id]) for operation in j.read("s")]
    assert results == [stored[: len(result)] for result in results]
    assert (j.head(), j.load("s").state.n) == (3 * count, count)
    print(f"{route}: {count} effects, {kills} killed connections, {crashes} crashes")


def test_silent_owner_reports_that_it_never_ran_its_uncertain_effect(
    cluster: Cluster, proxy: Proxy, open_journal: Open, provider: FileProvider
) -> None:
    """The reply to the intent's commit is lost. The report tells an operator that the mail can be sent."""

    def mails(event: Committed) -> list[Intent]:
        return [Intent("mail", lambda: provider.deliver(event.op_id), idempotent=False)]

    silent, other = open_journal(proxy.url, wait_timeout=0), open_journal()
    other.append("users", "registered", op_id="ann")
    stall = proxy.stall = Stall("reply", 0)
    call = BackgroundCall(lambda: silent.recover(0, intents=mails))
    wait_for(stall.reached)
    with proxy.refusing():
        sql(cluster.url, "UPDATE header SET silent_after = '0'")
        stopped = other.recover(0, intents=mails).stopped
        stall.released.set()
        call.join()
    assert stopped is not None
    assert stopped.reason == "uncertain"

    wait_until(lambda: "late" in phases(other, "mail"), is_expensive=True)
    silent.close()
    assert (other.store.history("mail")[-1].reason, provider.received()) == ("failed", [])
    other.admin.resolve("mail", NotPerformed("never started"), actor="eve", reason="reported by its owner")
    assert other.recover(0, intents=mails).stopped is None
    assert provider.requests("ann") == 1
