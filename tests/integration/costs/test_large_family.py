"""A large family is held and released in commits of bounded size, and with work that is linear in its size.

Set `JOURNAL_FAMILY_JOBS` for a larger family, and pass `-rP` to see the counts.
"""

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from journal._runtime.group_commit import GroupCommit
from journal._runtime.handle import import_postgres
from journal._storage.lmdb.reader import Snapshot
from journal._store import Pending, Receipt
from journal.admin import Admin
from journal.app.worker import dispatcher
from tests.support.order_desk import Family, Order, OrderDesk, Setup

SMALL = 70
"""More jobs than a batch has."""
LARGE = int(os.environ.get("JOURNAL_FAMILY_JOBS", 2 * SMALL))


@dataclass
class Costs:
    """Each count is in rows and records."""

    largest_commit: int = 0
    written: int = 0
    read: int = 0


class Meter:
    """Adds the reads and commits of all journals to `costs`."""

    def __init__(self, patch: pytest.MonkeyPatch, reader: type) -> None:
        self.costs = Costs()
        for name in ("get", "scan", "scan_back"):
            patch.setattr(reader, name, self._counting_reads(getattr(reader, name)))
        patch.setattr(GroupCommit, "commit", self._counting_writes(GroupCommit.commit))

    def _counting_reads(self, read: Callable[..., list[Any]]) -> Callable[..., list[Any]]:
        def count(*arguments: Any) -> list[Any]:
            rows = read(*arguments)
            self.costs.read += len(rows)
            return rows

        return count

    def _counting_writes(self, commit: Callable[..., None]) -> Callable[..., None]:
        def count(group: GroupCommit, pendings: list[Pending], *arguments: Any) -> None:
            commit(group, pendings, *arguments)
            writes = [pending.result.write for pending in pendings if isinstance(pending.result, Receipt)]
            size = sum(len(write.rows) + len(write.records) for write in writes)
            self.costs.written += size
            self.costs.largest_commit = max(self.costs.largest_commit, size)

        return count


@pytest.fixture(autouse=True)
def _without_timed_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the worker poll only when it runs out of work. Otherwise, a slower machine would read more."""
    monkeypatch.setattr(dispatcher, "time", SimpleNamespace(monotonic=lambda: 0.0))


def shipments(ids: str, customers: str, count: int) -> list[Order]:
    return [Order(f"{ids}-{number}", "ship", f"{customers}-{number}") for number in range(count)]


def redo_the_logged_calls(desk: OrderDesk, size: int) -> None:
    hold(desk, shipments("new", "new", size))
    desk.place(*shipments("lost", "lost", size))
    assert (len(desk.received), len(desk.sent)) == (2 * size, 2 * size)


def answer_as_new(desk: OrderDesk, size: int) -> None:
    hold(desk, shipments("new", "new", size))
    desk.answer(desk.held()["new-0"], "as-new")
    desk.recover()
    assert (len(desk.received), len(desk.sent)) == (size, 2 * size)


def accept_each_as_a_logged_call(desk: OrderDesk, size: int) -> None:
    orders = shipments("new", "lost", size)
    hold(desk, orders)
    desk.accept_all()
    assert desk.received == {order.id: f"ship {order.customer}" for order in orders}
    assert len(desk.sent) == size


def hold(desk: OrderDesk, orders: list[Order]) -> None:
    desk.place(*orders)
    assert Admin(desk.app.journal).status().held == len(orders)


@pytest.mark.parametrize("release", [redo_the_logged_calls, answer_as_new, accept_each_as_a_logged_call])
@pytest.mark.parametrize(
    "store,family,is_async",
    [("lmdb", "children", False), pytest.param("postgres", "reactions", True, marks=pytest.mark.postgres)],
)
def test_larger_family_needs_no_larger_commit_and_no_more_work_per_job(
    request: pytest.FixtureRequest,
    tmp_path: Path,
    store: str,
    family: Family,
    is_async: bool,
    release: Callable[[OrderDesk, int], None],
) -> None:
    """The logs show as many lost calls as there are held jobs."""
    reader = import_postgres("reader").QueryReader if store == "postgres" else Snapshot
    meter = Meter(request.getfixturevalue("monkeypatch"), reader)

    def measure(size: int) -> Costs:
        folder = tmp_path / str(size)
        folder.mkdir()
        target = request.getfixturevalue("new_postgres_url")() if store == "postgres" else folder / "restored"
        desk = OrderDesk.after_losing(Setup(folder, family, is_async), shipments("lost", "lost", size), target)
        with contextlib.closing(desk):
            costs = meter.costs = Costs()
            release(desk, size)
            meter.costs = Costs()
        print(size, costs)
        return costs

    small = measure(SMALL)
    large = measure(LARGE)

    assert 0 < large.largest_commit <= 1.1 * small.largest_commit
    assert 0 < large.written / LARGE <= 1.1 * small.written / SMALL
    assert 0 < large.read / LARGE <= 1.2 * small.read / SMALL
