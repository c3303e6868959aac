"""An in-memory reference model of the public API, written independently of the implementation.

Callbacks are described by scripts, so that the model can predict their results without calling them.
"""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

Key = str | tuple[str | int, ...]
Script = tuple[Any, ...]
"""The behaviour of a callback: an action and its argument.

Any callback: ("raises",), ("interrupts",), ("absent",), ("unserializable",) or ("dies",). For `run` or a step also
("returns", value), and for `run` ("resolved", outcome), which returns after an operator has resolved the effect. For
`reconcile` also ("finds", proof) or ("nothing",).
"""


Triple = tuple[str, str, Any]
"""The stream, op_id and content of an operation."""

REFUSED_LENGTH = 3
"""The command refuses a source with this many operations."""


class ExpectedError(Exception):
    """The class name and attributes of the error that the journal must raise."""

    def __init__(self, name: str, **fields: Any) -> None:
        super().__init__(name, fields)
        self.name, self.fields = name, fields


class Interrupted(BaseException):
    """Represents a `KeyboardInterrupt` in a callback."""


class Crashed(BaseException):
    """Represents a crash in a callback."""


@dataclass(frozen=True)
class Operation:
    stream: str
    sequence: int
    position: int
    op_id: str
    actor: str
    at: int
    data: Any
    epoch: int = 1


@dataclass(frozen=True)
class Event:
    position: int
    at: int
    phase: str
    attempt: int
    via: str | None = None
    proof: Any = None
    reason: str | None = None


@dataclass(frozen=True)
class Record:
    key: Key
    guarantee: str
    phase: str
    attempts: int
    first_at: int
    request: str | None
    proof: Any = None
    via: str | None = None
    reason: str | None = None
    event_position: int = 0
    """The position of the operation for which recovery last started the effect."""
    is_acknowledged: bool = False
    has_doubtful_attempt: bool = False
    """Whether an attempt that has ended may have reached the provider."""
    has_late_success: bool = False
    """Whether an attempt has returned after an operator resolved the effect."""

    @property
    def may_have_happened(self) -> bool:
        return self.phase == "intent" or (self.phase == "failed" and self.has_doubtful_attempt)

    def belongs_to(self, o: Operation) -> bool:
        return self.event_position == o.position or self.key[:3] == (o.stream, o.epoch, o.op_id)


@dataclass(frozen=True)
class PlannedIntent:
    key: Key
    guarantee: str
    run: Script
    reconcile: Script
    request: Any


@dataclass
class RecoveryResult:
    """The expected result of `recover`."""

    cursor: int
    stopped: tuple[int, Key, str] | None = None
    ran: int = 0
    reused: int = 0
    reconciled: int = 0
    uncertain: int = 0
    became_uncertain: int = 0


def order(key: Key) -> Any:
    """Return a sort key: strings by code point, then tuples by element, with integers before strings."""
    if isinstance(key, str):
        return (0, [ord(character) for character in key])
    return (1, [(0, part, []) if isinstance(part, int) else (1, 0, [ord(c) for c in part]) for part in key])


def starts_with(key: Key, prefix: Key) -> bool:
    """Return whether `prefix` is a string prefix or the leading elements of a tuple key."""
    if isinstance(key, str) or isinstance(prefix, str):
        return isinstance(key, str) and isinstance(prefix, str) and key.startswith(prefix)
    return key[: len(prefix)] == prefix


def fingerprint(request: Any) -> str | None:
    """Return a canonical form of a request. `None` is neither stored nor compared."""
    return None if request is None else json.dumps(request, sort_keys=True)


def content_for(length: int) -> dict[str, list[int]]:
    """Return the operation with which the command reports the length of a stream."""
    return {"keys": [length % 10]}


