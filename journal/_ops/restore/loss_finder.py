"""Finds the changes to streams and consumers that the old logs show, and that a restore has lost."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache
from typing import Any

import msgspec

from journal._base import storage
from journal._base.codec.keys import keys_with_text
from journal._base.format import packing, records
from journal._base.format.records import LostRow, is_erased
from journal._base.format.tables import RELEASED_WORK, STREAMS
from journal._base.primitives.rows import pages
from journal._engine.consumers.repairs.cursor_actions import read_actions
from journal._engine.effects import ledger
from journal._engine.effects.steps import command_event_id
from journal._engine.log import cursors, outbox
from journal._engine.timers import rows as timer_rows
from journal._ops.audit.log_reader import Line
from journal._ops.restore import lost_work
from journal._ops.restore.log_coverage import LostPositions
from journal._ops.restore.logged_names import spellings


class LossFinder:
    """Collects the losses in log lines. They are kept in a temporary SQLite `database`, to bound the memory."""

    def __init__(self, store: storage.Store, database: Any) -> None:
        self._store = store
        self._database = database
        self._lost = LostPositions(store)
        self._stored_actions = cache(self._read_stored_actions)
        self._last_states: dict[str, LostRow] = {}  # by consumer, its last pause or resume
        database.execute("CREATE TABLE losses (suffix PRIMARY KEY, row)")
        database.execute("CREATE TABLE results (key, position)")

    def passing(self, lines: Iterable[Line]) -> Iterator[Line]:
        """Yield the lines, and note the losses that they show."""
        for line in lines:
            if loss := self._loss_in(line):
                for name in [loss.name] if loss.kind == lost_work.EFFECT_ERASURE else spellings(loss.name):
                    self._add(msgspec.structs.replace(loss, name=name))
            if line.event == "effect_accepted" and line.position in self._lost:
                self._database.execute("INSERT INTO results VALUES (?, ?)", [line.text("key"), line.position])
            yield line
        for results in pages(self._database.execute("SELECT key, position FROM results"), storage.PAGE_RECORDS):
            for correction in self._corrections_among(results):
                self._add(correction)
        for last in self._last_states.values():
            if last.kind == "pause" and self._is_action_lost(last):
                self._add(last)

    def losses_to_hold(self) -> Iterator[LostRow | bytes]:
        """Yield the losses of each stream or consumer that still lacks something, oldest first.

        The other streams aren't held even for a moment. For their losses, yield the keys that mark them as released.
        """
        states = lost_work.with_states(self._store, self._unreleased())
        lacking = {lost_work.holder_of(loss) for loss, state in states if state != "back"}
        for loss in self._unreleased():
            yield loss if lost_work.holder_of(loss) in lacking else RELEASED_WORK + lost_work.key_suffix(loss)

    def _unreleased(self) -> Iterator[LostRow]:
        rows = self._database.execute("SELECT row FROM losses ORDER BY suffix")
        return lost_work.unreleased(self._store, (msgspec.msgpack.decode(row, type=LostRow) for (row,) in rows))

    def _add(self, loss: LostRow) -> None:
        values = [lost_work.key_suffix(loss), packing.encode(loss)]
        self._database.execute("INSERT OR IGNORE INTO losses VALUES (?, ?)", values)

    def _loss_in(self, line: Line) -> LostRow | None:
        event = line.fields["event"]
        if event == "cursor_action":
            return self._lost_cursor_action(line)
        if event in ("operator_action", "outbox_refused"):
            return self._lost_decision(line)
        if line.position not in self._lost:
            return None
        if event == "operation_committed":
            return _loss(line, lost_work.TIMER_EVENT if line.text("via") == "timer" else lost_work.EVENT)
        if event == "timers_changed":
            # A command is recognized by the ID of its first event, even if it has none.
            op_id = command_event_id(line.text("op_id"), 1)
            return msgspec.structs.replace(_loss(line, lost_work.TIMER_COMMAND), op_id=op_id)
        return _loss(line, "reset") if event == "stream_reset" else None

    def _corrections_among(self, results: list[tuple[str, int]]) -> Iterator[LostRow]:
        """Yield a loss for each lost result, given by its key and position, that replaced one which is still stored."""
        # The logs don't tell a tuple from a string that looks like it, so a key can have two rows.
        wanted = [(key, position, encoded) for key, position in results for encoded in keys_with_text(key)]
        states = self._store.get([ledger.row_keys(encoded)[0] for _, _, encoded in wanted])
        for (key, position, _), state in zip(wanted, states, strict=True):
            if state is not None and state.position < position and _has_result_for_event(state):
                # If the effect's event has been forgotten, its key stands in for the stream.
                stream = self._stream_at(state.record.event_position) or key
                yield LostRow(stream, lost_work.CORRECTION, position, op_id=key)

    def _stream_at(self, position: int) -> str | None:
        """Return the stream of the event at a position, or `None` if there is no such event."""
        for row in self._store.read_log(position - 1, 1):
            if row.position == position and isinstance(row.record, records.OperationRecord):
                return row.record.stream
        return None

    def _lost_decision(self, line: Line) -> LostRow | None:
        """Return a `LostRow` if a restore may have lost the erasure, timer cancellation or outbox refusal in a line.

        These changes have no position of their own. The position in the line is the journal's head at that time.
        """
        if not self._lost.may_lack_action(line.position):
            return None
        stream, op_id = line.text("stream"), line.text("op_id")
        # If nothing was recorded between the change and the backup, only the journal can tell which came first. Once
        # the stream has moved on, it no longer can, and we have to assume the loss.
        (last_event,) = self._store.get([STREAMS + stream.encode()]) if stream else [None]
        has_moved_on = last_event is not None and last_event.position > line.position
        is_lost = line.position in self._lost or has_moved_on
        match line.fields:
            case {"event": "outbox_refused"}:
                return _loss(line, "outbox refusal") if is_lost or self._is_entry_waiting(stream, op_id) else None
            case {"action": "cancel_timer"}:
                return _loss(line, "timer cancellation") if is_lost or self._has_timer(stream, op_id) else None
            case {"action": "erase", "stream": _}:
                return _loss(line, "erasure") if is_lost or not self._is_erased(stream, last_event) else None
            case {"action": "erase"}:  # The line doesn't name the effect's stream, so its key stands in for one.
                return LostRow(line.text("key"), lost_work.EFFECT_ERASURE, line.position)
        return None

    def _is_entry_waiting(self, stream: str, op_id: str) -> bool:
        entries = outbox.list_entries(self._store)
        return any((each.stream, each.op_id, each.reason) == (stream, op_id, None) for each in entries)

    def _has_timer(self, stream: str, op_id: str) -> bool:
        timers = timer_rows.read_stream(self._store, stream)
        return any(op_id in (timer.op_id, timer.name) for timer in timers)

    def _is_erased(self, stream: str, last: storage.StoredRow | None) -> bool:
        has_data = last is not None and not is_erased(self._store.read_records([last.position])[0].record)
        return not has_data and not timer_rows.read_stream(self._store, stream)

    def _lost_cursor_action(self, line: Line) -> LostRow | None:
        action, consumer = line.text("action"), line.text("consumer")
        if action == "park":  # A loss has the stored spelling, "skip", which older logs use too.
            action = records.PARK_ACTION
        loss = msgspec.structs.replace(_loss(line, action), consumer=consumer, action_at=line.integer("action_at"))
        match action:
            # Without a stream, a retry has only ended a delay.
            case records.PARK_ACTION | "dismiss" | "retry" if loss.name:
                return loss if self._is_action_lost(loss) else None
            case "move" | "delete":
                loss = _on_consumer(loss)
                return loss if self._is_action_lost(loss) else None
            case "pause" | "resume":  # Only the last of these counts, and the files can be in any order.
                previous = self._last_states.get(consumer)
                if previous is None or loss.action_at >= previous.action_at:
                    self._last_states[consumer] = _on_consumer(loss)
        return None

    def _is_action_lost(self, loss: LostRow) -> bool:
        stored = self._stored_actions(loss.consumer)
        return stored is not None and (loss.kind, loss.action_at) not in stored

    def _read_stored_actions(self, consumer: str) -> set[tuple[str, int]] | None:
        """Return the name and the time of each action on a consumer, or `None` if it is a read model."""
        row = cursors.read_row(self._store, consumer)
        if row is not None and row.kind in cursors.READ_MODEL_KINDS:
            return None
        return {(each.action, each.at) for each in read_actions(self._store, consumer)}


def _loss(line: Line, kind: str) -> LostRow:
    return LostRow(
        line.text("stream"),
        kind,
        max(line.position, 0),
        op_id=line.text("op_id"),
        sequence=line.integer("sequence"),
        digest=line.text("content_digest"),
    )


def _has_result_for_event(state: ledger.State) -> bool:
    """Return whether an event's effect has a result that can be read. A direct call has no stream to hold."""
    if state.problem is not None or not state.record.event_position:
        return False
    return state.record.phase is records.ACCEPTED and state.record.proof != records.ERASED


def _on_consumer(loss: LostRow) -> LostRow:
    """Return a copy of a lost action that holds its consumer instead of a stream.

    The action's log line may have a `stream` field anyway, if the application has bound one to its logger.
    """
    return msgspec.structs.replace(loss, name=loss.consumer, subject="consumer", op_id="")
