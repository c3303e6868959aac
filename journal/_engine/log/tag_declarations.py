"""`Tag`, and what a handle derives from the tags that were passed to it. The package `tags` has their rules."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, overload
from uuid import UUID

import msgspec

from journal._base.codec.keys import check_name
from journal._base.codec.names import CLASS_FIELD, StoredNames
from journal._base.codec.payloads import decode_json
from journal._base.format.records import RequiredTags
from journal._base.format.tables import tag_mark_key
from journal._base.primitives.validation import check_function, check_iterable, check_stream_prefixes
from journal._base.support.generics import T
from journal._base.support.sizes import STREAM_BYTES_MAX, VALUE_BYTES_MAX
from journal._engine.log.schemas import Schema, TypeFilter
from journal.values import Tagged

if TYPE_CHECKING:
    import typing_extensions  # typing.TypeVar accepts a default only from Python 3.13
    from typing_extensions import TypeForm

    Event = typing_extensions.TypeVar("Event", default=Any)
else:
    Event = TypeVar("Event")

_Values = str | UUID | Iterable[str | UUID] | None

_ANY_NAME: Final = "*"
"""Stands for a type such as `dict`, whose JSON can contain any stored name."""
_UPCAST_PREFIX: Final = "upcast "
"""Distinguishes a key of `upcast` from the name of a class, among the stored names of a required tag."""
_CACHED_DECLARATIONS_MAX: Final = 1_024
"""More than a journal requires. Each append examines those of other releases, which can outlast a deployment."""


class Tag(msgspec.Struct, Generic[Event], frozen=True):
    """An index of the events of all streams by a value that they contain, such as a username.

    For example, `by_name = Tag("username", Registered, lambda event: event.name.casefold())`. Pass it to `journal.open`
    in `tags`. Then `j.read(by_name("ann"))` yields the events with that value. In a command, `tx.read(by_name("ann"))`
    also runs the command again if another such event is stored first.

    A tag covers the events that were stored before it was declared, and those that a process without the tag has
    stored. The next read indexes those events first. Only a hash of each value is stored.

    Attributes:
        name: The name under which the index is stored. Choose a new one whenever a stored event would get other values.
        events: The class, or union of classes, of the events that the tag covers, after any `upcast`.
        values: `values(event)` returns a `str`, a `UUID`, a collection of them, or `None`. It must depend only on the
            event, and must not modify it or call a journal. If it raises or returns anything else, the append or the
            read raises `InvalidOperationError`. You get the same error if one write has too many values. Each event's
            first value for each tag is free, and the write may have 50,000 more in total.
        past_compacted: Prefixes of the streams whose compacted events the tag can do without.

    Raises:
        TypeError: `name` is not a `str`, `values` is not a plain function of one argument, or `past_compacted` is not a
            collection of strings.
        ValueError: `name` is empty or too long.
    """

    name: str
    events: Any
    values: Callable[[Event], _Values]
    past_compacted: tuple[str, ...] = ()

    if TYPE_CHECKING:  # One signature cannot both infer the type from a class or a union, and accept a tuple.

        @overload
        def __init__(
            self: Tag[T], name: str, events: type[T], values: Callable[[T], _Values], past_compacted: Iterable[str] = ()
        ) -> None: ...
        @overload
        def __init__(
            self: Tag[T],
            name: str,
            events: TypeForm[T],
            values: Callable[[T], _Values],
            past_compacted: Iterable[str] = (),
        ) -> None: ...
        @overload
        def __init__(
            self: Tag[Any],
            name: str,
            events: tuple[type, ...],
            values: Callable[[Any], _Values],
            past_compacted: Iterable[str] = (),
        ) -> None: ...
        def __init__(self, name: str, events: Any, values: Any, past_compacted: Iterable[str] = ()) -> None: ...

    def __post_init__(self) -> None:
        check_name(self.name, "Tag: name", STREAM_BYTES_MAX)
        check_function(self.values, "Tag: values", ("event",))
        prefixes = check_stream_prefixes(self.past_compacted, "Tag: past_compacted")
        msgspec.structs.force_setattr(self, "past_compacted", prefixes)

    def __call__(self, value: str | UUID) -> Tagged[Event]:
        """Select the events that have a value, for `Journal.read` or `Transaction.read`.

        The value is compared as it is, so normalize it as the tag's function does. A `UUID` equals its string form.

        Raises:
            TypeError: `value` is not a `str` or a `UUID`.
        """
        return Tagged(self, _check_value(value))


def _check_value(value: object) -> str:
    if not isinstance(value, str | UUID):
        raise TypeError(f"a tag's value must be a str or a UUID, not {type(value).__name__}")
    return check_name(str(value) if isinstance(value, UUID) else value, "a tag's value", VALUE_BYTES_MAX, empty=True)


class DeclaredTag(msgspec.Struct, frozen=True):
    """A tag, as it applies to the event types of one handle.

    Attributes:
        types: Selects the events that it covers.
        class_names: The stored names of its classes.
        upcast_keys: The keys of the handle's `upcast`, as strings.
        names_by_class: The names by which a release may recognize each model of the handle, covered or not.
        mark_key: The key of its mark. Other classes or upcasts have another mark, and therefore need a new build.
    """

    tag: Tag
    types: TypeFilter
    class_names: frozenset[str]
    upcast_keys: frozenset[str]
    names_by_class: dict[type, set[str]]
    mark_key: bytes

    @property
    def stored_names(self) -> list[str]:
        """The value of `RequiredTag.stored_names`. It has all upcasts, because any may return a covered class."""
        upcast_entries = {_UPCAST_PREFIX + key for key in self.upcast_keys}
        return sorted(self.class_names | self.upcast_keys | upcast_entries)

    def values(self, data: Any) -> list[str]:
        """Return the distinct values that the tag's function gives an event."""
        result = self.tag.values(data)
        if result is None:
            return []
        is_collection = isinstance(result, Iterable) and not isinstance(result, str | bytes | bytearray | Mapping)
        values: Any = result if is_collection else [result]
        return list(dict.fromkeys(map(_check_value, values)))

    def may_omit(self, mark_key: bytes, stored_names: list[str], schema: Schema, draft: tuple[bytes, Any]) -> bool:
        """Return whether another declaration of the tag may give a new event a value that this one does not."""
        payload, data = draft
        if schema.upcasts and schema.is_upcast(payload):
            return True  # The event is tagged after its upcast, which the other declaration may not share.
        names = self.names_by_class.get(type(data))  # A type such as `dict` is absent, and can have any name.
        if not isinstance(data, self.types.classes):
            may_be_covered = names is None or _ANY_NAME in stored_names or not names.isdisjoint(stored_names)
            if may_be_covered:
                return True
        keys = _possible_upcast_keys(self.tag.name, mark_key, tuple(stored_names)) - self.upcast_keys
        if not keys:
            return False
        return names is None or not names.isdisjoint(keys) or _may_select(keys, schema.names, payload)


