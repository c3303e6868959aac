"""Decoding and upcasting of events. A stored event never changes; `upcast` converts it on every read.

An *envelope* is a `Committed` whose `data` is still undecoded JSON.
"""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Callable, Iterable, Iterator
from types import GenericAlias
from typing import Any, Final

import msgspec

from journal._base.codec import replacements
from journal._base.codec.encoding import encode_json
from journal._base.codec.errors import AmbiguousClassError, TypeMismatchError, ValueRejectedError, format_path
from journal._base.codec.fields import lacks_field
from journal._base.codec.names import CLASS_FIELD, Name, StoredNames, without_class_name
from journal._base.codec.payloads import Codec, decode_json
from journal._base.codec.shapes import DeclaredShape, shapes_of
from journal._base.support.marks import HAS_ADVICE, UNREADABLE_EVENT, add_mark
from journal._base.support.redaction import error_text
from journal._base.support.sizes import VALUE_BYTES_MAX
from journal._engine.log.metadata import IMPORTED
from journal.errors import CorruptRecordError, InvalidOperationError
from journal.values import Committed

_PAYLOAD_INDEX: Final = Committed.__struct_fields__.index("data")
parse_envelope: Final = msgspec.json.Decoder(Committed[msgspec.Raw]).decode
"""Only parses the JSON. `decode_envelope` also removes the fingerprint and handles errors."""
_decode_envelopes: Final = msgspec.json.Decoder(list[Committed[msgspec.Raw]]).decode


class _UpcastRaisedError(TypeMismatchError):
    """Raised when an upcast function has raised. Unlike another mismatch, that may be temporary."""


class TypeFilter(msgspec.Struct, frozen=True):
    """Selects the events that are instances of `classes`. A payload that starts with one of `skipped` is not one."""

    classes: tuple[type, ...]
    skipped: tuple[bytes, ...]


