"""An operator parks events and retries them, while the two processes of the consumer are killed and frozen."""

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, NotPerformed, Retry, errors
from journal.admin import Admin
from tests.support.consumers import run_consumer
from tests.support.lines import append_line, read_lines
from tests.support.processes import KILLED, Process, Processes, crash, send_to_parent
from tests.support.provider import FileProvider
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PARKS = 200
STEPS = ("book", "mail", "ship")
EVENTS_AHEAD = 4
"""Enough unread events to occupy every thread."""
FREEZE_SECONDS = 0.05


def serve(location: str, directory: Path, concurrency: int) -> None:
    provider = FileProvider(directory / "provider")

    def run(op_id: str, step: str) -> int:
        append_line(directory / f"{op_id}.starts", step)
        if step == "mail" and not (directory / f"{op_id}.fixed").exists():
            raise NotPerformed("550")
        return provider.deliver((op_id, step))

    def intent(event: Committed, step: str) -> Intent:
        return Intent(
            event.effect_key(step),
            partial(run, event.op_id, step),
            reconcile=lambda: provider.look_up((event.op_id, step)),
            grace=0,
        )

    def intents(event: Committed) -> list[Intent]:
        time.sleep(0.002)  # This lets more parks fall between the read of an event and its first intent.
        return [intent(event, step) for step in STEPS]

    with journal.open(location, create=True, logger=RecordingLogger()) as j:
        send_to_parent("ready")
        retry = Retry(initial=0.002, maximum=0.002)
        run_consumer(
            j, "orders", intents=intents, start="beginning", concurrency=concurrency, ordered_by=None, retry=retry
        )


class Service:
    """Two processes that compete for the consumer, one sequential and one concurrent."""

    def __init__(self, processes: Processes, location: str, directory: Path) -> None:
        self._start = processes.start
        self._arguments = location, directory
        self._workers: dict[int, Process[None]] = {}
        self._random = random.Random(0)
        self._restart(1)
        self._restart(4)

    def _restart(self, concurrency: int) -> None:
        self._workers[concurrency] = self._start(serve, *self._arguments, concurrency)
        self._workers[concurrency].receive()

    @contextlib.contextmanager
    def fault(self, number: int) -> Iterator[None]:
        """Kill or freeze a process during some of the operator's actions."""
        concurrency = (1, 4)[number // 20 % 2]
        if number % 20 == 19:
            assert self._workers[concurrency].kill() == KILLED
            yield  # The other process has to take over.
            self._restart(concurrency)
        elif number % 4 == 0:
            time.sleep(self._random.uniform(0, FREEZE_SECONDS))
            worker = self._workers[concurrency]
            worker.stop()
            thaw = threading.Timer(FREEZE_SECONDS, worker.resume)  # The process may hold the writer lock.
            thaw.start()
            yield
            thaw.join()
        else:
            yield


def try_park(admin: Admin, position: int) -> bool:
    try:
        admin.park_event("orders", position, actor="eve", reason="wrong address")
    except (ValueError, errors.EffectConflictError):  # It has not failed yet, or an attempt is in progress.
        time.sleep(0.01)
        return False
    return True


def have_run(admin: Admin, through: int) -> bool:
    """Return whether the parked events up to a position have run, and request a retry of those that need one."""
    left = [each for each in admin.status().cursors[0].parked if each.position and each.position <= through]
    for each in left:
        if each.action != "retry":
            admin.retry_consumer("orders", position=each.position, actor="eve", reason="fixed")
    time.sleep(0.1)
    return not left


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_parked_events_start_nothing_and_run_once_when_retried(
    processes: Processes, tmp_path: Path, request: pytest.FixtureRequest, store: str
) -> None:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else str(tmp_path / "journal")
    positions: list[int] = []
    starts_at_park = []
    with journal.open(location, create=True) as j:
        admin, service = j.admin, Service(processes, location, tmp_path)
        for number in range(PARKS):
            while len(positions) < min(number + EVENTS_AHEAD, PARKS):
                positions.append(j.append("orders", 1, op_id=str(len(positions))).position)
            with service.fault(number):
                wait_until(partial(try_park, admin, positions[number]))
                starts_at_park.append(read_lines(tmp_path / f"{number}.starts"))
                (tmp_path / f"{number}.fixed").touch()
        (tmp_path / "last.fixed").touch()
        j.wait_for_cursor("orders", j.append("orders", 1, op_id="last").position)

        assert [read_lines(tmp_path / f"{number}.starts") for number in range(PARKS)] == starts_at_park
        assert [each.position for each in admin.status().cursors[0].parked] == positions

        for number in range(PARKS):
            admin.retry_consumer("orders", position=positions[number], actor="eve", reason="fixed")
            with service.fault(number):
                if number % 20 == 19:
                    wait_until(partial(have_run, admin, positions[number]))
        processes.end()
        assert list(j.store.verify()) == []

    provider = FileProvider(tmp_path / "provider")
    assert {provider.requests((str(number), step)) for number in range(PARKS) for step in STEPS} == {1}


def crash_at_poison(location: Path) -> None:
    def intents(event: Committed) -> list[Intent]:
        return crash() if event.op_id == "poison" else []

    with journal.open(location, create=True) as j:
        run_consumer(j, "orders", intents=intents)


def test_retry_that_kills_its_process_is_given_up(processes: Processes, tmp_path: Path) -> None:
    location = tmp_path / "journal"
    with journal.open(location, create=True) as j:
        admin, position = j.admin, j.append("orders", 1, op_id="poison").position
        worker = processes.start(serve, str(location), tmp_path, 1)
        wait_until(partial(try_park, admin, position))
        worker.kill()
        admin.retry_consumer("orders", position=position, actor="eve", reason="fixed")
        for _ in range(2):
            assert processes.start(crash_at_poison, location).wait() == KILLED

        processes.start(crash_at_poison, location)

        j.wait_for_cursor("orders", j.append("orders", 1, op_id="next").position)
        (parked,) = admin.status().cursors[0].parked
        assert parked.action == "failed"
        assert "has died 3 times" in parked.error
