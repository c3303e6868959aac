"""Serialization of events, states and results as JSON.

Every value is decoded and compared with the original before it is written. Common values take a fast path that stays
in C. Any value that the fast path cannot confirm goes to the general path, which accepts it or explains the rejection.
"""

from __future__ import annotations

import contextlib
import functools
import marshal
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from hashlib import sha256
from operator import attrgetter
from typing import Any, Final

import msgspec
from msgspec import inspect
from msgspec.structs import astuple

from journal._base.codec import types as codec_types
from journal._base.codec.canonical import canonical_form, plain_form
from journal._base.codec.comparison import MARSHAL_VERSION, are_identical, check_preserved
from journal._base.codec.decoding import ConverterBuilder, DecodeHook, mismatch
from journal._base.codec.depth import check_json_depth, check_shape
from journal._base.codec.encoding import EncodeHook, Encoder, encode_json, encode_with_paths
from journal._base.codec.errors import (
    CLEAR_TEXT_ADVICE,
    CLEAR_TEXT_PROBLEM,
    Path,
    TypeMismatchError,
    ValueRejectedError,
    format_path,
)
from journal._base.codec.fields import unread_paths
from journal._base.codec.names import CLASS_FIELD, CLASS_FIELD_JSON, check_class_names
from journal._base.format.packing import DIGEST_BYTES
from journal._base.support.contexts import context_manager
from journal._base.support.generics import T
from journal.values import Committed

decode_json: Final = msgspec.json.Decoder().decode
_shared: Final[ContextVar[_SharedCaches | None]] = ContextVar("shared", default=None)
"""The caches of the enclosing `sharing_codecs` block."""


_MARSHAL_TYPES: Final = (
    inspect.AnyType
    | inspect.NoneType
    | inspect.BoolType
    | inspect.IntType
    | inspect.FloatType
    | inspect.StrType
    | inspect.LiteralType
    | inspect.UnionType
    | inspect.ListType
    | inspect.VarTupleType
    | inspect.TupleType
    | inspect.DictType
    | inspect.TypedDictType
)


class Codec:
    """A journal's serialization hooks, with a cache of the codecs for its declared types."""

    def __init__(self, enc_hook: EncodeHook | None = None, dec_hook: DecodeHook | None = None) -> None:
        self._encoder = Encoder(enc_hook)
        self._path_encoder = Encoder(functools.partial(encode_with_paths, enc_hook))
        self._create = functools.partial(TypeCodec, enc_hook=enc_hook, dec_hook=dec_hook)
        has_hooks = enc_hook is not None or dec_hook is not None
        self._shared = None if has_hooks else _shared.get()
        create = self._shared.create_codec if self._shared else self._create
        self._cached = functools.lru_cache(codec_types.CACHED_TYPES_MAX)(create)
        self.json = self._cached(Any, for_events=False)

    def analyze(self, analysis: Callable[[], T], *subjects: object) -> T:
        """Return `analysis()`. In a `sharing_codecs` block, reuse its result for the very same `subjects`."""
        if self._shared is None:
            return analysis()
        results = self._shared.results_for(*map(id, subjects))
        if not results:
            results += analysis(), subjects  # Keeping the subjects alive prevents the reuse of their IDs.
        result: T = results[0]
        return result

    def of(self, annotation: Any, name: str, *, for_events: bool = False) -> TypeCodec:
        """Return the codec for a type. `None` and `Any` mean plain JSON.

        `StoredNames` explains `for_events`.

        Raises:
            TypeError: The type cannot be stored. The message refers to it as the argument `name`.
        """
        if annotation is None or annotation is Any:
            return self.json
        try:
            try:
                return self._cached(annotation, for_events=for_events)
            except TypeError:  # the annotation may be unhashable
                return self._create(annotation, for_events=for_events)
        except Exception as error:
            raise TypeError(f"{name}={annotation!r} cannot be stored: {error}") from error

    def fingerprint(self, value: object) -> bytes:
        """Return a hash that is the same for equal values, in any process.

        Raises:
            TypeError: The value cannot be serialized.
        """
        try:
            if (form := plain_form(value)) is not None:
                return sha256(form).digest()[:DIGEST_BYTES]
        except Exception:  # noqa: BLE001, S110 - the general path reports the problem
            pass
        try:
            check_shape(value, is_stored=False)
            # The path encoder could change the fingerprint of a pydantic model that contains a file path.
            with contextlib.suppress(ValueRejectedError):
                return sha256(canonical_form(value, self._encoder)).digest()[:DIGEST_BYTES]
            return sha256(canonical_form(value, self._path_encoder)).digest()[:DIGEST_BYTES]
        except ValueRejectedError as error:
            raise TypeError(str(error)) from error
        except Exception as error:
            raise TypeError(_unserializable(value, error)) from error


