"""The database is unreachable for several silence periods while effects without a lookup are in progress."""

import contextlib
import os
import socket
import threading
import time
from functools import partial
from unittest import mock

import journal
from journal import Committed, Intent, Retry
from tests.faults.postgres.audit import IS_FULL
from tests.support.network import Proxy
from tests.support.postgres import Cluster, sql
from tests.support.postgres_modules import import_postgres
from tests.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS

REGIONS = ("east", "north", "west")
CONCURRENCY = 8
OUTAGE_SECONDS, SILENCE_SECONDS = (60, 20) if IS_FULL else (4, 2)


def work(url: str, provider: FileProvider, own_region: str) -> None:
    """Run a region's consumer on a host of its own.

    Messages make the host stand by for the other regions, let the even mails end, let the odd ones end, and stop it.
    """
    mock.patch.object(socket, "gethostname", return_value=f"host-{os.getpid()}").start()
    import_postgres("owners").HEARTBEAT_SECONDS = SILENCE_SECONDS / 4
    started, gates = threading.Semaphore(0), [threading.Event(), threading.Event()]

    def mail(event: Committed[int]) -> int:
        started.release()
        gates[event.data % 2].wait()
        return provider.deliver(event.op_id)

    def mails(event: Committed[int]) -> list[Intent]:
        return [Intent(event.op_id, partial(mail, event), idempotent=False)]

    def consume(region: str) -> None:
        consumer = j.consumer(
            region,
            intents=mails,
            stream=region,
            start="beginning",
            concurrency=CONCURRENCY,
            ordered_by=None,
            retry=Retry(maximum=1),
        )
        consumers.enter_context(consumer)

    with journal.open(url, create=True, wait_timeout=1.5 * SILENCE_SECONDS) as j, contextlib.ExitStack() as consumers:
        consume(own_region)
        for _ in range(CONCURRENCY):
            started.acquire()
        send_to_parent("busy")
        receive_from_parent()
        if IS_FULL:  # With the short period, a slow machine can make a host silent, and its effects uncertain.
            for region in set(REGIONS) - {own_region}:
                consume(region)
        send_to_parent("standing by")
        for gate in gates:
            receive_from_parent()
            gate.set()
        receive_from_parent()


def test_outage_with_effects_in_progress_needs_no_operator(
    cluster: Cluster, proxy: Proxy, processes: Processes, provider: FileProvider
) -> None:
    """Half of the effects end during the outage, and the others a silence period after it."""
    with journal.open(cluster.url, create=True) as j:
        events = [j.append(region, n, op_id=f"{region}-{n}") for region in REGIONS for n in range(CONCURRENCY)]
        workers = [processes.start(work, proxy.url, provider, region) for region in REGIONS]
        for worker in workers:
            worker.receive()
        for worker in workers:
            worker.send("stand by")
            worker.receive()
        sql(cluster.url, f"UPDATE header SET silent_after = '{SILENCE_SECONDS} seconds'")

        with proxy.refusing():
            for worker in workers:
                worker.send("end the even mails")
            time.sleep(OUTAGE_SECONDS)
        time.sleep(1.1 * SILENCE_SECONDS)
        for worker in workers:
            worker.send("end the odd mails")
        for event in events:
            j.wait_for_cursor(event.stream, event.position, timeout=TIMEOUT_SECONDS)
        for worker in workers:
            worker.send("stop")
            worker.value()

        assert [key for key, _ in provider.received()] == sorted(event.op_id for event in events)
        assert not j.admin.status().needs_operator
        assert list(j.store.verify()) == []
        assert [entry for entry in j.store.log() if entry.fields.get("phase") == "uncertain"] == []