class Schema:
    """The declared type of a journal's events, and the functions that convert older events to it."""

    def __init__(
        self,
        codec: Codec,
        operation: Any,
        upcasts: dict[str | int | None, Callable[[Any], Any]],
        redact: Callable[[str], str] | None,
    ) -> None:
        operation = Any if operation is None else operation
        self.type_codec = codec.of(operation, "events", for_events=True)
        self.names = codec.analyze(lambda: StoredNames(operation, for_events=True), StoredNames, self.type_codec)
        self.upcasts = upcasts
        self.fingerprint = codec.fingerprint
        self._upcast_keys = self.names.upcast_selector(upcasts)
        self._codec = codec
        self._exact: _ExactSchema | None = None
        self._has_checked_hooks = False
        self._redact = redact
        self._page_decoder: msgspec.json.Decoder[list[Committed]] | None = None
        if self.type_codec.is_native:
            self._page_decoder = msgspec.json.Decoder(GenericAlias(list, Committed[operation]))
        self._shapes: dict[str, DeclaredShape] | None = None
        self._skipped_by_class: dict[type, tuple[bytes, ...]] = {}

    @property
    def shapes(self) -> dict[str, DeclaredShape]:
        """The shape of each declared type, by its stored name."""
        # Avoid `cached_property`, which takes a lock on Python 3.11. If another thread
        # forked while we held that lock, the child would inherit it locked and hang here.
        if self._shapes is None:
            self._shapes = self._codec.analyze(lambda: shapes_of(self.names, self._codec), shapes_of, self.names)
        return self._shapes

    @property
    def for_intents(self) -> Schema:
        """The schema for the events that reach `intents`. It is this one, unless a class runs code when it is read."""
        if not self._has_checked_hooks:
            shapes = self.shapes.values()
            hookless = [each for each in shapes if not any(map(replacements.has_hooks, each.types))]
            if len(hookless) < len(shapes):
                self._exact = _ExactSchema(self._codec, self.type_codec.type, self.upcasts, self._redact)
                self._exact.hookless = {each.types[0] for each in hookless}
            self._has_checked_hooks = True
        return self._exact or self

    def generated_field(self, payload: bytes, decoded: Any) -> str | None:
        """Return `Class.key` for a field, at any depth, that got a generated default in `decoded`."""
        shapes = [declared for declared in self.shapes.values() if declared.generated]
        if not shapes:
            return None
        # A container, such as a list of classes, has no shape of its own.
        own_shapes = [declared for declared in shapes if type(decoded) in declared.types]
        data, _ = self.apply_upcasts(decode_json(payload))
        for declared in own_shapes or shapes:
            for index, key in declared.generated:
                cls = declared.types[index]
                if lacks_field(data, decoded, cls, key):
                    return f"{cls.__name__}.{key}"
        return None

    def type_filter(self, types: object, what: str) -> TypeFilter:
        """Return the filter for the argument `what`. `StoredNames.check_classes` has its forms and errors."""
        classes = self.names.check_classes(types, what)
        return TypeFilter(classes, self.names.openings_ruled_out(classes, self.upcasts))

    def is_skipped_by_own_class(self, payload: bytes, decoded: Any) -> bool:
        """Return whether a filter for the class of a decoded payload would skip it, judging by its stored name."""
        cls = type(decoded)
        if not any(member.cls is cls for member in self.names.members):
            return False  # No filter can name it.
        if cls not in self._skipped_by_class:
            self._skipped_by_class[cls] = self.names.openings_ruled_out((cls,), self.upcasts)
        if payload.startswith(self._skipped_by_class[cls]):
            return True
        return self.names.rules_out(decode_json(payload), (cls,), self.upcasts)

    def decode_matches(self, envelopes: Iterable[Committed], classes: tuple[type, ...]) -> Iterator[Committed]:
        """Decode and yield the instances of `classes`. An event of another declared type need not be valid."""
        for envelope in envelopes:
            with contextlib.suppress(msgspec.DecodeError, UnicodeDecodeError):  # `decode_operation` reports these.
                if self.names.rules_out(decode_json(envelope.data), classes, self.upcasts):
                    continue
            event = self.decode_operation(envelope)
            if isinstance(event.data, classes):
                yield event

    def decode(self, payload: bytes) -> Any:
        """Decode a payload, after any upcasts. Raise `TypeMismatchError` if it does not fit the declared type."""
        if self.upcasts and self._upcast_keys(data := decode_json(payload)):
            value, keys = self.apply_upcasts(data)
            return self._load_upcast(value, keys[-1])
        return self._load(payload)

    def upcast_new(self, payload: bytes, operation: Any) -> Any:
        """Return a new event as it will be read. Raise `TypeMismatchError` if it would be mistaken for an old one."""
        decoded = self.decode(payload)
        looks_old = None in self.upcasts and None in self._upcast_keys(decode_json(payload))
        if looks_old and self.fingerprint(decoded) != self.fingerprint(operation):
            raise TypeMismatchError(
                f"{type(operation).__name__} is stored without a name, so upcast[None] would change it. "
                "Declare it as a msgspec.Struct with a tag"
            )
        return decoded

    def decode_page(self, operations: list[bytes]) -> list[Committed] | None:
        """Decode an `OperationPage` in one step. Return `None` if it has to be decoded one event at a time."""
        if self._page_decoder is None:
            return None
        if operations and operations[0].endswith(b'"]'):
            operations = list(map(_without_fingerprint, operations))
        json = b"[%b]" % b",".join(operations)
        if self.type_codec.needs_class_check(json):
            return None
        try:
            if self.upcasts and any(self._upcast_keys(decode_json(each)[_PAYLOAD_INDEX]) for each in operations):
                return None
            return self._page_decoder.decode(json)
        except Exception:  # noqa: BLE001 - `__post_init__` can raise anything; the slow path finds the event
            return None

    def decode_operation(self, envelope: Committed) -> Committed:
        """Return a copy of `envelope` with its JSON payload decoded. Raise `InvalidOperationError` if it is invalid."""
        try:
            return msgspec.structs.replace(envelope, data=self.decode(bytes(envelope.data)))
        except TypeMismatchError as error:
            cause = error.__cause__ or error
            invalid = InvalidOperationError(envelope.stream, envelope.op_id, str(error), envelope.position)
            if not isinstance(error, _UpcastRaisedError):
                add_mark(invalid, UNREADABLE_EVENT)
            if isinstance(error, AmbiguousClassError):
                add_mark(invalid, HAS_ADVICE)
            raise invalid from cause
        except msgspec.DecodeError as error:
            raise CorruptRecordError(
                envelope.position, "its payload is not valid JSON", stream=envelope.stream
            ) from error

    def stored_fingerprint(self, payload: bytes) -> bytes:
        """Return the fingerprint of a decoded payload, or of its plain JSON if it does not fit the declared type."""
        try:
            return self.fingerprint(self.decode(payload))
        except TypeMismatchError:
            return self.fingerprint(decode_json(payload))

    def is_upcast(self, payload: bytes) -> bool:
        """Return whether `upcast` has a function for a payload."""
        return bool(self._upcast_keys(decode_json(payload)))

    def is_foreign(self, payload: bytes) -> bool:
        """Return whether a payload has a stored name that is neither declared nor a key of `upcast`."""
        data = decode_json(payload)
        return self.names.unknown_name(data) is not None and not self._upcast_keys(data)

    def is_other_class(self, payload: bytes, value: Any) -> bool:
        """Return whether a payload is read as another class than `value`. Fingerprints confuse equal class names."""
        with contextlib.suppress(TypeMismatchError):
            cls = type(self.decode(payload))
            return cls is not type(value) and cls.__name__ == type(value).__name__
        return False

    def rivals(self, data: Any, decoded: Any) -> list[str]:
        """Return the names of the other classes that accept a JSON object, and that no stored name rules out."""
        if type(data) is not dict or (type(decoded) is dict and self.names.name_of(data) is None):
            return []
        rivals = []
        for member in self.names.select(data):
            if member.cls is not type(decoded) and member.is_model:
                with contextlib.suppress(TypeMismatchError, TypeError):  # An upcast can return more than plain JSON.
                    self._codec.of(member.annotation, "events").load(encode_json(data))
                    rivals.append(member.cls.__qualname__)
        return rivals

    def apply_upcasts(self, value: Any) -> tuple[Any, list[Name | None]]:
        """Pass plain JSON through its chain of upcasts. Return the last result, and the keys of the functions."""
        used: list[Name | None] = []
        while keys := self._upcast_keys(value):
            # `None` selects stored events, and not the results of an upcast.
            key = next((each for each in keys if each is not None), None) if used else keys[0]
            if used and key is None:
                break
            if key in used:
                if self._is_final(key, value):
                    break
                raise TypeMismatchError(
                    f"upcast has a cycle at the stored name {key!r}. "
                    "Return another type, or leave current events unchanged"
                )
            if type(value) is dict and CLASS_FIELD in value and key != next(self.names.upcast_keys(value)):
                value = without_class_name(value)  # The function gets the same JSON whatever else is in the union.
            used.append(key)
            value = self._call_upcast(key, value)
        return value, used

    def _is_final(self, key: Name | None, value: Any) -> bool:
        """Return whether an upcast has edited an event of a declared class, and would leave the result as it is."""
        is_declared = any(member.is_model for member in self.names.select(value))
        return is_declared and self._call_upcast(key, copy.deepcopy(value)) == value

    def _call_upcast(self, key: Name | None, value: Any) -> Any:
        try:
            return self.upcasts[key](value)
        except Exception as error:
            raise _UpcastRaisedError(f"upcast[{key!r}] raised {error_text(error, self._redact)}") from error

    def _load(self, payload: bytes) -> Any:
        try:
            decoded = self.type_codec.load(payload)
        except TypeMismatchError as error:
            if (name := self.names.unknown_name(decode_json(payload))) is None:
                raise
            raise TypeMismatchError(f"stored name {name!r:.200} is in neither the event type nor upcast") from error
        if self.type_codec.needs_class_check(payload):
            self.names.check_tag(decode_json(payload), type(decoded))
        return decoded

    def _load_upcast(self, value: Any, key: Name | None) -> Any:
        try:
            # Plain JSON is read like a stored payload, so it may keep fields that the type no longer has.
            try:
                return self._load(self._codec.json.dump(value, VALUE_BYTES_MAX)[0])
            except ValueRejectedError:
                return self.type_codec.dump(value, VALUE_BYTES_MAX)[1]
        except (TypeMismatchError, ValueRejectedError) as error:
            raise TypeMismatchError(f"upcast[{key!r}] returned an invalid event: {error}") from error


