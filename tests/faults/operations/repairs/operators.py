"""An operator who acts at random, but checks with the provider before each resolution."""

import contextlib
from random import Random
from typing import Any

from journal import Accepted, Journal, NotPerformed
from journal.admin import CursorStatus
from journal.errors import EffectConflictError, EffectInFlightError, InvalidCompactionError
from journal.values import EffectRecord
from tests.faults.operations.repairs.model import Event, Kind, Model
from tests.faults.operations.repairs.service import CONSUMER, intents

SIGNED: dict[str, Any] = {"actor": "ada", "reason": "checked"}
REJECTIONS = (ValueError, EffectConflictError, EffectInFlightError, InvalidCompactionError)
"""The errors for an action that is not allowed. The model assumes that such an action has changed nothing."""
MISTAKE_SHARE = 0.25
ACTIONS = (*2 * ("park", "resolve", "retry"), "resend_all", "dismiss", "compact", "erase")


class Operator:
    """Records each action that the journal accepts in the model."""

    def __init__(self, j: Journal, model: Model, random: Random) -> None:
        self._journal = j
        self._admin = j.admin
        self._model = model
        self._random = random

    def create_cursor(self) -> None:
        self._journal.recover(CONSUMER, intents=intents, start="beginning")

    def append(self, stream: str, kinds: list[Kind]) -> int:
        name = f"{stream}{len(self._model.events)}"
        position = self._journal.append(stream, [kind.value for kind in kinds], op_id=name).position
        self._model.events[position] = Event(name, stream, position, kinds)
        self._model.trace.append(f"append {name} at {position}: {', '.join(kinds)}")
        return position

    def act(self, action: str | None = None) -> None:
        """Try one of the `ACTIONS`, by default a random one."""
        with contextlib.suppress(*REJECTIONS):
            getattr(self, f"_{action or self._random.choice(ACTIONS)}")()

    def repair_everything(self) -> bool:
        """Resolve and retry what the journal lists, without help from the model. Return whether work was left."""
        self._resend_all()
        for record in self._resolvable():
            self._resolve_record(record, resend=False)
        cursor = self._cursor()
        for position in self._listed():
            self._retry_event(self._model.events[position])
        return bool(cursor.parked) or cursor.position is not None

    def listed_actions(self) -> dict[int, str]:
        """Return the last action on each parked event, and trace the retries that wait for a failed one."""
        parked = self._cursor().parked
        self._model.trace += [f"waiting-retry {action.op_id}" for action in parked if action.waits_for]
        return {action.position: action.action for action in parked if action.position}

    def _park(self) -> None:
        position = self._cursor().position
        blocking = [event.position for event in self._model.events.values() if event.is_blocking]
        event = self._choose([position, *blocking] if position else blocking)
        self._admin.park_event(CONSUMER, event.position, force=self._random.random() < 0.7, **SIGNED)
        event.set_aside()
        event.is_dismissed = False
        self._model.trace.append(f"park {event.name}")

    def _resolve(self) -> None:
        if records := self._resolvable():
            self._resolve_record(self._random.choice(records), resend=self._random.random() < 0.5)

    def _resolve_record(self, record: EffectRecord, *, resend: bool) -> None:
        event, step = self._effect_of(record)
        has_happened = event.has_performed(step)
        outcome = Accepted("done") if has_happened else NotPerformed("checked")
        resend = resend and not has_happened
        self._admin.resolve(record.key, outcome, resend=resend, expected_position=record.position, **SIGNED)
        event.is_declined = False
        event.timed_out.discard(step)
        event.note_action()
        if resend and not event.is_dismissed:
            event.revive()
        self._model.trace.append(f"{'resend' if resend else 'resolve'} {event.name}.{step} {has_happened=}")

    def _resend_all(self) -> None:
        """Resend the permanent failures without checking them. That must not revive an event that was set aside."""
        records = [effect.record for effect in self._admin.attention(failed=True, limit=None)]
        positions = [record.position for record in records]
        applied = self._admin.resolve_all(positions, NotPerformed("funded"), failed=True, resend=True, **SIGNED)
        for record in records:
            event, step = self._effect_of(record)
            event.note_action()
            if not applied.unchanged:
                event.is_declined = False
            self._model.trace.append(f"resend-all {event.name}.{step}")

    def _retry(self) -> None:
        dismissed = [event.position for event in self._model.events.values() if event.is_dismissed]
        self._retry_event(self._choose(self._listed() + dismissed))

    def _retry_event(self, event: Event) -> None:
        if self._admin.retry_consumer(CONSUMER, position=event.position, **SIGNED):
            event.revive()
            self._model.trace.append(f"retry {event.name}")

    def _dismiss(self) -> None:
        declined = [event.position for event in self._model.events.values() if event.is_declined]
        event = self._choose(self._listed() + declined)
        if self._admin.dismiss_event(CONSUMER, event.position, **SIGNED):
            event.set_aside()
            event.is_dismissed = True
            self._model.trace.append(f"dismiss {event.name}")

    def _compact(self) -> None:
        cursor = self._cursor().cursor
        passed = [position for position in self._model.events if position <= cursor]
        last = self._choose(self._listed() + passed[-3:])
        self._journal.store.compact(last.stream, last.position)
        self._model.trace.append(f"compact {last.name}")

    def _erase(self) -> None:
        events = self._model.events.values()
        busy = {event.stream for event in events if not event.is_complete}
        last = self._choose([event.position for event in events if event.stream not in busy][-2:])
        self._admin.erase_stream(last.stream, **SIGNED)
        for event in events:
            if event.stream == last.stream:
                event.is_erased = True
                event.is_queued = False
                event.is_blocking = False
        self._model.trace.append(f"erase {last.stream}")

    def _choose(self, positions: list[int]) -> Event:
        """Return the event at one of these positions, or sometimes any event."""
        if not positions or self._random.random() < MISTAKE_SHARE:
            positions = list(self._model.events)
        return self._model.events[self._random.choice(positions)]

    def _cursor(self) -> CursorStatus:
        (cursor,) = self._admin.status().cursors
        return cursor

    def _listed(self) -> list[int]:
        return [action.position for action in self._cursor().parked if action.position]

    def _resolvable(self) -> list[EffectRecord]:
        """Return the uncertain effects and all permanent failures, including those that `_resend_all` leaves out."""
        records = [effect.record for effect in self._admin.attention(limit=None)]
        for record in self._journal.effects(phase="failed"):
            is_permanent = record.via == "run" and "PermanentError" in (record.error or "")
            if is_permanent and record not in records:
                records.append(record)
        return records

    def _effect_of(self, record: EffectRecord) -> tuple[Event, int]:
        return self._model.events[int(record.key[1])], int(record.key[2])
