"""The list that the script works through. Each row is a stream, with an event for each of its versions."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from journal import Committed, Intent
from tests.faults.simulation.batches.books import GRACE_SECONDS, KINDS, Book, RejectedError
from tests.support.stubs import Boom

if TYPE_CHECKING:
    from tests.faults.simulation.batches.workload import BatchSimulation

ACTIONS: Final = ("pay", "mail")
TROUBLES: Final = ("rejects", "rejects", "defers", "defers", "loses requests", "loses replies")
VERSIONS_MAX: Final = 3


class Row:
    """One row, whose effects keep their keys in all its versions.

    Attributes:
        versions: The destination of each action, in each version that the list has had.
        positions: The positions of the versions that have been appended.
        has_bug: Whether `intents` raises for it.
    """

    def __init__(self, sim: BatchSimulation, stream: str) -> None:
        self.stream = stream
        actions = ACTIONS[: sim.random.choice((1, 2))]
        self.books = [Book(sim, stream, action, sim.random.choice(sim.kinds)) for action in actions]
        self.positions: list[int] = []
        self.has_bug = sim.chance(sim.trouble_share / 4)
        self._sim = sim
        self._has_handler = sim.chance(sim.handler_share)
        self.versions = [{book.action: self._new_destination(book, 0) for book in self.books}]

    def __repr__(self) -> str:
        return self.stream

    def _new_destination(self, book: Book, version: int) -> str:
        destination = f"{book.action}-address-{version}"
        if self._sim.chance(self._sim.trouble_share):
            book.troubles[destination] = self._sim.random.choice(TROUBLES)
        return destination

    def correct(self) -> None:
        """Change one destination in the list, whatever has become of the old one."""
        if len(self.versions) < VERSIONS_MAX:
            troubled = [book for book in self.books if self.versions[-1][book.action] in book.troubles]
            book = self._sim.random.choice(troubled or self.books)
            self.versions.append(self.versions[-1] | {book.action: self._new_destination(book, len(self.versions))})
            self._sim.log(f"{self} is corrected to {self.versions[-1]}")

    def repair(self) -> None:
        """End all its troubles except for rejections."""
        self.has_bug = False
        for book in self.books:
            book.troubles = {each: trouble for each, trouble in book.troubles.items() if trouble == "rejects"}

    def wanted(self, book: Book) -> str:
        """Return the destination in the last version that has been appended."""
        return self.versions[len(self.positions) - 1][book.action]

    def first_undone(self) -> Book | None:
        return next((book for book in self.books if book.done != [self.wanted(book)]), None)

    def may_be_hopeless(self) -> bool:
        """Return whether it may have an event that no retry can finish, once it has been repaired."""
        return len(self.positions) > 1 or any(book.troubles for book in self.books)

    def intents(self, event: Committed) -> list[Intent]:
        if self.has_bug:
            raise Boom("bug in intents")
        return [self._intent(book, event.data[book.action]) for book in self.books]

    def _intent(self, book: Book, destination: str) -> Intent:
        options: dict[str, Any] = {"request": destination, "permanent": RejectedError, "grace": GRACE_SECONDS}
        options |= KINDS[book.kind]
        if book.has_lookup:
            options["reconcile"] = book.look_up
        if self._sim.names_providers:
            options["provider"] = book.action
        if self._sim.gives_up:
            options["give_up_if"] = lambda: self.wanted(book) != destination
            if book.kind == "idempotent":
                options["on_uncertain"] = "stop"
        if self._has_handler and book.kind != "continued":
            compensation = Intent(("compensate", *book.key), book.compensate, idempotent="forever")
            options["on_permanent_failure"] = lambda _: [compensation]
        return Intent(book.key, partial(book.send, destination), **options)