class _ExactSchema(Schema):
    """Treats an event as unreadable if its class has replaced a stored number, such as the amount to charge."""

    hookless: set[type]
    """The classes of events that run no code when they are read, and so need no comparison."""

    def decode_page(self, operations: list[bytes]) -> list[Committed] | None:
        events = super().decode_page(operations)
        for event, operation in zip(events or (), operations, strict=False):
            if type(event.data) not in self.hookless and self._find_replaced_number(event, decode_envelope(operation)):
                return None
        return events

    def decode_operation(self, envelope: Committed) -> Committed:
        event = super().decode_operation(envelope)
        if type(event.data) not in self.hookless and (path := self._find_replaced_number(event, envelope)):
            reason = (
                f"{type(event.data).__name__} replaces the stored number at {path}, so the event's effects would use "
                f"another value. In that class, {replacements.ADVICE}."
            )
            error = InvalidOperationError(event.stream, event.op_id, reason, event.position)
            raise add_mark(add_mark(error, UNREADABLE_EVENT), HAS_ADVICE)
        return event

    def _find_replaced_number(self, event: Committed, envelope: Committed) -> str | None:
        """Return the path of the first number that an event and its envelope disagree about."""
        if IMPORTED in event.metadata:  # An imported event has no intents.
            return None
        data, _ = self.apply_upcasts(decode_json(envelope.data))
        replaced = replacements.find_replaced(self.type_codec, data, event.data)
        return next((format_path(path) for path, is_number in replaced.items() if is_number), None)


def _without_fingerprint(operation: bytes) -> bytes:
    """Remove the fingerprint from an item of an `OperationPage`. An item with a payload can have an empty one."""
    return operation.rpartition(b",")[0] + b"]" if operation.endswith(b'"]') else operation


def decode_envelopes(operations: list[bytes]) -> list[Committed]:
    """Act like `decode_envelope` for a whole page, in one step if possible."""
    try:
        return _decode_envelopes(b"[%b]" % b",".join(operations))
    except (msgspec.DecodeError, UnicodeDecodeError):
        return list(map(decode_envelope, operations))


def decode_envelope(operation: bytes) -> Committed:
    """Decode an item of an `OperationPage`, but leave its payload as JSON."""
    try:
        return parse_envelope(_without_fingerprint(operation))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CorruptRecordError(None, "an event is not valid JSON") from error
