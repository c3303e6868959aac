"""An operator who acts at random, but checks with the provider before each answer."""

import contextlib
from random import Random
from typing import Any

from journal import Accepted, Journal, NotPerformed
from journal.admin import Admin, CursorStatus
from journal.errors import EffectConflictError, EffectInFlightError, InvalidCompactionError
from journal.values import EffectRecord
from tests.faults.repairs.model import Event, Model
from tests.faults.repairs.service import CONSUMER

SIGNED: dict[str, Any] = {"actor": "ada", "reason": "checked"}
REJECTIONS = (ValueError, EffectConflictError, EffectInFlightError, InvalidCompactionError)
"""The errors for an action that is not allowed. The model assumes that such an action has changed nothing."""
MISTAKE_SHARE = 0.25


class Operator:
    """Records each action that the journal accepts in the model."""

    def __init__(self, j: Journal, model: Model, random: Random) -> None:
        self._journal = j
        self._admin = Admin(j)
        self._model = model
        self._random = random

    def act(self) -> None:
        actions = [self._skip, self._answer, self._answer, self._resend_all, self._retry, self._dismiss, self._compact]
        with contextlib.suppress(*REJECTIONS):
            self._random.choice(actions)()

    def repair_everything(self) -> bool:
        """Answer and retry what the journal lists, without help from the model. Return whether work was left."""
        self._resend_all()
        for record in self._unanswered():
            self._resolve(record, resend=False)
        cursor = self._cursor()
        for position in self._listed():
            self._retry_event(self._model.events[position])
        return bool(cursor.skipped) or cursor.position is not None

    def queued(self) -> list[int | None]:
        """Return the positions of the queued retries, and trace those that wait for a failed one."""
        retries = [action for action in self._cursor().skipped if action.action == "retry"]
        self._model.trace += [f"waiting-retry {action.op_id}" for action in retries if action.waits_for]
        return [action.position for action in retries]

    def _skip(self) -> None:
        position = self._cursor().position
        event = self._choose([position] if position else [])
        self._admin.skip_event(CONSUMER, event.position, force=self._random.random() < 0.7, **SIGNED)
        event.set_aside()
        event.is_dismissed = False
        self._model.trace.append(f"skip {event.name}")

    def _answer(self) -> None:
        if records := self._unanswered():
            self._resolve(self._random.choice(records), resend=self._random.random() < 0.5)

    def _resolve(self, record: EffectRecord, *, resend: bool) -> None:
        event, step = self._effect_of(record)
        has_happened = event.has_performed(step)
        outcome = Accepted("done") if has_happened else NotPerformed("checked")
        resend = resend and not has_happened
        self._admin.resolve(record.key, outcome, resend=resend, expected_position=record.position, **SIGNED)
        event.is_refused = False
        if resend and not event.is_dismissed:
            event.revive()
        self._model.trace.append(f"{'resend' if resend else 'answer'} {event.name}.{step} {has_happened=}")

    def _resend_all(self) -> None:
        """Resend the refusals without checking them. That must not revive an event that was set aside."""
        records = [effect.record for effect in self._admin.attention(failed=True, limit=None)]
        positions = [record.position for record in records]
        applied = self._admin.resolve_all(None, positions, NotPerformed("funded"), failed=True, resend=True, **SIGNED)
        for record in records:
            event, step = self._effect_of(record)
            if not applied.skipped:
                event.is_refused = False
            self._model.trace.append(f"resend-all {event.name}.{step}")

    def _retry(self) -> None:
        dismissed = [event.position for event in self._model.events.values() if event.is_dismissed]
        self._retry_event(self._choose(self._listed() + dismissed))

    def _retry_event(self, event: Event) -> None:
        if self._admin.retry_consumer(CONSUMER, skipped=event.position, **SIGNED):
            event.revive()
            self._model.trace.append(f"retry {event.name}")

    def _dismiss(self) -> None:
        refused = [event.position for event in self._model.events.values() if event.is_refused]
        event = self._choose(self._listed() + refused)
        if self._admin.dismiss_event(CONSUMER, event.position, **SIGNED):
            event.set_aside()
            event.is_dismissed = True
            self._model.trace.append(f"dismiss {event.name}")

    def _compact(self) -> None:
        cursor = self._cursor().cursor
        passed = [position for position in self._model.events if position <= cursor]
        listed = self._listed()
        last = self._choose(listed + passed[-3:])
        self._journal.compact(last.stream, last.position)
        for event in self._model.events_through(last.stream, last.position):
            if event.is_refused and event.position not in listed:
                event.is_excused = True
        self._model.trace.append(f"compact {last.name}")

    def _choose(self, positions: list[int]) -> Event:
        """Return the event at one of these positions, or sometimes any event."""
        if not positions or self._random.random() < MISTAKE_SHARE:
            positions = list(self._model.events)
        return self._model.events[self._random.choice(positions)]

    def _cursor(self) -> CursorStatus:
        (cursor,) = self._admin.status().cursors
        return cursor

    def _listed(self) -> list[int]:
        return [action.position for action in self._cursor().skipped if action.position]

    def _unanswered(self) -> list[EffectRecord]:
        """Return the uncertain effects and all refusals, including those that `_resend_all` leaves out."""
        records = [effect.record for effect in self._admin.attention(limit=None)]
        for record in self._journal.effects(phase="failed"):
            is_refusal = record.via == "run" and "RefusedError" in (record.error or "")
            if is_refusal and record not in records:
                records.append(record)
        return records

    def _effect_of(self, record: EffectRecord) -> tuple[Event, int]:
        return self._model.events[int(record.key[1])], int(record.key[2])