class TypeCodec:
    """Serializes the values of one declared type.

    Attributes:
        type: The declared type, or `Any` for plain JSON.
        is_native: Whether msgspec decodes the type without hooks, so that it can be part of a larger decoder.
    """

    def __init__(
        self,
        annotation: Any,
        enc_hook: EncodeHook | None,
        dec_hook: DecodeHook | None,
        *,
        for_events: bool = False,
    ) -> None:
        parts = codec_types.native_parts(annotation)
        self.type = annotation
        self.is_native = parts is not None
        if not self.is_native and (secret := codec_types.find_secret(annotation, (), [])):
            cls, path = secret
            raise TypeError(f"its {cls.__name__} at {format_path(path)} {CLEAR_TEXT_PROBLEM}; {CLEAR_TEXT_ADVICE}")

        if not self.is_native:
            enc_hook = functools.partial(encode_with_paths, enc_hook)
        builder = ConverterBuilder(enc_hook, dec_hook, for_events=for_events)
        self._decode: Callable[[bytes], Any]
        if self.is_native:
            self._decode = msgspec.json.Decoder(annotation).decode
        else:
            convert = builder.build(annotation)
            self._decode = lambda data: convert(decode_json(data), ())
        self._encoder = Encoder(enc_hook, builder.named_classes, is_stored=True)

        self._has_fast_path = parts is not None and not any(map(_needs_own_encoder, parts))
        self._field_getters = _field_getters_of(annotation)
        self._can_marshal = all(
            isinstance(part, _MARSHAL_TYPES) or getattr(part, "cls", None) in self._field_getters
            for part in parts or ()
        )
        self._has_native_models = any(
            isinstance(part, inspect.StructType | inspect.DataclassType) for part in parts or ()
        )
        self._schema_hash: bytes | None = None
        self._is_plainly_copied: bool | None = None

    @property
    def schema_hash(self) -> bytes:
        """A hash of the type's structure. Renaming or moving a class does not change it."""
        if self._schema_hash is None:  # `cached_property` takes a lock on Python 3.11, which is unsafe across a fork
            form = canonical_form(codec_types.describe_schema(self.type), self._encoder)
            self._schema_hash = sha256(form).digest()[:DIGEST_BYTES]
        return self._schema_hash

    def needs_class_check(self, data: bytes) -> bool:
        """Return whether JSON may have a class name that msgspec would ignore when it decodes this native type."""
        return self._has_native_models and data.find(CLASS_FIELD_JSON) >= 0  # On bytes, `in` is slower.

    def load(self, data: bytes) -> Any:
        """Decode stored JSON.

        Raises:
            TypeMismatchError: The JSON does not match the type.
            msgspec.DecodeError: The data is not JSON.
        """
        try:
            decoded = self._decode(data)
        except (TypeMismatchError, RecursionError, MemoryError):
            raise
        except Exception as error:
            try:
                decode_json(data)  # a typed decoder can stop at a mismatch before it reaches invalid JSON
            except UnicodeDecodeError:
                raise msgspec.DecodeError("JSON is not valid UTF-8") from None
            try:
                self._decode(data)
            except Exception:  # noqa: BLE001 - the same error again
                raise mismatch(error) from error
            raise  # The data is valid, so this came from a signal handler.
        if self.needs_class_check(data):
            check_class_names(decode_json(data), decoded)
        return decoded

    def dump(self, value: Any, max_bytes: int) -> tuple[bytes, Any]:
        """Return the JSON for a value, and the copy that `load` returns for that JSON.

        Raises:
            ValueRejectedError: The value is too large, is nested too deeply, or would not read back equal and with the
                same types. Plain JSON may be converted to the declared type if no content is lost.
        """
        data, decoded, is_identical = b"", None, False
        try:
            is_shallow = (type(value) is str and len(value) <= max_bytes) or check_shape(value, is_stored=True)
        except ValueRejectedError:
            raise
        except Exception as error:
            raise ValueRejectedError(_unserializable(value, error)) from error
        if self._has_fast_path and is_shallow:
            try:
                data = encode_json(value)
                decoded = self._decode(data)
                if self.type is Any:
                    if type(value) is not str:
                        marshal.dumps(value, MARSHAL_VERSION)  # rejects subclasses, which `==` would miss
                    is_identical = decoded == value
                elif type(value) is type(decoded):
                    getter = self._field_getters.get(type(value))
                    left, right = (getter(value), getter(decoded)) if getter else ((value,), (decoded,))
                    if self._can_marshal:
                        is_identical = marshal.dumps(left, MARSHAL_VERSION) == marshal.dumps(right, MARSHAL_VERSION)
                    else:
                        is_identical = are_identical([*left], [*right])
            except Exception:  # noqa: BLE001, S110 - the general path reports the problem
                pass
        if not is_identical:
            data, decoded = self._dump_general(value)
        if len(data) > max_bytes:
            raise ValueRejectedError(f"value is too large: {len(data)} bytes of JSON, and the limit is {max_bytes}")
        return data, decoded

    def dump_unchecked(self, value: Any, max_bytes: int) -> bytes | None:
        """Return JSON that reads back like that of `dump`, without comparing it. Return `None` if only `dump` can tell.

        If `dump` would reject the value, the JSON may lose content or fail to load. The depth is not checked either.
        """
        if self._is_plainly_copied is None:  # Only the types of states need this.
            parts = codec_types.native_parts(self.type)
            self._is_plainly_copied = parts is not None and all(map(_is_plainly_copied, parts))
        if not self._is_plainly_copied:
            return None
        try:
            data = encode_json(value)
        except Exception:  # noqa: BLE001 - `dump` converts the value or reports the problem
            return None
        return data if len(data) <= max_bytes else None

    def difference(self, first: Any, second: Any) -> str | None:
        """Describe the first part in which two decoded values differ, without quoting it."""
        try:
            if not are_identical([first], [second]):
                check_preserved(first, second, self._encoder)
        except ValueRejectedError as error:
            return error.problem
        except Exception as error:  # noqa: BLE001 - a signalling NaN raises, and so can the `==` of any class
            return f"comparison raised {type(error).__name__}"
        return None

    def dropped_paths(self, data: Any, decoded: Any) -> list[Path]:
        """Return the paths of the fields of plain JSON that were ignored when it was decoded."""
        paths = [path for path in unread_paths(data, decoded) if path[-1] != CLASS_FIELD]
        with contextlib.suppress(ValueRejectedError):
            if paths and decode_json(encode_json(self._encoder.to_json(decoded))) == data:
                return []  # A model with its own serializer stores other keys than those of its fields.
        return paths

    def _dump_general(self, value: Any) -> tuple[bytes, Any]:
        try:
            try:
                return self._round_trip(value, self._encoder)
            except (ValueRejectedError, TypeMismatchError):
                if self.is_native:
                    raise
            # A pydantic model may write aliases that it does not read.
            return self._round_trip(value, msgspec.structs.replace(self._encoder, by_alias=False))
        except ValueRejectedError:
            raise
        except TypeMismatchError as error:
            raise ValueRejectedError(f"value does not match the declared type: {error}") from error
        except Exception as error:
            raise ValueRejectedError(_unserializable(value, error)) from error

    def _round_trip(self, value: Any, encoder: Encoder, *, is_converted: bool = False) -> tuple[bytes, Any]:
        data = encode_json(encoder.to_json(value)).strip()  # A hook may return a `msgspec.Raw` with outer spaces.
        check_json_depth(data)
        decoded = self.load(data)
        if are_identical([value], [decoded]):
            return data, decoded
        decode_json(data)  # `msgspec.Raw` can contain invalid JSON
        check_preserved(value, decoded, encoder)
        # Store the result of a conversion. Otherwise, each read would generate new default values.
        return (data, decoded) if is_converted else self._round_trip(decoded, encoder, is_converted=True)


