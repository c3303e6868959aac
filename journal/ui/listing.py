"""The problems that a page shows. A form's action reads the same list, to check that its remedy is still there."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

from starlette.exceptions import HTTPException

from journal._base.storage import Store
from journal._ops.reports import overview
from journal._ops.reports.depth import COMPLETE, THOROUGH
from journal.admin import Admin, CursorStatus, Problem, Remedy, Status
from journal.ui.fields import Fields, required
from journal.ui.remedies import fingerprint

STALE: Final = "This page is out of date, so nothing was changed. Reload it and check again."
_ALIKE_MAX: Final = 5


def read_status(admin: Admin, query: Fields, store: Store | None = None) -> Status:
    """Return the status that `journal status` shows, or with `full` in the query, that of `journal status --full`.

    Pass a `store` from `for_report` to share its reads with the rest of a page.
    """
    ctx = admin._ctx  # noqa: SLF001 - no public call takes a depth
    return overview.status(store or ctx.store, ctx.now(), ctx.action_indexes, COMPLETE if "full" in query else THOROUGH)


def find_remedy(admin: Admin, query: Fields, status: Status) -> tuple[Problem, Remedy]:
    """Return the remedy whose fingerprint is in the query, if the list that has shown it still offers it."""
    wanted = required(query, "remedy")
    for problem in of_cursors(admin.consumers(stream=query["stream"])) if "stream" in query else status.problems:
        for remedy in problem.remedies:
            if fingerprint(status, problem, remedy) == wanted:
                return problem, remedy
    raise HTTPException(409, STALE)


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
