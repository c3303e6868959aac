"""Calls of a reducer, and the checks of the states that it returns.

A cached state, a snapshot and a full replay must agree, although only the first two have been stored as JSON. So by
default, `apply` always receives a state that was decoded from JSON. With `copy=False`, a replay passes each result to
the next call instead, and a state is rejected if `apply` could tell it from its decoded copy.

The methods that call a reducer must run inside `as_hook`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, Literal

from msgspec.structs import replace

from journal._base.codec.errors import ValueRejectedError
from journal._base.codec.exactness import check_exact, check_no_constants, check_unshared
from journal._base.format.records import OperationRecord
from journal._base.support.sizes import VALUE_BYTES_MAX
from journal._engine.log.hooks import Aggregate, EventRef, Hooks, StreamState, invalid_operation
from journal._engine.log.schemas import decode_envelopes
from journal.errors import CorruptRecordError
from journal.values import Committed, Envelope

_COMPARE_EVERY: Final = 32
"""How often a replay checks a copy. Otherwise a state that nests deeper with each event would overflow the C stack."""


class Folder:
    """Calls the reducer of one stream."""

    def __init__(self, hooks: Hooks, aggregate: Aggregate, stream: str) -> None:
        self.hooks = hooks
        self.reducer = aggregate.reducer
        self.codec = aggregate.codec
        self.stream = stream

    def start(self, name: Literal["initial", "upgrade"], *arguments: object) -> bytes:
        """Return the result of a reducer's function as JSON. `apply` gets only its copy, so it may be converted."""
        ref = (self.stream, "", None)
        value = self.hooks.call(ref, name, getattr(self.reducer, name), *arguments)
        return self._dump(ref, name, value)[0]

    def apply(self, ref: EventRef, value: Any, data: Any, source: OperationRecord | Committed, sequence: int) -> Any:
        """Return the unchecked result of `apply` for the event `source`, whose decoded payload is `data`."""
        event = data
        if self.reducer.envelope:
            at_ns = source.at_ns if isinstance(source, Committed) else source.at
            event = Envelope(data, sequence, source.op_id, source.actor, at_ns)
        return self.hooks.call(ref, "apply", self.reducer.apply, value, event)

    def apply_checked(
        self,
        state: StreamState,
        ref: EventRef,
        source: OperationRecord | Committed,
        data: Any,
        decode: Callable[[], Any],
    ) -> bytes:
        """Return the JSON of the next state, after all checks of an append. `decode` returns another copy of `data`."""
        sequence = state.sequence + 1

        def repeat() -> Any:
            return self.apply(ref, self.codec.load(state.json), decode(), source, sequence)

        return self.encode(ref, self.apply(ref, self.codec.load(state.json), data, source, sequence), repeat)

    def encode(self, ref: EventRef, value: Any, repeat: Callable[[], Any] | None = None) -> bytes:
        """Check a result of `apply`, and return its JSON. `repeat` computes it again, which reveals its constants."""
        json, copy = self._dump(ref, "apply", value)
        if self.reducer.copy:
            return json
        try:
            check_exact(value, copy)
            mutable_paths = check_unshared(value)
            if mutable_paths and repeat is not None:
                check_no_constants(mutable_paths, repeat())
        except ValueRejectedError as error:
            reason = f"apply returned a state that needs a copy: {error}, or remove copy=False"
            raise invalid_operation(ref, reason) from error
        return json

    def _dump(self, ref: EventRef, name: str, value: Any) -> tuple[bytes, Any]:
        try:
            return self.codec.dump(value, VALUE_BYTES_MAX)
        except ValueRejectedError as error:
            raise invalid_operation(ref, f"{name} returned a state that cannot be stored: {error}") from error


class StateReplay:
    """Applies stored events to a state, a page at a time.

    With `checks_each`, each event gets the checks of an append. If the reducer has `copy=False`, the events are also
    applied without copies, as `load` applies them, and both ways must give the same states.

    Attributes:
        sequence: The sequence of the last event that was applied.
        state: The last state that was encoded. It is up to date once `sequence` has reached `through`.
    """

    def __init__(self, folder: Folder, start: StreamState, through: int, *, checks_each: bool = False) -> None:
        self.sequence = start.sequence
        self.state = start
        self._folder = folder
        self._through = through
        self._checks_each = checks_each
        self._value: Any = None  # the first argument of the next call that does not start from `state`
        self._start = start

    def add(self, operations: list[bytes]) -> int:
        """Apply the items of an `OperationPage`, and return the position of the last, or 0 if there are none."""
        if not operations:
            return 0
        folder, schema = self._folder, self._folder.hooks.schema
        if self._checks_each:
            return self._add_checked(decode_envelopes(operations))
        decoded = schema.decode_page(operations)
        events = decoded or decode_envelopes(operations)
        value = folder.codec.load(self.state.json) if self.sequence == self.state.sequence else self._value
        for event in events:
            ref = self._advance(event)
            data = event.data if decoded else schema.decode_operation(event).data
            value = folder.apply(ref, value, data, event, event.sequence)
            if event.sequence >= self._through:
                self._keep(event, folder.encode(ref, value))
            elif folder.reducer.copy:
                value = self._copy(ref, value)
        self._value = value
        return events[-1].position

    def _add_checked(self, envelopes: list[Committed]) -> int:
        for envelope in envelopes:
            ref = self._advance(envelope)
            decode = partial(self._decode, envelope)
            self._keep(envelope, self._folder.apply_checked(self.state, ref, envelope, decode(), decode))
            if not self._folder.reducer.copy:
                self._check_without_copies(ref, envelope)
        return self.state.position

    def _check_without_copies(self, ref: EventRef, envelope: Committed) -> None:
        """Apply an event to the previous result itself, and raise unless that gives `state`."""
        folder, fingerprint = self._folder, self._folder.hooks.schema.fingerprint
        is_first = envelope.sequence == self._start.sequence + 1
        previous = folder.codec.load(self._start.json) if is_first else self._value
        self._value = folder.apply(ref, previous, self._decode(envelope), envelope, envelope.sequence)
        json = folder.encode(ref, self._value)
        if json == self.state.json:
            return
        # Equal states can have different JSON, because a set has no fixed order.
        if fingerprint(folder.codec.load(json)) != fingerprint(folder.codec.load(self.state.json)):
            reason = "apply returns another state if it does not get a copy of the previous one. Remove copy=False"
            raise invalid_operation(ref, reason)

    def _decode(self, envelope: Committed) -> Any:
        return self._folder.hooks.schema.decode_operation(envelope).data

    def _advance(self, event: Committed) -> EventRef:
        """Check that an event is the next one, and count it."""
        self.sequence += 1
        if event.repeated or event.epoch != self.state.epoch or event.sequence != self.sequence:
            raise CorruptRecordError(event.position, f"event {self.sequence} is missing", stream=self._folder.stream)
        return self._folder.stream, event.op_id, event.position

    def _copy(self, ref: EventRef, value: Any) -> Any:
        """Return a result of `apply` as it would read back. Most of the time of that goes into the comparison."""
        codec = self._folder.codec
        if self.sequence % _COMPARE_EVERY and (json := codec.dump_unchecked(value, VALUE_BYTES_MAX)) is not None:
            try:
                return codec.load(json)
            except Exception:  # noqa: BLE001, S110 - `encode` converts the value or reports the problem
                pass
        return codec.load(self._folder.encode(ref, value))

    def _keep(self, event: Committed, json: bytes) -> None:
        self.state = replace(self.state, sequence=event.sequence, position=event.position, json=json)
