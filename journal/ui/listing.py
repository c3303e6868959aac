"""The problems that a page shows. A form's action reads the same list, to check that its remedy is still there."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

from journal._base.storage import Store
from journal._ops.reports import overview
from journal._ops.reports.depth import THOROUGH
from journal.admin import Admin, CursorStatus, Problem, Status

_ALIKE_MAX: Final = 5


def read_status(admin: Admin, store: Store | None = None) -> Status:
    """Return the status that `journal status` shows, which describes more things than `Admin.status` does.

    Pass a `store` from `for_report` to share its reads with the rest of a page.
    """
    ctx = admin._ctx  # noqa: SLF001 - no public call takes a depth
    return overview.status(store or ctx.store, ctx.now(), ctx.action_indexes, depth=THOROUGH)


def varied(problems: Iterable[Problem]) -> list[Problem]:
    """Move the repeats of each kind of problem to the end, so that many parked events can't fill the first page."""
    seen: Counter[tuple[str | None, str]] = Counter()
    first: list[Problem] = []
    repeats: list[Problem] = []
    for problem in problems:
        kind = (problem.consumer, problem.reason)
        seen[kind] += 1
        (first if seen[kind] <= _ALIKE_MAX else repeats).append(problem)
    return first + repeats


def by_consumer(status: Status) -> dict[str, list[Problem]]:
    """Return the problems of each consumer that has any."""
    found = defaultdict(list)
    for problem in status.problems:
        if problem.consumer:
            found[problem.consumer].append(problem)
    return dict(found)


def of_cursors(cursors: list[CursorStatus]) -> list[Problem]:
    """Return the problems of some cursors, which may have been read for one stream."""
    return [problem for cursor in cursors for problem in cursor.problems]
