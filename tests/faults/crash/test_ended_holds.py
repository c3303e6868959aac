"""Kill a process at each commit with which it releases a family that is held after a restore."""

import contextlib
import itertools
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from journal._runtime.group_commit import GroupCommit
from journal.app._engine.services import hold_notices
from journal.testing import ManualClock
from tests.faults.crash.support.injection import CrashInjector, around
from tests.support.order_desk import Order, OrderDesk, Setup
from tests.support.processes import KILLED, Processes

pytestmark = pytest.mark.slow

HOUR = 3600
LOST = Order("lost", "ship", "ann")
GUILTY = Order("lost", "refund", "ann")
RENAMED = Order("renamed", "ship", "ann")
INNOCENT = [Order(customer, "ship", customer) for customer in ("bob", "cy", "dee")]
Release = Callable[[OrderDesk], None]


def redo_the_logged_call(desk: OrderDesk) -> None:
    desk.place(LOST)


def answer_as_new(desk: OrderDesk) -> None:
    if job := desk.held().get("bob"):
        desk.answer(job, "as-new")
    desk.recover()


def accept_the_renamed_call(desk: OrderDesk) -> None:
    if job := desk.held().get("renamed"):
        desk.answer(job, True)
    desk.recover()


def open_desk(folder: Path, hours_later: int) -> OrderDesk:
    clock = ManualClock()
    clock.advance(hours_later * HOUR)
    return OrderDesk(Setup(folder, "reactions"), folder / "restored", clock)


def hold(folder: Path, orders: list[Order]) -> None:
    with contextlib.closing(OrderDesk.after_losing(Setup(folder, "reactions"), [LOST], folder / "restored")) as desk:
        desk.place(*orders)
        assert len(desk.held()) == len(orders)


def release_and_crash(folder: Path, release: Release, crash_at: int) -> None:
    injector = CrashInjector(crash_at)
    around(GroupCommit, "commit", injector, lambda *_: "commit")
    hold_notices.BATCH_JOBS = 2  # type: ignore[attr-defined]  # A few jobs then need several batches, in this process only.
    with contextlib.closing(open_desk(folder, hours_later=1)) as desk, injector.armed():
        release(desk)


def finish(folder: Path, release: Release) -> tuple[list[str], list[str]]:
    """Repeat a release that was not stored. Return what the provider has done, and the jobs that are still held."""
    with contextlib.closing(open_desk(folder, hours_later=2)) as desk:
        release(desk)
        desk.recover(HOUR)
        assert list(desk.app.journal.verify()) == []
        assert {job.status for job in desk.app.jobs() if not job.is_held} == {"completed"}
        return sorted(desk.sent), list(desk.held())


@pytest.mark.parametrize(
    "release,others,still_held",
    [
        (redo_the_logged_call, [], []),
        (answer_as_new, [GUILTY], ["lost"]),
        (accept_the_renamed_call, [RENAMED], []),
    ],
    ids=["redone", "as-new", "accepted"],
)
def test_kill_during_a_release_strands_no_job_and_repeats_no_call(
    processes: Processes, tmp_path: Path, release: Release, others: list[Order], still_held: list[str]
) -> None:
    prepared = tmp_path / "prepared"
    prepared.mkdir()
    processes.run(hold, prepared, [*INNOCENT, *others])

    for point in itertools.count(1):
        folder = shutil.copytree(prepared, tmp_path / str(point))
        process = processes.start(release_and_crash, folder, release, point)
        if process.wait() != KILLED:
            process.value()
            break
        processes.release(process)
        expected = ["ship ann", "ship bob", "ship cy", "ship dee"], still_held
        assert processes.run(finish, folder, release) == expected, f"after a kill at point {point}"
        shutil.rmtree(folder)

    assert point > 2 * len(INNOCENT)
