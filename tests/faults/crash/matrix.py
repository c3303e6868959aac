"""The expected result for each crash window and kind of provider.

In each case, one process per entry of `crash_points` works on the same operation and is killed. Two more processes then
recover. `test_matrix.py` runs the table.
"""

from typing import Literal, NamedTuple

from tests.faults.crash.support.service import ProviderFailure
from tests.support.provider import Kind

Point = Literal[
    "after append",
    "before delivery",
    "after delivery",
    "after lookup",
    "effect_accepted",
    "effect_uncertain",
    "effect_failed",
    "effect_unresolved",
]
"""A point in the sample service, or the log event that directly follows a commit."""


class Window(NamedTuple):
    """A sequence of crashes. `failure` applies to the first process only."""

    crash_points: tuple[Point, ...]
    failure: ProviderFailure | None = None


class Case(NamedTuple):
    """An expected result.

    The provider counts `requests` and `deliveries`; `first` and `second` are recovery counts.
    """

    number: int
    window: str
    provider: Kind
    attempts: int
    requests: int
    deliveries: int
    phase: Literal["accepted", "uncertain"]
    via: Literal["run", "reconcile"]
    history: str
    first: dict[str, int]
    second: dict[str, int]


WINDOWS = {
    "append": Window(("after append",)),  # after `append`
    "intent": Window(("before delivery",)),  # after the intent
    "provider": Window(("after delivery",)),  # after delivery
    "outcome": Window(("effect_accepted",)),  # after the outcome
    "lookup hit": Window(("after delivery", "after lookup")),  # in `reconcile`, after a hit
    "lookup miss": Window(("before delivery", "after lookup")),  # in `reconcile`, after a miss
    "again": Window(("after delivery", "after delivery")),  # after a repeated request
    "uncertain": Window(("before delivery", "effect_uncertain")),  # after recording `uncertain`
    "absence": Window(("before delivery", "before delivery")),  # after the second intent
    "rejected": Window(("effect_failed",), failure="rejects"),  # after a rejected request
    "broken": Window(("effect_unresolved",), failure="disconnects"),  # after a lost response
}

RAN, REUSED, RECONCILED, UNCERTAIN = {"ran": 1}, {"reused": 1}, {"reconciled": 1}, {"uncertain": 1}
TWICE = "intent, intent, accepted"
PROVED = "intent, failed, intent, accepted"

CASES = [
    Case(1, "append", "deduplicating", 1, 1, 1, "accepted", "run", "intent, accepted", RAN, REUSED),
    Case(2, "append", "queryable", 1, 1, 1, "accepted", "run", "intent, accepted", RAN, REUSED),
    Case(3, "append", "authoritative", 1, 1, 1, "accepted", "run", "intent, accepted", RAN, REUSED),
    Case(4, "intent", "deduplicating", 2, 1, 1, "accepted", "run", TWICE, RAN, REUSED),
    Case(5, "intent", "queryable", 1, 0, 0, "uncertain", "reconcile", "intent, uncertain", UNCERTAIN, UNCERTAIN),
    Case(6, "intent", "authoritative", 2, 1, 1, "accepted", "run", PROVED, RAN, REUSED),
    Case(7, "provider", "deduplicating", 2, 2, 1, "accepted", "run", TWICE, RAN, REUSED),
    Case(8, "provider", "queryable", 1, 1, 1, "accepted", "reconcile", "intent, accepted", RECONCILED, REUSED),
    Case(9, "provider", "authoritative", 1, 1, 1, "accepted", "reconcile", "intent, accepted", RECONCILED, REUSED),
    Case(10, "outcome", "deduplicating", 1, 1, 1, "accepted", "run", "intent, accepted", REUSED, REUSED),
    Case(11, "outcome", "queryable", 1, 1, 1, "accepted", "run", "intent, accepted", REUSED, REUSED),
    Case(12, "outcome", "authoritative", 1, 1, 1, "accepted", "run", "intent, accepted", REUSED, REUSED),
    Case(13, "lookup hit", "queryable", 1, 1, 1, "accepted", "reconcile", "intent, accepted", RECONCILED, REUSED),
    Case(14, "lookup hit", "authoritative", 1, 1, 1, "accepted", "reconcile", "intent, accepted", RECONCILED, REUSED),
    Case(15, "again", "deduplicating", 3, 3, 1, "accepted", "run", "intent, intent, intent, accepted", RAN, REUSED),
    Case(16, "lookup miss", "queryable", 1, 0, 0, "uncertain", "reconcile", "intent, uncertain", UNCERTAIN, UNCERTAIN),
    Case(17, "lookup miss", "authoritative", 2, 1, 1, "accepted", "run", PROVED, RAN, REUSED),
    Case(18, "uncertain", "queryable", 1, 0, 0, "uncertain", "reconcile", "intent, uncertain", UNCERTAIN, UNCERTAIN),
    Case(
        19,
        "absence",
        "authoritative",
        3,
        1,
        1,
        "accepted",
        "run",
        "intent, failed, intent, failed, intent, accepted",
        RAN,
        REUSED,
    ),
    Case(20, "rejected", "deduplicating", 2, 1, 1, "accepted", "run", PROVED, RAN, REUSED),
    Case(21, "rejected", "queryable", 2, 1, 1, "accepted", "run", PROVED, RAN, REUSED),
    Case(22, "rejected", "authoritative", 2, 1, 1, "accepted", "run", PROVED, RAN, REUSED),
    Case(23, "broken", "queryable", 1, 1, 1, "accepted", "reconcile", "intent, released, accepted", RECONCILED, REUSED),
    Case(
        24,
        "broken",
        "authoritative",
        1,
        1,
        1,
        "accepted",
        "reconcile",
        "intent, released, accepted",
        RECONCILED,
        REUSED,
    ),
]
