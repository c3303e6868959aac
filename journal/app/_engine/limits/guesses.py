"""Lets workers share a concurrency limit that is not full, without all writing to the same row.

An effect guesses the number of a free slot in each of its counts, and so needs no `Decision`. Its intent puts those
rows, and conflicts if one exists or if a count has a record. A wrong guess therefore costs only time.
"""

from __future__ import annotations

import math
from typing import Final

from journal._core.requests import Read, Steps
from journal._format.job_index import LIMITS, SATURATED, count_key, split_count_key
from journal._format.records import SlotRow
from journal._format.tables import SLOTS, slots_prefix
from journal._store import Pending, SpaceClass, Write, encode, key_range, pack_u64, prefix_end
from journal.app._engine.model.declarations import POLL_SECONDS, AppContext, LimitView

_VIEW_SECONDS: Final = 1.0
"""How soon a process notices the slots above its own concurrency, which a process with a higher one has taken."""
_OFFER_SECONDS: Final = 0.5
"""How often a process with waiting calls leaves a slot free for one poll.

Other processes would otherwise rarely get one.
"""
_SLOTS_MAX: Final = 10_000
"""Bounds the read of a limit's slots. If more are in use, calls do not guess."""


class Guess:
    """The slots that one call has chosen. No other call of this process chooses them until `forget`.

    Attributes:
        slots: By count, the key of the chosen row.
        release: The write that frees the slots, once they are taken. It conflicts if there are jobs to wake.
    """

    def __init__(self, app: AppContext) -> None:
        self._app = app
        self.slots: dict[bytes, bytes] = {}
        self.release: Pending | None = None

    def view(self, count: bytes) -> LimitView:
        """Return what this process knows about the limit of a count."""
        return self._app.limit_views.setdefault(split_count_key(count)[0], LimitView())

    def _concurrency(self, count: bytes) -> int:
        return self._app.limits[split_count_key(count)[0]].concurrency

    def choose(self, counts: tuple[bytes, ...]) -> Steps[bool]:
        """Choose a slot that seems free in each count, and return whether that was possible."""
        for count in counts:
            age = self._app.ctx.monotonic() - self.view(count).read_at
            if count in self.slots or (age < _VIEW_SECONDS and self._choose_in(count)):
                continue
            if age >= POLL_SECONDS:
                yield from self._refresh(count)
            if not self._choose_in(count):
                self.forget()
                return False
        return True

    def _choose_in(self, count: bytes) -> bool:
        view, prefix = self.view(count), slots_prefix(count)
        concurrency = self._concurrency(count)
        for offset in range(0 if view.needs_decision else concurrency):
            slot = prefix + pack_u64((view.first_number + offset) % concurrency)
            if slot not in view.taken and view.chosen.setdefault(slot, self) is self:
                self.slots[count] = slot
                return True
        return False

    def _refresh(self, count: bytes) -> Steps[None]:
        app, view, name = self._app, self.view(count), split_count_key(count)[0]
        prefix, concurrency = SLOTS + count_key(name), app.limits[name].concurrency
        ranges = [(prefix, prefix_end(prefix)), key_range(LIMITS + count)]
        chosen_before = view.chosen.copy()
        slots, record = yield from Read(lambda reader: reader.locate(ranges, _SLOTS_MAX), basis=set())
        was_lowered = any(int.from_bytes(slot[-8:]) >= concurrency for slot in slots)
        view.needs_decision = bool(record) or was_lowered or len(slots) == _SLOTS_MAX
        view.taken = set(slots).difference(chosen_before, view.chosen.copy())
        view.first_number = int(app.random() * concurrency)
        view.read_at = app.ctx.monotonic()
        if (newest := max(slots.values(), default=0)) != view.newest:
            view.newest, view.moved_at = newest, view.read_at

    def write(self, permit: int) -> Write:
        """Return the write that takes the chosen slots. It has to be combined with a record."""
        owner = self._app.ctx.store.owner
        rows = [
            (slot, encode(SlotRow(count, owner, permit, self._concurrency(count))))
            for count, slot in self.slots.items()
        ]
        return Write(dict.fromkeys(self.slots.values(), 0), rows=rows)

    def note_taken(self, position: int, restored_at: int) -> None:
        """Prepare `release`. A slot is always taken with a record, so the position of its row identifies its holder."""
        guards = dict.fromkeys(self.slots.values(), position) | {SATURATED + count: 0 for count in self.slots}
        rows = [(slot, None) for slot in self.slots.values()]
        self.release = Pending(Write(guards, rows=rows, space_class=SpaceClass.OUTCOME, restored_at=restored_at))

    def forget(self, *, was_wrong: bool = False) -> None:
        """Let other calls choose the slots."""
        release, self.release = self.release, None
        while self.slots:
            count, slot = self.slots.popitem()
            view = self.view(count)
            if was_wrong:
                view.read_at = -math.inf
            elif release:
                view.freed_at = self._app.ctx.monotonic()
                if view.line and view.freed_at > view.offered_at + _OFFER_SECONDS:
                    view.taken.add(slot)
                    view.offered_at = view.read_at = view.freed_at
            del view.chosen[slot]
            view.wake_first()
