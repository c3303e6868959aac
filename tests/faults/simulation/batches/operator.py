"""An operator who goes by `left`, which may be out of date, and who tells the truth about the providers' books."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from journal import Accepted, Journal, Leftover, NotPerformed
from journal._base.format.records import ACCEPTED, INTENT
from journal._engine.effects.ledger import may_have_happened
from journal.admin import Admin
from journal.errors import EffectConflictError, EffectInFlightError
from tests.faults.simulation.batches.books import Book
from tests.faults.simulation.tenants import SIGNED

if TYPE_CHECKING:
    from tests.faults.simulation.batches.workload import BatchSimulation

CURSOR: Final = "payouts"


class Operator:
    """Each action is a command in a process of its own.

    Attributes:
        dismissed: The positions of the events that have been dismissed, or may be at any moment.
    """

    def __init__(self, sim: BatchSimulation) -> None:
        self.dismissed: list[int] = []
        self._sim = sim

    def meddle(self, item: Leftover) -> None:
        """Start any action on a leftover, even if it doesn't need one."""
        sim = self._sim
        match sim.random.choice(("resolve", "resolve", "resolve", "park", "retry", "dismiss")):
            case "resolve":
                for book in sim.rows[item.stream].books:
                    self._resolve(book, resend=sim.chance(0.7))
            case "park":
                self._park(item.position)
            case "retry":
                self._retry(item.position)
            case "dismiss":
                self._dismiss(item.position)

    def has_parked(self, position: int) -> bool:
        """Return whether an event has ever been parked, or is listed as parked since a resolution or a retry."""
        (cursor,) = self._sim.observer.admin.consumers()
        parkings = [each for each in cursor.actions if each.action == "park"]
        return any(each.position == position for each in (*parkings, *cursor.parked))

    def attend(self, left: Sequence[Leftover]) -> None:
        """Act on each leftover that needs it. Doubts come first, because other rows may only be waiting for them."""
        sim = self._sim
        alarms = [item for item in left if item.needs_operator]
        books = [book for item in alarms for book in sim.rows[item.stream].books if book.key == item.key]
        if doubts := list(filter(self.is_in_doubt, books)):
            for book in doubts:
                self._resolve(book, resend=False)
                sim.drain(sim.checked_step)
            return
        for item in alarms:
            for action in (self._park, self._dismiss) if sim.rows[item.stream].may_be_hopeless() else (self._retry,):
                action(item.position)
                sim.drain(sim.checked_step)

    def is_in_doubt(self, book: Book) -> bool:
        """Return whether the journal doesn't know if an effect has happened."""
        records = self._sim.audit.events[book.key]
        return bool(records) and may_have_happened(records[-1].record) and records[-1].record.phase is not ACCEPTED

    def _resolve(self, book: Book, *, resend: bool) -> None:
        records = self._sim.audit.events[book.key]
        if not records or records[-1].record.phase is ACCEPTED:
            return
        last = records[-1]
        if last.record.phase is INTENT and not self._sim.processes[last.record.owner - 1].is_killed:
            return  # Its request may not have been sent yet, so the books prove nothing.
        book.cancel_requests()
        outcome = Accepted(book.done[0]) if book.done else NotPerformed("checked")
        options: dict[str, Any] = {"resend": resend and not book.done, "expected_position": last.position}
        self._act(f"resolve {book.key}", partial(Admin.resolve, key=book.key, outcome=outcome, **options))

    def _park(self, position: int) -> None:
        self._act(f"park {position}", partial(Admin.park_event, name=CURSOR, position=position, force=True))

    def _retry(self, position: int) -> None:
        self._act(f"retry {position}", partial(Admin.retry_consumer, name=CURSOR, position=position))

    def _dismiss(self, position: int) -> None:
        def dismiss(admin: Admin, **signature: Any) -> bool:
            self.dismissed.append(position)
            try:
                is_dismissed = admin.dismiss_event(CURSOR, position, **signature)
            except ValueError:
                is_dismissed = False
            if not is_dismissed:
                self.dismissed.remove(position)
            return is_dismissed

        self._act(f"dismiss {position}", dismiss)

    def _act(self, name: str, action: Callable[..., object]) -> None:
        sim = self._sim

        def command(j: Journal) -> None:
            with j:
                sim.coverage[f"operator's actions: {name.split(maxsplit=1)[0]}"] += (
                    action(j.admin, **SIGNED) is not False
                )

        rejections = (ValueError, EffectConflictError, EffectInFlightError)
        sim.start(name, command, errors=rejections, is_sync=True, process=sim.process_type(sim))