@dataclass
class Model:
    now: int
    head: int = 0
    operations: list[Operation] = field(default_factory=list)
    records: dict[Key, Record] = field(default_factory=dict)
    events: dict[Key, list[Event]] = field(default_factory=dict)
    steps: dict[Key, Any] = field(default_factory=dict)
    other_positions: list[int] = field(default_factory=list)
    """The positions of steps, commands, compactions, resets and the records of tags."""
    cursors: dict[str, int] = field(default_factory=dict)
    cursor_streams: dict[str, str | None] = field(default_factory=dict)
    floors: dict[str, int] = field(default_factory=dict)
    epochs: dict[str, int] = field(default_factory=dict)
    resets: dict[str, int] = field(default_factory=dict)
    """The position of each stream's last reset."""
    dropped: set[int] = field(default_factory=set)
    """The positions of the compacted operations of all epochs."""
    imported: set[int] = field(default_factory=set)
    """The positions of the imported operations."""
    commands: dict[str, tuple[tuple[Any, ...], list[Operation]]] = field(default_factory=dict)
    """The arguments and operations of each command's key."""
    calls: list[str] = field(default_factory=list)
    """The callbacks called during the current rule, in order."""

    # Operations

    def append_all(
        self, stream: str, drafts: Sequence[tuple[str, Any]], actor: str, expected: int | None
    ) -> list[tuple[Operation, bool]]:
        """Append atomically. Return each operation and whether it was a repeat."""
        drafted: dict[str, Any] = {}
        for op_id, operation in drafts:  # A conflict within the call is found before any with a stored operation.
            if drafted.setdefault(op_id, operation) != operation:
                raise ExpectedError("IdentityConflictError", stream=stream, op_id=op_id)
        known = {o.op_id: o for o in self.present(stream)}
        results: list[tuple[Operation, bool]] = []
        sequence, position = len(known), self.head
        for op_id, operation in drafts:
            if op_id in known:
                first = known[op_id]
                if (first.data, first.actor) != (operation, actor):
                    raise ExpectedError("IdentityConflictError", stream=stream, op_id=op_id)
                results.append((first, True))
                continue
            sequence, position = sequence + 1, position + 1
            epoch = self.epochs.get(stream, 1)
            known[op_id] = Operation(stream, sequence, position, op_id, actor, self.now, operation, epoch)
            results.append((known[op_id], False))
        new = [o for o, repeated in results if not repeated]
        at = len(self.present(stream))
        if new and expected is not None and expected != at:
            raise ExpectedError("SequenceConflictError", stream=stream, sequence=at, expected=expected)
        self.operations.extend(new)
        self.head = position
        return results

    def append_across(self, triples: Sequence[Triple], expected: dict[str, int]) -> list[tuple[Operation, bool]]:
        """Append distinct operations atomically. A repeat must have all operations of one commit, and no others."""
        repeats = []
        for stream, op_id, operation in triples:
            if first := self.find(stream, op_id):
                if (first.data, first.actor) != (operation, ""):
                    raise ExpectedError("IdentityConflictError", stream=stream, op_id=op_id)
                repeats.append(first)
        if repeats:
            if len(repeats) < len(triples) or not self._look_like_one_commit(repeats):
                raise ExpectedError("IdentityConflictError", is_partial=True)
            return [(o, True) for o in repeats]
        for stream, sequence in expected.items():
            at = len(self.present(stream))
            if at != sequence:
                raise ExpectedError("SequenceConflictError", stream=stream, sequence=at, expected=sequence)
        return [(self._add_operation(*triple, "", self.now), False) for triple in triples]

    def _look_like_one_commit(self, operations: list[Operation]) -> bool:
        positions = [o.position for o in operations]
        times = {o.at for o in operations if not self.is_compacted(o)}
        return max(positions) - min(positions) < len(positions) and len(times) <= 1

    def import_events(self, rows: Sequence[dict[str, Any]]) -> int:
        """Import rows that conflict with no stored operation. Return how many were new."""
        head = self.head
        for row in rows:
            if self.find(row["stream"], row["op_id"]) is None:
                new = self._add_operation(row["stream"], row["op_id"], row["data"], row["actor"], row["at"])
                self.imported.add(new.position)
        return self.head - head

    def execute(self, key: str, source: str, streams: list[str]) -> list[tuple[Operation, bool]]:
        """Run the command `report_length`."""
        if key in self.commands:
            arguments, operations = self.commands[key]
            if arguments != (source, streams):
                raise ExpectedError("IdentityConflictError", op_id=key)
            return [(o, True) for o in operations]
        if len(self.present(source)) == REFUSED_LENGTH:
            raise ExpectedError("Refused")
        operations = []
        for index, stream in enumerate(streams):
            number = streams[: index + 1].count(stream)
            op_id = key if number == 1 else f"{key}#{number}"
            content = content_for(len(self.present(source)))
            operations.append(self._add_operation(stream, op_id, content, "", self.now))
        self._add_other_record()
        self.commands[key] = ((source, streams), operations)
        return [(o, False) for o in operations]

    def _add_operation(self, stream: str, op_id: str, operation: Any, actor: str, at: int) -> Operation:
        self.head += 1
        sequence = len(self.present(stream)) + 1
        new = Operation(stream, sequence, self.head, op_id, actor, at, operation, self.epochs.get(stream, 1))
        self.operations.append(new)
        return new

    def find(self, stream: str, op_id: str) -> Operation | None:
        return next((o for o in self.present(stream) if o.op_id == op_id), None)

    def load(self, stream: str, before: int | None = None) -> tuple[list[Any], int, int]:
        """Return the state, cursor and sequence of a stream whose reducer collects its operations."""
        present = [o for o in self.present(stream) if before is None or o.position < before]
        cursor = present[-1].position if present else 0
        return [o.data for o in present], cursor, len(present)

    def load_before(self, stream: str, before: int) -> tuple[list[Any], int, int]:
        """Return an earlier state. Raise if it certainly cannot be computed."""
        if not 0 <= before <= self.head + 1:
            raise ExpectedError("InvalidCursorError", cursor=before, head=self.head)
        earlier = [o for o in self.operations if o.stream == stream and o.position < before]
        is_reset = before <= self.resets.get(stream, 0)
        is_among_compacted = any(self.is_compacted(o) and o.position >= before for o in self.present(stream))
        state, cursor, sequence = self.load(stream, before)
        if (is_reset and earlier) or (is_among_compacted and sequence):
            raise ExpectedError("CompactedCursorError", cursor=before, stream=stream)
        return state, cursor, sequence

    def depends_on_snapshot(self, stream: str, before: int) -> bool:
        """Return whether an earlier state needs the snapshot of a compacted stream, which may be of a later event."""
        present = self.present(stream)
        dropped = [o for o in present if self.is_compacted(o)]
        return bool(dropped) and dropped[-1].position < before <= present[-1].position

    def read(self, stream: str | None = None, after: int = 0, limit: int | None = None) -> list[Operation]:
        self.check_cursor(after)
        found = [o for o in self.present(stream) if o.position > after]
        if any(self.is_compacted(o) for o in found):
            raise ExpectedError("CompactedCursorError", cursor=after, floor=self.floor(stream), stream=stream)
        return found[:limit]

    def read_tagged(self, key: int) -> list[Operation]:
        """Return the operations that have a number among their `keys`, except compacted ones."""
        return [o for o in self.present() if key in o.data["keys"] and not self.is_compacted(o)]

    def add_tag_record(self) -> None:
        self._add_other_record()

    def present(self, stream: str | None = None) -> list[Operation]:
        """Return the operations of the current epochs, including compacted ones."""
        return [o for o in self.operations if stream in (None, o.stream) and o.epoch == self.epochs.get(o.stream, 1)]

    def is_compacted(self, operation: Operation) -> bool:
        return operation.position in self.dropped

    def floor(self, stream: str | None = None) -> int:
        return max(self.floors.values(), default=0) if stream is None else self.floors.get(stream, 0)

    def compact(self, stream: str, through: int, past_cursors: list[str], past_effects: list[Key]) -> int:
        if through and not self.present(stream) and stream not in self.epochs:
            raise ExpectedError("InvalidCompactionError", stream=stream)
        if not 0 <= through <= self.head:
            raise ExpectedError("InvalidCompactionError", stream=stream)
        floor = self.floor(stream)
        if not any(o.stream == stream and floor < o.position <= through for o in self.operations):
            return floor
        dropped = [o for o in self.present(stream) if floor < o.position <= through]
        for o in dropped:
            for name, cursor in self.cursors.items():
                is_reader = self.cursor_streams[name] in (None, stream)
                if is_reader and name not in past_cursors and cursor < o.position:
                    raise ExpectedError("InvalidCompactionError", stream=stream)
            if self._unsettled_keys(o) - set(past_effects):
                raise ExpectedError("InvalidCompactionError", stream=stream)
        self.floors[stream] = through
        self.dropped |= {o.position for o in self.operations if o.stream == stream and o.position <= through}
        self._add_other_record()
        return through

    def _unsettled_keys(self, operation: Operation) -> set[Key]:
        unsettled = self.unfinished() + [r for r in self.effects("uncertain") if not r.is_acknowledged]
        return {r.key for r in unsettled if r.belongs_to(operation)}

    def reset(self, stream: str) -> int:
        if stream not in self.streams():
            return 1
        for name, cursor in self.cursors.items():
            is_behind = any(o.position > max(cursor, self.floor(stream)) for o in self.present(stream))
            if is_behind and self.cursor_streams[name] in (None, stream):
                raise ExpectedError("InvalidCompactionError", stream=stream)
        if any(self._unsettled_keys(o) for o in self.present(stream) if not self.is_compacted(o)):
            raise ExpectedError("InvalidCompactionError", stream=stream)
        self.epochs[stream] = self.epochs.get(stream, 1) + 1
        self.floors.pop(stream, None)
        self._add_other_record()
        self.resets[stream] = self.head
        return self.epochs[stream]

    def _add_other_record(self) -> None:
        self.head += 1
        self.other_positions.append(self.head)

    def streams(self) -> list[str]:
        return sorted({o.stream for o in self.operations})

    def check_cursor(self, cursor: int) -> None:
        if not 0 <= cursor <= self.head:
            raise ExpectedError("InvalidCursorError", cursor=cursor, head=self.head)

    def save_cursor(self, name: str, cursor: int, stream: str | None) -> None:
        saved_stream = self.cursor_streams.get(name)
        stream = saved_stream if stream is None else stream
        if saved_stream not in (None, stream) and cursor != 0:
            raise ExpectedError("ValueError")
        self.read(stream, cursor, limit=1)
        self.cursors[name] = cursor
        self.cursor_streams[name] = stream

    # Effect records

    def _add_event(self, key: Key, phase: str, attempt: int, **fields: Any) -> None:
        self.head += 1
        self.events.setdefault(key, []).append(Event(self.head, self.now, phase, attempt, **fields))

    def _record_intent(self, key: Key, guarantee: str, request: Any, event_position: int) -> Record:
        old = self.records.get(key)
        if old is None:
            new = Record(key, guarantee, "intent", 1, self.now, fingerprint(request), event_position=event_position)
        else:
            new = replace(old, guarantee=guarantee, phase="intent", attempts=old.attempts + 1, reason=None, via=None)
            new = replace(
                new, event_position=event_position or old.event_position, has_doubtful_attempt=old.may_have_happened
            )
            if new.request is None:
                new = replace(new, request=fingerprint(request))
        self._add_event(key, "intent", new.attempts)
        self.records[key] = new
        return new

    def _accept(self, key: Key, proof: Any, via: str, reason: str | None = None) -> None:
        record = self.records[key]
        self._add_event(key, "accepted", record.attempts, via=via, proof=proof, reason=reason)
        self.records[key] = replace(record, phase="accepted", proof=proof, via=via)

    def _fail(self, key: Key, via: str | None = None, reason: str | None = None, *, is_doubtful: bool = False) -> None:
        record = self.records[key]
        self._add_event(key, "failed", record.attempts, via=via, reason=reason)
        self.records[key] = replace(record, phase="failed", proof=None, reason=reason, has_doubtful_attempt=is_doubtful)

    def _become_uncertain(self, key: Key, via: str, reason: str | None = None) -> None:
        record = self.records[key]
        self._add_event(key, "uncertain", record.attempts, via=via, reason=reason)
        self.records[key] = replace(record, phase="uncertain", proof=None, is_acknowledged=via == "resolve")

    def _release(self, key: Key, reason: str | None) -> None:
        record = self.records[key]
        self._add_event(key, "released", record.attempts, reason=reason)
        self.records[key] = replace(record, reason=reason)

    def _succeed_late(self, key: Key) -> None:
        record = self.records[key]
        self._add_event(key, "late", record.attempts)
        self.records[key] = replace(record, has_late_success=True)

    def conflicts(self, key: Key, guarantee: str, request: Any) -> bool:
        """Return whether the key was recorded with a different request, or is in doubt under another guarantee."""
        record, asked = self.records.get(key), fingerprint(request)
        if record is None:
            return False
        if record.may_have_happened and record.guarantee != guarantee:
            return True
        return asked is not None and record.request not in (None, asked)

    def _outcome(self, key: Key) -> tuple[Any, ...]:
        record = self.records[key]
        return ("accepted", record.proof, record.via) if record.phase == "accepted" else ("uncertain",)

    # Effect calls

    def effect(
        self, key: Key, run: Script, reconcile: Script, request: Any, event_position: int = 0
    ) -> tuple[Any, ...]:
        """Return ("accepted", proof, via) or ("uncertain",)."""
        if self.conflicts(key, "at_most_once", request):
            raise ExpectedError("EffectConflictError", key=key)
        record = self.records.get(key)
        if record is not None and record.phase in ("accepted", "uncertain"):
            return self._outcome(key)
        if record is not None and record.phase == "intent":
            self.calls.append("reconcile")
            action = reconcile[0]
            if action == "finds":
                self._accept(key, reconcile[1], "reconcile")
                return self._outcome(key)
            if action in ("nothing", "absent") and record.reason == "proof-rejected":
                raise ExpectedError("EffectUnresolvedError", key=key, reason="proof-rejected")
            if action == "nothing":
                self._become_uncertain(key, "reconcile")
                return self._outcome(key)
            if action == "interrupts":
                raise Interrupted
            if action == "dies":
                raise Crashed
            if action in ("raises", "unserializable"):
                reason = "reconcile-failed" if action == "raises" else "proof-rejected"
                raise ExpectedError("EffectUnresolvedError", key=key, reason=reason)
            assert action == "absent"
            self._fail(key)
        self._record_intent(key, "at_most_once", request, event_position)
        self.calls.append("run")
        self._run_script(key, run)
        if run[0] == "absent":
            self._fail(key)
            raise ExpectedError("EffectFailedError", key=key)
        if run[0] == "raises":
            self._release(key, "run-failed")
            raise ExpectedError("EffectUnresolvedError", key=key, reason="run-failed")
        return self._outcome(key)

    def run_effect(
        self, key: Key, run: Script, request: Any, event_position: int = 0, *, retry_failed: bool = True
    ) -> Any:
        if self.conflicts(key, "idempotent", request):
            raise ExpectedError("EffectConflictError", key=key)
        record = self.records.get(key)
        if record is not None and record.phase == "accepted":
            return record.proof
        if record is not None and record.phase == "uncertain":
            raise ExpectedError("EffectUnresolvedError", key=key, reason="uncertain")
        if record is not None and record.phase == "failed" and not retry_failed:
            raise ExpectedError("EffectFailedError", key=key)
        if record is not None and record.reason == "proof-rejected":
            raise ExpectedError("EffectUnresolvedError", key=key, reason="proof-rejected")
        started = self._record_intent(key, "idempotent", request, event_position)
        self.calls.append("run")
        self._run_script(key, run)
        if run[0] in ("absent", "raises"):
            self._fail(key, is_doubtful=run[0] == "raises" or started.has_doubtful_attempt)
            raise ExpectedError("NotPerformed" if run[0] == "absent" else "Boom")
        record = self.records[key]
        if record.phase == "uncertain":
            raise ExpectedError("EffectUnresolvedError", key=key, reason="uncertain")
        return record.proof

    def _run_script(self, key: Key, run: Script) -> None:
        """Apply the script actions that behave the same under both guarantees."""
        action = run[0]
        if action == "dies":
            raise Crashed
        if action == "interrupts":
            self._release(key, None)
            raise Interrupted
        if action == "unserializable":
            self._release(key, "proof-rejected")
            raise ExpectedError("EffectUnresolvedError", key=key, reason="proof-rejected")
        if action == "returns":
            self._accept(key, run[1], "run")
        elif action == "resolved":
            self._resolve(key, run[1])
            self._succeed_late(key)

    def _resolve(self, key: Key, outcome: Script) -> None:
        if outcome[0] == "accepted":
            self._accept(key, outcome[1], "resolve", "operator (by ann)")
        elif outcome[0] == "uncertain":
            self._become_uncertain(key, "resolve", "operator (by ann)")
        else:
            self._fail(key, "resolve", "operator (by ann)")

    def resolve(self, key: Key, outcome: Script, *, is_current: bool) -> None:
        record = self.records[key]
        if record.phase == "accepted" or not is_current:
            raise ExpectedError("EffectConflictError", key=key)
        has_rejected_result = record.phase == "intent" and record.reason == "proof-rejected"
        has_succeeded = has_rejected_result or record.has_late_success
        if has_succeeded and outcome[0] == "failed":
            raise ExpectedError("EffectConflictError", key=key)
        self._resolve(key, outcome)

    def clear_effect(self, key: Key) -> None:
        record = self.records.pop(key, None)
        if record is not None:
            self._add_event(key, "cleared", record.attempts, reason="cleared")

    def step(self, key: Key, body: Script) -> Any:
        if key in self.steps:
            return self.steps[key]
        self.calls.append("body")
        if body[0] == "interrupts":
            raise Interrupted
        if body[0] == "dies":
            raise Crashed
        if body[0] != "returns":
            raise ExpectedError({"absent": "NotPerformed", "raises": "Boom", "unserializable": "TypeError"}[body[0]])
        self.steps[key] = body[1]
        self._add_other_record()
        return body[1]

    def effects(self, phase: str | None = None, prefix: Key | None = None) -> list[Record]:
        return [
            self.records[key]
            for key in sorted(self.records, key=order)
            if (phase is None or self.records[key].phase == phase) and (prefix is None or starts_with(key, prefix))
        ]

    def unfinished(self) -> list[Record]:
        return [record for record in self.effects() if record.phase in ("intent", "failed")]

    # Recovery

    def recover(
        self,
        cursor: int,
        intents: Callable[[Operation], Sequence[PlannedIntent]],
        *,
        stream: str | None,
        on_unresolved: Callable[[Key], str],
        on_uncertain: Callable[[Key], str],
    ) -> RecoveryResult:
        recovery = RecoveryResult(cursor)
        for operation in self.read(stream, cursor):
            own_intents = [] if operation.position in self.imported else intents(operation)
            keys = {intent.key for intent in own_intents}
            for record in self.unfinished():
                if record.belongs_to(operation) and record.may_have_happened and record.key not in keys:
                    recovery.stopped = (operation.position, record.key, "orphaned")
                    return recovery
            for intent in own_intents:
                reason = self._settle(recovery, intent, operation.position, on_unresolved, on_uncertain)
                if reason is not None:
                    recovery.stopped = (operation.position, intent.key, reason)
                    return recovery
            recovery.cursor = operation.position
        return recovery

    def _settle(
        self,
        recovery: RecoveryResult,
        intent: PlannedIntent,
        event_position: int,
        on_unresolved: Callable[[Key], str],
        on_uncertain: Callable[[Key], str],
    ) -> str | None:
        """Settle one intent. Return the stop reason, or `None` to continue."""
        key, record = intent.key, self.records.get(intent.key)
        if self.conflicts(key, intent.guarantee, intent.request):
            return "conflict"
        if record is not None and record.phase == "accepted":
            recovery.reused += 1
            return None
        if record is None or record.phase != "uncertain":
            if on_unresolved(key) == "skip":
                return "skipped"
            call_count = len(self.calls)
            try:
                if intent.guarantee == "idempotent":
                    self.run_effect(key, intent.run, intent.request, event_position)
                else:
                    self.effect(key, intent.run, intent.reconcile, intent.request, event_position)
            except ExpectedError as expected_error:
                if self.records[key].phase != "uncertain":
                    return "unresolved" if expected_error.name == "EffectUnresolvedError" else "failed"
            if self.records[key].phase == "accepted":
                if "run" in self.calls[call_count:]:
                    recovery.ran += 1
                else:
                    recovery.reconciled += 1
                return None
            recovery.became_uncertain += 1
        if not self.records[key].is_acknowledged and on_uncertain(key) == "stop":
            return "uncertain"
        recovery.uncertain += 1
        return None
