"""Kill a background worker around each commit of its reactions, including those that create and claim a job at once."""

import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Any

import msgspec
import pytest

from journal import App, Committed, NotPerformed, Retry
from journal.app.worker import dispatcher
from tests.faults.crash.support.breakpoints import at_each_commit
from tests.faults.crash.support.service import Workspace
from tests.support.processes import KILLED, Processes, crash
from tests.support.provider import FileProvider, message_id
from tests.support.threads import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ORDERS = ("a", "b")


class Placed(msgspec.Struct):
    pass


def provider(workspace: Workspace) -> FileProvider[str]:
    return FileProvider(workspace.path.with_name("mail"), "authoritative", message_id)


@contextlib.contextmanager
def service(workspace: Workspace) -> Iterator[tuple[App, Any]]:
    """Provide an app and its reaction, whose job is parked by the first crash that counts as a failure."""
    with contextlib.closing(App(workspace.path, events=Placed, grace=0, concurrency=4)) as app:

        @app.effect
        def send(order: str) -> str:
            return provider(workspace).deliver(order)

        @send.reconcile
        def find(order: str) -> str:
            if (message := provider(workspace).find(order)) is None:
                raise NotPerformed("not found")
            return message

        @app.reaction(Placed, retry=Retry(attempts=1))
        def confirm(event: Committed[Placed]) -> None:
            if event.op_id == "poison":
                crash()
            send(event.op_id)

        yield app, confirm


def serve(workspace: Workspace, orders: tuple[str, ...] = ORDERS) -> None:
    """Place each order while the completion of the previous one is waiting."""
    vars(dispatcher)["LINGER_SECONDS"] = 3600
    with service(workspace) as (app, _), app.worker():
        worker: Any = next(iter(app._opener.workers))
        wait_until(lambda: worker._services.queue.head)  # The first survey allows direct claims.
        for order in orders:
            app.journal.append("orders", Placed(), op_id=order)
            wait_until(partial(provider(workspace).deliveries, order))
            wait_until(lambda: worker._lingering)


def finish(workspace: Workspace, orders: tuple[str, ...] = ORDERS) -> list[tuple[str, int]]:
    """Place the orders again as their client would, run all jobs, and return the status and failures of each."""
    with service(workspace) as (app, confirm):
        app.recover()
        events = [app.journal.append("orders", Placed(), op_id=order) for order in orders]
        app.recover()
        assert list(app.journal.verify()) == []
        return [(job.status, job.failures) for job in (confirm.job(event).info() for event in events)]


def test_worker_killed_at_any_commit_delivers_once_and_parks_no_job(processes: Processes, workspace: Workspace) -> None:
    finish(workspace, ())

    for crashed, _ in at_each_commit(processes, workspace, serve):
        assert finish(crashed) == [("completed", 0)] * len(ORDERS)
        assert [len(provider(crashed).deliveries(order)) for order in ORDERS] == [1, 1]


def test_job_that_kills_its_worker_does_not_involve_the_completion_that_was_waiting(
    processes: Processes, workspace: Workspace
) -> None:
    assert processes.start(serve, workspace, ("a", "poison")).wait() == KILLED

    with service(workspace) as (app, confirm):
        event = app.journal.append("orders", Placed(), op_id="a")
        assert confirm.job(event).info().status == "completed"
