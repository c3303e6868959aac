"""A *reaction* is a handler of events. The input of each of its jobs is a copy of one event, in a private stream."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

import msgspec

from journal._codec.names import class_names
from journal._codec.payloads import TypeMismatchError
from journal._codec.shapes import DeclaredShape
from journal._core.log.metadata import decode_metadata
from journal._core.log.schemas import Schema, parse_envelope
from journal._core.log.streams import REACTION_PREFIX
from journal._core.requests import Context
from journal._format.records import OperationRecord
from journal._store import Reader, digest
from journal._support.sizes import OP_ID_BYTES_MAX
from journal.values import AlreadyCommitted, Committed, JobInfo


class ReactionSchema(Schema):
    """The types that a reaction lists. As the handler's schema, it decodes a copy to a `Committed`.

    Attributes:
        declared: The texts by which a worker shows these types to the relays of other processes.
    """

    def __init__(self, ctx: Context, events: Schema, name: str, on: object) -> None:
        super().__init__(ctx.codec, Any, {}, ctx.redact)
        self._events = events
        self._name = name
        self._classes = events.type_filter(on, f"the events of reaction {name!r}").classes
        members = [member for member in events.names.members if isinstance(member.cls, type)]
        tags = {member.cls: member.choices[member.place] for member in members if member.place is not None}
        # Other code may store a class under a longer or shorter name, depending on the rest of its union.
        self._texts = {each.cls: self._declarations(tags.get(each.cls) or class_names(each.cls)) for each in members}
        stored = events.names.class_fields()
        self.declared: set[str] = set()
        for cls in filter(self._lists, self._texts):
            self.declared |= self._declarations(tags.get(cls) or [stored.get(cls, cls.__name__)])

    def _declarations(self, stored_names: Collection[object]) -> set[str]:
        return {f"handler {self._name!r} on {each!r}" for each in stored_names}

    def _lists(self, cls: type) -> bool:
        return issubclass(cls, self._classes)

    def wants(self, cls: type, declared: set[str]) -> bool:
        """Return whether this code lists a class, or the code of a worker that has made some declarations."""
        return self._lists(cls) or not declared.isdisjoint(self._texts.get(cls, ()))

    def decode(self, payload: bytes) -> Committed:
        """Decode the copy of an event. Raise `TypeMismatchError` if it is invalid, or its type is not listed."""
        envelope = envelope_of(payload)
        event = self._events.decode(bytes(envelope.data))
        if not self._lists(type(event)):
            raise TypeMismatchError(f"the reaction does not list {type(event).__name__}; add it, or cancel the job")
        return msgspec.structs.replace(envelope, data=event)

    def value_shapes(self) -> list[DeclaredShape]:
        """Return the shapes of the listed types."""
        return [declared for declared in self._events.value_shapes() if any(map(self._lists, declared.types))]

    def ignored_keys(self, payload: bytes, decoded: Any) -> set[object]:
        """Return the ignored keys of the event in a copy."""
        return self._events.ignored_keys(bytes(envelope_of(payload).data), decoded.data)

    def decode_for_order(self, payload: bytes) -> Committed:
        """Act like `decode`, but raise only when `data` is used. A job without an order holds up all later ones."""
        try:
            return self.decode(payload)
        except TypeMismatchError as error:
            return _InvalidEvent(**msgspec.structs.asdict(envelope_of(payload)), problem=str(error))


class _InvalidEvent(Committed[Any], frozen=True):
    problem: str = ""

    def __getattribute__(self, name: str) -> Any:
        if name == "data":
            raise TypeMismatchError(
                f"{self.problem}; this job holds up all later ones, because ordered_by reads event.data; "
                "ordering by event.stream avoids that"
            )
        return super().__getattribute__(name)


def envelope_of(payload: bytes) -> Committed:
    """Return the event in a copy, with its own payload as JSON."""
    try:
        return parse_envelope(payload)
    except msgspec.ValidationError:
        raise TypeMismatchError("the value was appended to the reaction's own stream; cancel the job") from None


def read_root_metadata(reader: Reader, root: int) -> Mapping[str, str]:
    """Return the metadata of the event at the `root` of a reaction's descendant. It is empty if the event is gone."""
    record = reader.read_records([root])[0].record
    if not isinstance(record, OperationRecord) or not record.payload:
        return {}
    # After a restore, the root can be the event itself instead of its copy, or the backup's last record.
    if not record.stream.startswith(REACTION_PREFIX):
        return decode_metadata(record.metadata)
    try:
        return envelope_of(record.payload).metadata
    except TypeMismatchError:
        return {}


def event_of(job: JobInfo, data: object) -> Committed | None:
    """Return the event in a job's untyped input, or `None` if the job is not a reaction's or its input was erased."""
    if job.stream != REACTION_PREFIX + job.handler:
        return None
    try:
        return msgspec.convert(data, Committed[Any])
    except msgspec.ValidationError:
        return None


def with_readable_event(arguments: dict[str, Any], event: Committed) -> dict[str, Any]:
    """Replace each untyped argument that is a job's event, which is stored as an array, with an object for display."""
    identity = [event.stream, event.sequence, event.position, event.op_id]
    readable = dict(arguments)
    for name, value in arguments.items():
        if isinstance(value, list) and value[: len(identity)] == identity:
            readable[name] = {"data": event.data, "stream": event.stream, "op_id": event.op_id}
    return readable


def job_id(event: Committed | AlreadyCommitted | OperationRecord) -> str:
    """Return the ID of an event's jobs. It is the same if the event is appended again after a restore."""
    text = f"{id_prefix(event.stream)}{event.epoch}/{event.op_id}"
    return text if len(text.encode()) <= OP_ID_BYTES_MAX else id_prefix(event.stream) + digest(text.encode()).hex()


def id_prefix(stream: str) -> str:
    """Return the start of the IDs of the jobs for a stream's events."""
    return stream.replace("%", "%25").replace("/", "%2F") + "/"
