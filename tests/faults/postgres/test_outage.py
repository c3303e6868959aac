"""The database is unreachable for several silence periods while effects without a lookup are in progress."""

import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

import journal
from journal._runtime.handle import import_postgres
from journal.admin import Admin
from tests.faults.postgres.audit import IS_FULL
from tests.support.network import Proxy
from tests.support.postgres import Cluster, sql
from tests.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.provider import FileProvider
from tests.support.threads import wait_until

HOSTS, SLOTS = 3, 8
OUTAGE_SECONDS, SILENCE_SECONDS = (60, 20) if IS_FULL else (4, 2)


def mail_app(url: str, provider: FileProvider, pause: Callable[[int], object]) -> tuple[journal.App, Any]:
    app = journal.App(url, concurrency=SLOTS, wait_timeout=1.5 * SILENCE_SECONDS)

    @app.effect
    def mail(number: int) -> int:
        pause(number)
        return provider.deliver(str(number))

    return app, app.handler(name="notify")(lambda number: mail(number))  # noqa: PLW0108 - a handler, not an effect


def work(url: str, provider: FileProvider) -> None:
    """Run a worker on a host of its own. Messages let the even mails end, let the odd ones end, and stop it."""
    mock.patch.object(socket, "gethostname", return_value=f"host-{os.getpid()}").start()
    import_postgres("owners").HEARTBEAT_SECONDS = SILENCE_SECONDS / 4
    started, gates = threading.Semaphore(0), [threading.Event(), threading.Event()]

    def pause(number: int) -> None:
        started.release()
        gates[number % 2].wait()

    app, _ = mail_app(url, provider, pause)
    with contextlib.closing(app), app.worker():
        for _ in range(SLOTS):
            started.acquire()
        send_to_parent("busy")
        for gate in gates:
            receive_from_parent()
            gate.set()
        receive_from_parent()


def test_outage_with_effects_in_progress_needs_no_operator(
    cluster: Cluster, proxy: Proxy, processes: Processes, provider: FileProvider
) -> None:
    """Half of the effects end during the outage, and the others a silence period after it."""
    app, notify = mail_app(cluster.url, provider, lambda _: None)
    with contextlib.closing(app):
        jobs = notify.submit_all((str(number), number) for number in range(HOSTS * SLOTS))
        workers = [processes.start(work, proxy.url, provider) for _ in range(HOSTS)]
        for worker in workers:
            worker.receive()
        sql(cluster.url, f"UPDATE header SET silent_after = '{SILENCE_SECONDS} seconds'")

        with proxy.refusing():
            for worker in workers:
                worker.send("end the even mails")
            time.sleep(OUTAGE_SECONDS)
        time.sleep(1.1 * SILENCE_SECONDS)
        for worker in workers:
            worker.send("end the odd mails")
        wait_until(lambda: all(job.info().status == "completed" for job in jobs), is_expensive=True)
        for worker in workers:
            worker.send("stop")
            worker.value()

        assert [key for key, _ in provider.received()] == sorted(job.id for job in jobs)
        assert not Admin(app.journal).status().needs_operator
        assert list(app.journal.verify()) == []
        if IS_FULL:  # With the short period, a slow machine can make a worker silent until its success arrives.
            assert [entry for entry in app.journal.log() if entry.fields.get("status") == "parked"] == []
