"""The database accepts no commit for eight seconds, while running jobs reach a rate limit one after another."""

import contextlib
import threading
import time
from typing import Any

import journal
from tests.support.postgres import Cluster, connect
from tests.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.threads import TIMEOUT_SECONDS

WORKERS, SLOTS, STALL_SECONDS = 3, 4, 8


def sending_app(url: str, wait_for_turn: Any) -> tuple[journal.App, Any]:
    app = journal.App(url, concurrency=SLOTS)

    @app.effect(limit=app.limit("provider", rate=(2, 1)), retry=journal.Retry(attempts=1))
    def send(number: int) -> float:
        return time.time()

    @app.handler
    def notify(number: int) -> float:
        wait_for_turn(number)
        return send(number)

    return app, notify


def work(url: str) -> None:
    """Run a worker. Its first jobs wait for the message that the stall has begun."""
    started, has_stalled = threading.Semaphore(0), threading.Event()

    def wait_for_turn(number: int) -> None:
        if not has_stalled.is_set():
            started.release()
            has_stalled.wait()
            time.sleep(0.6 * number)

    app, _ = sending_app(url, wait_for_turn)
    with contextlib.closing(app), app.worker():
        for _ in range(SLOTS):
            started.acquire()
        send_to_parent("busy")
        receive_from_parent()
        has_stalled.set()
        receive_from_parent()


def test_provider_sees_no_burst_after_a_stall(cluster: Cluster, processes: Processes) -> None:
    app, notify = sending_app(cluster.url, None)
    with contextlib.closing(app):
        jobs = notify.submit_all((str(number), number) for number in range(WORKERS * SLOTS))
        workers = [processes.start(work, cluster.url) for _ in range(WORKERS)]
        for worker in workers:
            worker.receive()

        with connect(cluster.url) as connection, connection.transaction():
            connection.execute("LOCK TABLE writer_lock")
            for worker in workers:
                worker.send("stalled")
            time.sleep(STALL_SECONDS)
            stall_ended_at = time.time()

        times = sorted(job.result(TIMEOUT_SECONDS) for job in jobs)
        for worker in workers:
            worker.send("stop")

    assert times[0] > stall_ended_at
    # Half of the period is allowed for the jitter of a busy machine.
    assert min(third - first for first, third in zip(times, times[2:], strict=False)) > 0.5