@lru_cache(_CACHED_DECLARATIONS_MAX)
def _possible_upcast_keys(tag_name: str, mark_key: bytes, stored_names: tuple[str, ...]) -> frozenset[str]:
    """Return the keys of `upcast` that a required declaration may have."""
    names = frozenset(stored_names)
    if listed := frozenset(name for name in names if _UPCAST_PREFIX + name in names):
        return listed
    # The list need not mark its keys, but the key of the mark is a digest of them, and can prove that there are none.
    for has_untagged_json in (False, True):
        if mark_key == _mark_key(tag_name, names, (), has_untagged_json=has_untagged_json):
            return frozenset()
    return names  # An extra key can cause a needless build, but hides no event.


def _may_select(upcast_keys: frozenset[str], names: StoredNames, payload: bytes) -> bool:
    """Return whether another release may pass a payload to an upcast. It may look for the name in another field."""
    data = decode_json(payload)
    if names.name_of(data) is None:
        return True
    selecting = set(names.upcast_keys(data))
    has_class_name = isinstance(data, dict) and CLASS_FIELD in data
    if not has_class_name:
        selecting.add(None)
    return not upcast_keys.isdisjoint(map(str, selecting))


class SeenTags(msgspec.Struct, frozen=True):
    """The row `TAG_COMPLETE` as a handle has last seen it, and `Store.restored_at` before it was read."""

    position: int
    required: RequiredTags
    restored_at: int


def declare_tags(tags: Iterable[Tag], schema: Schema) -> dict[str, DeclaredTag]:
    """Check the argument `tags`, and return its tags by name."""
    declared = {}
    for tag in check_iterable(tags, "tags"):
        if not isinstance(tag, Tag):
            raise TypeError(f"tags must be a list of journal.Tag, but it has a {type(tag).__name__}")
        if tag.name in declared:
            raise ValueError(f"two tags are named {tag.name!r}. Give each its own name.")
        declared[tag.name] = _declare(tag, schema)
    return declared


def _declare(tag: Tag, schema: Schema) -> DeclaredTag:
    types = schema.type_filter(tag.events, "Tag: events")
    class_names: set[str] = set()
    names_by_class: dict[type, set[str]] = {}
    has_untagged_json = False
    for member in schema.names.members:
        is_covered = object in types.classes or (isinstance(member.cls, type) and issubclass(member.cls, types.classes))
        names = schema.names.selecting_names(member)
        if is_covered:
            class_names |= schema.names.written_names(member)
        elif not member.is_model or _ANY_NAME in names:
            has_untagged_json = True
        if member.is_model:
            names_by_class.setdefault(member.cls, set()).update(names)
        elif is_covered:
            class_names.add(_ANY_NAME)
    upcast_keys = frozenset(map(str, schema.upcasts))
    mark_key = _mark_key(tag.name, class_names, upcast_keys, has_untagged_json=has_untagged_json)
    return DeclaredTag(
        tag=tag,
        types=types,
        class_names=frozenset(class_names),
        upcast_keys=upcast_keys,
        names_by_class=names_by_class,
        mark_key=mark_key,
    )


def _mark_key(name: str, class_names: Iterable[str], upcast_keys: Iterable[str], *, has_untagged_json: bool) -> bytes:
    if has_untagged_json:
        # A type such as `dict` takes events that a handle without it reads as a class of the tag, so the two cannot
        # share the row that records which events are indexed.
        class_names = [*class_names, f"not {_ANY_NAME}"]
    return tag_mark_key(name, sorted(class_names), sorted(upcast_keys))
