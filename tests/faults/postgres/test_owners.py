"""Other hosts take over from an owner that is suspended, killed or cut off."""

import contextlib
import shutil
import subprocess
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

import journal
from journal import Journal, current_attempt
from journal._base.support.times import to_nanoseconds
from journal.errors import EffectInFlightError
from tests.faults.postgres import hosts
from tests.faults.postgres.audit import Audit, Open
from tests.support.network import Proxy
from tests.support.postgres import Cluster, sql
from tests.support.processes import Processes
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall

# The answer of `reconcile`, and whether it starts before `run_timeout` and `grace` have passed.
OUTCOMES = {
    "proof/early": "reconcile",
    "proof/expired": "reconcile",
    "proof/unlimited": "reconcile",
    "none/early": "too-early",
    "none/expired": "uncertain",
    "none/unlimited": "uncertain",
    "not-performed/early": "too-early",
    "not-performed/expired": "run",
    "not-performed/unlimited": "owner-silent",
}
STILL_OPEN = [key for key, outcome in OUTCOMES.items() if outcome in ("too-early", "owner-silent")]
DROP_PACKETS = """add table inet partition
add chain inet partition incoming { type filter hook input priority 0; policy drop; }
add chain inet partition outgoing { type filter hook output priority 0; policy drop; }"""


def late_events(j: Journal) -> dict[Any, str]:
    return {
        entry.fields["key"]: entry.fields["reason"] for entry in j.store.log() if entry.fields.get("phase") == "late"
    }


@pytest.mark.parametrize("fault", ["suspended", "killed", "cut-off"])
def test_late_request_of_a_silent_owner_is_not_duplicated(
    *,
    cluster: Cluster,
    proxy: Proxy,
    processes: Processes,
    open_journal: Open,
    provider: FileProvider,
    audit: Audit,
    fault: str,
) -> None:
    """The owner's system clock is an hour behind, and each `reconcile` takes an hour."""
    now = time.time_ns()
    j = open_journal(clock=lambda: now, wait_timeout=0, uncertain_after_grace=True)

    def call(key: str) -> Any:
        nonlocal now
        # The history rounds the start down, by up to 999 nanoseconds.
        earliest_end = to_nanoseconds(j.store.history(key)[0].at) + (hosts.RUN_TIMEOUT + hosts.GRACE) * 10**9
        now = earliest_end - 1 if key.endswith("early") else earliest_end + 999
        return j.effect(key, run=lambda: provider.deliver(key), reconcile=reconcile)

    def reconcile() -> int | None:
        nonlocal now
        now += 3_600 * 10**9
        key = str(current_attempt().key)
        return provider.find(key) if key.startswith("none") else provider.look_up(key)

    owner = processes.start(hosts.own, proxy.url, provider, list(OUTCOMES))
    owner.receive()
    faults: dict[str, Callable[[], object]] = {
        "suspended": owner.stop,
        "killed": owner.kill,
        "cut-off": lambda: proxy.redirect(None),
    }
    faults[fault]()
    with pytest.raises(EffectInFlightError):
        call("not-performed/expired")
    sql(cluster.url, "UPDATE header SET silent_after = '0'")

    assert processes.run(hosts.ask_an_hour_ahead, cluster.url, provider, "not-performed/early") == "too-early"
    assert {key: hosts.outcome_of(partial(call, key)) for key in OUTCOMES} == OUTCOMES

    if fault == "killed":  # Its requests were still in transit.
        for key in [*STILL_OPEN, "none/unlimited"]:
            provider.deliver(key)
    else:
        owner.resume()
        owner.send("finish")
        recorded = OUTCOMES | dict.fromkeys(STILL_OPEN, "run")
        assert owner.receive() == (dict.fromkeys(OUTCOMES, "outcome-unrecorded") if fault == "cut-off" else recorded)
        proxy.redirect(cluster.port)
        owner.send("close")
        owner.value()
        late = late_events(j)
        assert (set(late), late["none/unlimited"]) == (OUTCOMES.keys() - STILL_OPEN, "accepted")
    assert {call(key).via for key in STILL_OPEN} == {"reconcile" if fault == "killed" else "run"}
    audit.check(OUTCOMES.keys() - {"none/expired"})


def configure_network(pid: int, command: str, script: str) -> None:
    subprocess.run(["nsenter", "-n", "-t", str(pid), *command.split(), "-"], input=script, text=True, check=True)


@pytest.mark.needs("root")
def test_other_hosts_take_over_the_consumer_of_a_partitioned_host(
    cluster: Cluster, processes: Processes, provider: FileProvider
) -> None:
    """The server and three workers each have a network namespace. The test itself uses a Unix socket."""
    if BackgroundCall(hosts.unshare_network).join().raised or not (shutil.which("ip") and shutil.which("nft")):
        pytest.skip("needs network namespaces, iproute2 and nftables")

    def start_server() -> None:
        hosts.unshare_network()
        cluster.start(listen_addresses="0.0.0.0", unix_socket_directories=cluster.directory)

    sql(cluster.url, "UPDATE header SET silent_after = '3 seconds'")
    cluster.stop()
    (cluster.directory / "pg_hba.conf").write_text("local all all trust\nhost all all 10.0.0.0/16 trust\n")
    BackgroundCall(start_server).result()
    server = int((cluster.directory / "postmaster.pid").read_text().split()[0])
    workers = []
    for n in range(3):
        url = cluster.url.replace("127.0.0.1", f"10.0.{n}.1")
        workers.append(worker := processes.start(hosts.work, url, provider, pauses=n == 0))
        worker.receive()
        configure_network(server, "ip -batch", f"link add name eth{n} type veth peer name eth{n} netns {worker.pid}\n")
        for pid, address in ((server, f"10.0.{n}.1"), (worker.pid, f"10.0.{n}.2")):
            configure_network(pid, "ip -batch", f"address add {address}/24 dev eth{n}\nlink set eth{n} up\n")
    victim, *others = workers
    pids = {worker.pid for worker in others}

    url = f"postgresql://postgres@/postgres?host={cluster.directory}&port={cluster.port}"

    def notify(*names: str) -> None:
        for name in names:
            j.append(name, "registered", op_id=name)

    def senders(*names: str) -> list[int]:
        """Wait for the consumer, and return the PID that has sent each mail of these events."""
        *_, last = j.read()
        j.wait_for_cursor("mails", last.position, timeout=TIMEOUT_SECONDS)
        return [j.result(("mail", f"{name}/{n}")) for name in names for n in (1, 2)]

    with journal.open(url, create=True) as j, contextlib.closing(Audit(url, provider)) as audit:
        notify("sent", "unsent")
        for worker in workers:
            worker.send("start")
            worker.receive()
        configure_network(victim.pid, "nft -f", DROP_PACKETS)
        notify(*"abcd")
        first, *rest = senders("sent", "unsent", *"abcd")
        assert first == victim.pid
        assert set(rest) <= pids

        victim.send("resume")
        for worker in others:
            worker.send("stop")
            worker.value()
        configure_network(victim.pid, "nft -f", "delete table inet partition")
        notify("healed")
        assert senders("healed") == [victim.pid] * 2
        victim.send("stop")
        victim.value()

        assert late_events(j).items() >= {(("mail", "sent/1"), "accepted"), (("mail", "unsent/1"), "failed")}
        assert j.unfinished() == []
        audit.check(f"{event.op_id}/{n}" for event in j.read() for n in (1, 2))
