"""Compares what a run has left with the providers' books and with the status."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from journal import Leftover
from journal._base.format.records import UNCERTAIN
from tests.faults.simulation.batches.books import Book
from tests.faults.simulation.batches.rows import Row

if TYPE_CHECKING:
    from tests.faults.simulation.batches.workload import BatchSimulation

IN_DOUBT_MAX: Final = 16
"""The in-doubt limit of a run with up to eight workers."""
CORRECTED: Final = "requests for a correction after one for an earlier version"
CONFLICTS: Final = "corrections that were left as conflicts"
AT_LIMIT: Final = "runs that ended with 16 uncertain effects"
EXITS: Final = "runs that would exit with {}"


class Checks:
    """The checks of one simulation. `Book` itself checks that nothing is done twice."""

    def __init__(self, sim: BatchSimulation) -> None:
        self._sim = sim
        self._admin = sim.observer.admin
        self._first_destinations: dict[Any, str] = {}
        sim.coverage.update(dict.fromkeys([CORRECTED, CONFLICTS, AT_LIMIT, *map(EXITS.format, (0, 1, 75))], 0))

    def note_request(self, book: Book, destination: str) -> None:
        self._sim.coverage[CORRECTED] += self._first_destinations.setdefault(book.key, destination) != destination

    def check_left(self, left: Sequence[Leftover], versions: dict[Row, int]) -> None:
        """Check any result. `versions` has the number of each row's events when its call began."""
        sim = self._sim
        for item in left:
            row = sim.rows.get(item.stream)
            is_known = row and item.position in row.positions and item.op_id == str(row.positions.index(item.position))
            sim.check(is_known, "leftover names a wrong event", item)
        listed = {item.stream for item in left}
        for row, count in versions.items():
            # If another run has appended a version in the meantime, it is that run's job to report the row.
            if count == len(row.positions) and row.stream not in listed:
                sim.check(self._is_finished(row), "unfinished row is missing from left", row, left)
        sim.coverage[CONFLICTS] += any(item.state == "conflict" for item in left)
        sim.coverage[AT_LIMIT] += self._count_uncertain() >= IN_DOUBT_MAX
        sim.coverage[EXITS.format(1 if any(item.needs_operator for item in left) else 75 if left else 0)] += 1

    def _is_finished(self, row: Row) -> bool:
        """Return whether a row is done, or whether a handler or the operator has ended it."""
        book = row.first_undone()
        if book is None:
            return True
        destinations = [version[book.action] for version in row.versions[: len(row.positions)]]
        dismissed = self._sim.operator.dismissed
        is_dismissed = any(
            position in dismissed and destination == destinations[-1]
            for position, destination in zip(row.positions, destinations, strict=True)
        )
        return is_dismissed or book.is_compensated

    def check_status(self, left: Sequence[Leftover]) -> None:
        """Check the result of a call that nothing has run beside."""
        status = self._admin.status()
        is_needed = any(item.needs_operator for item in left)
        alarms = [problem.summary for problem in status.problems if problem.needs_operator]
        self._sim.check(status.needs_operator == is_needed, "status disagrees with left", alarms, left)

    def check_between_runs(self) -> None:
        reasons = {problem.reason for problem in self._admin.status().problems}
        self._sim.check(reasons.isdisjoint(("stopped", "unattended")), "status misses a process between runs", reasons)

    def check_healthy_rows(self, left: Sequence[Leftover]) -> None:
        """Check that several runs without a fault have finished each row that has no obstacle of its own."""
        if self._count_uncertain() < IN_DOUBT_MAX:
            for item in left:
                self._sim.check(self._has_obstacle(item), "healthy row never finishes", item)

    def check_only_operator_can_help(self, left: Sequence[Leftover]) -> None:
        """Check what several runs have left after every row was repaired."""
        alarming = {item.stream for item in left if item.needs_operator}
        is_at_limit = self._count_uncertain() >= IN_DOUBT_MAX
        for item in left:
            is_alarming = item.stream in alarming or (is_at_limit and alarming)
            self._sim.check(is_alarming, "row never finishes, but doesn't ask for an operator", item)

    def _has_obstacle(self, item: Leftover) -> bool:
        row, operator = self._sim.rows[item.stream], self._sim.operator
        is_set_aside = any(each in operator.dismissed or operator.has_parked(each) for each in row.positions)
        is_blocked = any(self._blocks(row, book) for book in row.books)
        return row.has_bug or is_blocked or is_set_aside

    def _blocks(self, row: Row, book: Book) -> bool:
        """Return whether a provider keeps a row from finishing. Its rejection of an old version doesn't."""
        wanted = row.wanted(book)
        is_failing = wanted in book.troubles or set(book.troubles.values()) - {"rejects"}
        if is_failing or book.is_compensated or book.done not in ([], [wanted]):
            return True
        # An effect that recovers by itself can only stay in doubt if it has been rejected or has given up.
        may_stay_in_doubt = book.kind in ("bare", "continued") or book.troubles or len(row.positions) > 1
        return bool(may_stay_in_doubt) and self._sim.operator.is_in_doubt(book)

    def _count_uncertain(self) -> int:
        return sum(self._is_uncertain(book) for row in self._sim.rows.values() for book in row.books)

    def _is_uncertain(self, book: Book) -> bool:
        records = self._sim.audit.events[book.key]
        return bool(records) and records[-1].record.phase is UNCERTAIN
