"""Run a consumer and the reaction that replaces it at the same time, and kill either one."""

import contextlib
import pathlib
from collections.abc import Callable
from typing import Any

import pytest

import journal
from journal import App, current_attempt
from journal.admin import Admin
from tests.faults.crash.support.breakpoints import at_each_commit
from tests.faults.crash.support.service import Workspace
from tests.support.handover import DeclinedError, Placed, declare_reaction, intents_for
from tests.support.processes import KILLED, Processes, receive_from_parent, send_to_parent
from tests.support.provider import FileProvider, message_id
from tests.support.threads import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ORDERS = ("declined", "paid")


class FileProviders:
    """The bank and the courier. A process stops at the point `pause_at` of the paid order, until it is killed."""

    def __init__(self, directory: str, pause_at: str | None = None) -> None:
        self.bank = FileProvider(pathlib.Path(directory, "bank"), "authoritative", message_id)
        self.courier = FileProvider(pathlib.Path(directory, "courier"), "deduplicating", message_id)
        self._pause_at = pause_at

    def charge(self, order: str) -> str:
        if order == "declined":
            raise DeclinedError
        return self._deliver(self.bank, order, "charge")

    def find_charge(self, order: str) -> str | None:
        return self.bank.look_up((order, current_attempt().idempotency_key))

    def ship(self, order: str) -> str:
        return self._deliver(self.courier, order, "shipment")

    def _deliver(self, provider: FileProvider[str], order: str, name: str) -> str:
        self._reach(f"before the {name}")
        proof = provider.deliver((order, current_attempt().idempotency_key))
        self._reach(f"after the {name}")
        return proof

    def _reach(self, point: str) -> None:
        if point == self._pause_at:
            send_to_parent(point)
            receive_from_parent()

    def check(self) -> None:
        """Check that only the paid order was charged and shipped, each once and under one idempotency key."""
        for provider in (self.bank, self.courier):
            assert [order for (order, _), _ in provider.received()] == ["paid"]


def prepare(location: Any) -> None:
    with journal.open(location, events=Placed) as j:
        j.recover("orders", intents=lambda _: [])
        j.save_cursor("on/orders", j.cursor("orders"))
        for order in ORDERS:
            j.append("orders", Placed(5), op_id=order)


def consumer(location: Any, providers: FileProviders) -> bool:
    """Run the old release once, and return whether it has finished every order."""
    with journal.open(location, events=Placed, grace=0, wait_timeout=0.05) as j:
        return j.recover("orders", intents=intents_for(providers)).stopped is None


def reaction(location: Any, providers: FileProviders) -> bool:
    """Run the new release once, and return whether it has finished every order."""
    with contextlib.closing(App(location, events=Placed, grace=0)) as app:
        declare_reaction(app, providers)
        app.recover()
        return has_finished(app)


def has_finished(app: App) -> bool:
    return sorted(job.status for job in Admin(app.journal).jobs(handler="orders").jobs) == ["completed", "failed"]


def run_consumer(workspace: Workspace) -> bool:
    return consumer(workspace.path, FileProviders(workspace.directory))


def run_reaction(workspace: Workspace) -> bool:
    return reaction(workspace.path, FileProviders(workspace.directory))


@pytest.mark.parametrize("killed, other", [(run_consumer, run_reaction), (run_reaction, run_consumer)])
def test_release_killed_at_any_commit_is_continued_by_the_other(
    processes: Processes, workspace: Workspace, killed: Callable[[Workspace], bool], other: Callable[[Workspace], bool]
) -> None:
    prepare(workspace.path)

    for crashed, _ in at_each_commit(processes, workspace, killed, meanwhile=other):
        assert other(crashed)
        FileProviders(crashed.directory).check()


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def location(request: pytest.FixtureRequest, workspace: Workspace) -> Any:
    return workspace.path if request.param == "lmdb" else request.getfixturevalue("empty_postgres_journal")


POINTS = ["before the charge", "after the charge", "after the shipment"]


@pytest.mark.parametrize("point", POINTS)
def test_worker_waits_for_a_consumer_and_continues_once_it_is_killed(
    processes: Processes, workspace: Workspace, location: Any, point: str
) -> None:
    providers = FileProviders(workspace.directory)
    prepare(location)
    old = processes.start(consumer, location, FileProviders(workspace.directory, point))
    assert old.receive() == point

    with contextlib.closing(App(location, events=Placed, grace=0)) as app:
        declare_reaction(app, providers)
        with app.worker():
            wait_until(lambda: any(job.reason == "in-flight" for job in Admin(app.journal).jobs(handler="orders").jobs))
            assert old.kill() == KILLED
            wait_until(lambda: has_finished(app))

    assert consumer(location, providers)
    providers.check()


@pytest.mark.parametrize("point", POINTS)
def test_consumer_stops_at_a_running_job_and_continues_once_it_is_killed(
    processes: Processes, workspace: Workspace, location: Any, point: str
) -> None:
    providers = FileProviders(workspace.directory)
    prepare(location)
    new = processes.start(reaction, location, FileProviders(workspace.directory, point))
    assert new.receive() == point

    assert not consumer(location, providers)
    assert new.kill() == KILLED
    wait_until(lambda: consumer(location, providers))

    wait_until(lambda: reaction(location, providers))
    providers.check()
