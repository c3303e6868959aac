"""Decoding and upcasting of operations. A stored operation never changes; `upcast` converts it on every read.

An *envelope* is a `Committed` whose `operation` is still undecoded JSON.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from types import GenericAlias
from typing import Any, Final

import msgspec

from journal._codec.payloads import Codec, TypeMismatchError, ValueRejectedError, decode_json
from journal._codec.types import CLASS_FIELD, class_of, struct_tag, union_members
from journal._core.log.streams import Epoch
from journal._support.redaction import error_text
from journal._support.sizes import VALUE_BYTES_MAX
from journal.errors import CorruptRecordError, InvalidOperationError
from journal.values import Committed

_decode_envelope: Final = msgspec.json.Decoder(Committed[msgspec.Raw]).decode


class Schema:
    """The declared type of a journal's operations, and the functions that convert older operations to it."""

    def __init__(
        self,
        codec: Codec,
        operation: Any,
        upcasts: dict[str | int | None, Callable[[Any], Any]],
        redact: Callable[[str], str] | None,
    ) -> None:
        operation = Any if operation is None else operation
        self.type_codec = codec.of(operation, "operation")
        self.upcasts = upcasts
        self.fingerprint = codec.fingerprint
        self._json = codec.json
        self._redact = redact
        self._page_decoder: msgspec.json.Decoder[list[Committed]] | None = None
        if self.type_codec.is_native and not upcasts:
            self._page_decoder = msgspec.json.Decoder(GenericAlias(list, Committed[operation]))
        structs = [cls.__struct_config__ for cls in map(class_of, union_members(operation)) if struct_tag(cls)]
        self._tags = {struct.tag for struct in structs}
        self._tag_field = structs[0].tag_field if structs else "type"
        self._is_array_like = any(struct.array_like for struct in structs)
        self._untyped = None if operation is Any else Schema(codec, Any, {}, redact)

    def for_stream(self, epoch: Epoch) -> Schema:
        """Return the schema for the stream with this epoch. Only its handler knows the type of a private stream."""
        return self._untyped if epoch.is_private and self._untyped else self

    def decode(self, payload: bytes) -> Any:
        """Decode a payload, after any upcasts. Raise `TypeMismatchError` if it does not fit the declared type."""
        if self.upcasts and self._tag_of(value := decode_json(payload)) in self.upcasts:
            return self._upcast(value)
        return self._load(payload)

    def upcast_new(self, payload: bytes, operation: Any) -> Any:
        """Return a new operation as it will be read. Raise `TypeMismatchError` if it would be mistaken for an old one."""
        decoded = self.decode(payload)
        looks_old = None in self.upcasts and self._tag_of(decode_json(payload)) is None
        if looks_old and self.fingerprint(decoded) != self.fingerprint(operation):
            raise TypeMismatchError(
                f"{type(operation).__name__} is stored without a tag, so upcast[None] would change it; "
                "declare it as a msgspec.Struct with a tag"
            )
        return decoded

    def decode_page(self, operations: list[bytes]) -> list[Committed] | None:
        """Decode an `OperationPage` in one step. Return `None` if it has to be decoded one operation at a time."""
        if self._page_decoder is None:
            return None
        json = b"[%b]" % b",".join(operations)
        if self.type_codec.needs_class_check(json):
            return None
        try:
            return self._page_decoder.decode(json)
        except Exception:  # noqa: BLE001 - `__post_init__` can raise anything; the slow path finds the operation
            return None

    def decode_operation(self, envelope: Committed) -> Committed:
        """Return a copy of `envelope` with its JSON payload decoded. Raise `InvalidOperationError` if it is invalid."""
        try:
            return msgspec.structs.replace(envelope, operation=self.decode(bytes(envelope.operation)))
        except TypeMismatchError as error:
            cause = error.__cause__ or error
            raise InvalidOperationError(envelope.stream, envelope.op_id, str(error), envelope.position) from cause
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
        return self._tag_of(decode_json(payload)) in self.upcasts

    def _load(self, payload: bytes) -> Any:
        try:
            return self.type_codec.load(payload)
        except TypeMismatchError as error:
            tag = self._tag_of(decode_json(payload))
            if tag is None or not self._tags or tag in self._tags:
                raise
            raise TypeMismatchError(f"tag {tag!r} is in neither the operation type nor upcast") from error

    def _upcast(self, value: Any) -> Any:
        seen: list[object] = []
        while (tag := self._tag_of(value)) in self.upcasts:
            if tag is None and seen:  # `None` selects stored operations, and not the results of an upcast.
                break
            if tag in seen:
                raise TypeMismatchError(f"upcast has a cycle at tag {tag!r}")
            seen.append(tag)
            try:
                value = self.upcasts[tag](value)
            except Exception as error:
                raise TypeMismatchError(f"upcast[{tag!r}] raised {error_text(error, self._redact)}") from error
        try:
            # Plain JSON is read like a stored payload, so it may keep fields that the type no longer has.
            with contextlib.suppress(ValueRejectedError):
                return self._load(self._json.dump(value, VALUE_BYTES_MAX)[0])
            return self.type_codec.dump(value, VALUE_BYTES_MAX)[1]
        except (TypeMismatchError, ValueRejectedError) as error:
            raise TypeMismatchError(f"upcast[{seen[-1]!r}] returned an invalid operation: {error}") from error

    def _tag_of(self, value: object) -> str | int | None:
        if self._is_array_like:
            tag = value[0] if isinstance(value, list) and value else None
        else:
            tag = value.get(CLASS_FIELD, value.get(self._tag_field)) if isinstance(value, dict) else None
        return tag if type(tag) in (str, int) else None


def decode_envelope(operation: bytes) -> Committed:
    """Decode an item of an `OperationPage`, but leave its payload as JSON."""
    try:
        return _decode_envelope(operation)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CorruptRecordError(None, "an operation is not valid JSON") from error