class _SharedCaches:
    """The codecs of a `sharing_codecs` block, and the results of `Codec.analyze`."""

    def __init__(self) -> None:
        @functools.lru_cache(codec_types.CACHED_TYPES_MAX)
        def create(annotation: Any, _spelling: str, *, for_events: bool) -> TypeCodec:
            return TypeCodec(annotation, None, None, for_events=for_events)

        @functools.lru_cache(codec_types.CACHED_TYPES_MAX)
        def results_for(*_ids: int) -> list[Any]:
            return []

        self._create = create
        self.results_for = results_for

    def create_codec(self, annotation: Any, *, for_events: bool) -> TypeCodec:
        """Return the codec for a type. Annotations can be equal although they differ, as `A | B` and `B | A` do."""
        return self._create(annotation, repr(annotation), for_events=for_events)


@context_manager
def sharing_codecs() -> Iterator[None]:
    """Let the journals without hooks that are opened in a `with` block share their analysis of types and reducers.

    A cache for the whole process would keep classes alive, and would miss a change to a class between two tests.
    Sharing a `TypeCodec` is safe, because all that it remembers is derived from its type.
    """
    token = _shared.set(_SharedCaches())
    try:
        yield
    finally:
        _shared.reset(token)


def _unserializable(value: object, error: Exception) -> str:
    return f"serializing a value of type {type(value).__name__!r} raised {type(error).__name__}"


