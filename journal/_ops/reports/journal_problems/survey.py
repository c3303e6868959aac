"""What the collectors of one status share."""

from __future__ import annotations

import msgspec

from journal._base.storage import Store
from journal._engine.consumers.repairs.cursor_actions import Indexes
from journal._engine.effects import ledger
from journal._ops.reports.depth import Depth
from journal.values.admin import Status
from journal.values.problems import Problem


class Survey(msgspec.Struct, frozen=True):
    """The input of a collector.

    Attributes:
        facts: The status, which doesn't have its problems yet.
        uncertain: The effects that `facts.uncertain` counts.
        scripts: The cursors of `recover` with `keep_going`. Nobody watches the metrics of a script, so everything that
            it won't finish by itself needs an operator, even if it blocks nothing.
        lists: The cursors of `run_rows`, which report the effects of their rows themselves.
    """

    store: Store
    now: int
    indexes: Indexes
    depth: Depth
    facts: Status
    uncertain: list[ledger.State]
    scripts: frozenset[str]
    lists: frozenset[str]


def omitted(count: int) -> list[str]:
    """Return the paragraph that follows a problem's rows if they leave out `count` things."""
    return [f"... and {count:,} more, which `journal status --full` lists."] if count > 0 else []


def unlisted(reason: str, count: int, noun: str, *, needs_operator: bool) -> list[Problem]:
    """Return a problem for the things that a status only counts, if there are any."""
    summary = f"Further {noun} that aren't described here ({count:,})"
    return (
        [Problem(reason, summary, needs_operator, count, advice="`journal status --full` lists them.")]
        if count > 0
        else []
    )