def _needs_own_encoder(part: inspect.Type) -> bool:
    """Return whether msgspec alone would not encode this part of a type in the form that the journal stores."""
    if isinstance(part, inspect.SetType | inspect.FrozenSetType):
        return True  # msgspec cannot sort sets without also sorting maps.
    if codec_types.class_of(getattr(part, "cls", None)) is Committed:
        return True  # msgspec would store empty metadata.
    if isinstance(part, inspect.DataclassType):  # msgspec omits the defaults of a dataclass that it decoded.
        return any(field.default is not msgspec.NODEFAULT for field in part.fields)
    return False


def _is_plainly_copied(part: inspect.Type) -> bool:
    """Return whether one round trip through msgspec gives this part of a type the same copy as `TypeCodec.dump`."""
    if isinstance(part, inspect.SetType | inspect.FrozenSetType | inspect.RawType):
        return False  # `dump` sorts a set, which can change the order of its copy, and strips raw JSON.
    fields: tuple[inspect.Field, ...] = getattr(part, "fields", ())
    if any(field.name.startswith("_") for field in fields):
        return False  # msgspec does not encode such a field of attrs.
    # If a dict is converted to a model, `dump` makes a second round trip, which converts what the model has filled in.
    annotation = getattr(part, "cls", None)
    if any(hasattr(codec_types.class_of(annotation), name) for name in ("__post_init__", "__attrs_post_init__")):
        return False
    return all(_has_exact_default(annotation, field) for field in fields)


def _has_exact_default(model: Any, field: inspect.Field) -> bool:
    """Return true only if a field has no default, or one that reads back with the same types."""
    default = field.default
    if field.default_factory in (list, dict):
        default = field.default_factory()
    elif field.default_factory is not msgspec.NODEFAULT:
        return False  # Calling it could have side effects.
    if default is msgspec.NODEFAULT or default is msgspec.UNSET:
        return True
    try:
        hints = codec_types.field_types(model) or {}
        return are_identical([default], [msgspec.json.decode(encode_json(default), type=hints[field.name])])
    except Exception:  # noqa: BLE001 - the annotation may not resolve, or the default may not fit it
        return False


def _field_getters_of(annotation: Any) -> dict[Any, Callable[[Any], Any]]:
    """Map each model among the members of a type to a function that returns an instance's fields as a tuple."""
    getters: dict[Any, Callable[[Any], Any]] = {}
    for cls in map(codec_types.class_of, codec_types.union_members(annotation)):
        fields = codec_types.model_fields(cls)
        if not fields:
            continue
        if issubclass(cls, msgspec.Struct):
            getters[cls] = astuple
        else:  # "__module__" makes `attrgetter` return a tuple even for one field.
            getters[cls] = attrgetter("__module__", *(field.name for field in fields))
    return getters
