"""The names under which types are stored, and the types that a stored name selects.

A type's *stored name* is its msgspec tag or its discriminator, and otherwise the name of its class in `CLASS_FIELD`.
A *discriminator* is a `Literal` field whose values distinguish a class from the others in its union.

Unless one field distinguishes all classes of a union, each class is stored with `CLASS_FIELD`, even if it has a tag.
That JSON must not change, because its hashes are stored. A class that is declared alone has no `CLASS_FIELD`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, MutableMapping
from enum import Enum
from functools import lru_cache
from typing import Any, Final, Literal, get_args

import msgspec

from journal._base.codec import types as codec_types
from journal._base.codec.errors import AmbiguousClassError, Path, TypeMismatchError, format_path
from journal._base.codec.fields import stored_parts

CLASS_FIELD: Final = "$type"
"""Stores the class name of a member of an untagged union, since two members may have the same fields."""
CLASS_FIELD_JSON: Final = f'"{CLASS_FIELD}"'.encode()
"""JSON without these bytes has no class name."""
_CACHED_NAMES_MAX: Final = 1_024
"""More than a journal has types. The place of a name can be an ordinary field in another class, with any value."""

Name = str | int
Place = str | int
"""The key of a name in a JSON object, or 0 for the first item of an array."""


class Member(msgspec.Struct, eq=False):
    """One type of a union.

    Attributes:
        is_model: Whether its values can be stored with a name. Those of a `dict`, for example, cannot.
        keys: The keys of its fields in JSON.
        choices: The possible values of its tag, or else of each of its `Literal` fields.
        place: The place of its tag or discriminator, if it has one.
        former_place: The same, or else the place of a constant that was a discriminator until another class shared it.
    """

    annotation: Any
    cls: Any
    is_model: bool
    keys: set[str]
    choices: dict[Place, list[Name]]
    place: Place | None = None
    former_place: Place | None = None


class StoredNames:
    """The stored names of the members of a union. Any other type counts as a union with one member.

    Only the types of events (`for_events`) must have distinct names. Results and states have no `upcast`, so unfinished
    work could not continue if one of their types had to be renamed.

    Raises:
        TypeError: Two classes of events have the same tag.
    """

    def __init__(self, annotation: Any, *, for_events: bool) -> None:
        annotations = codec_types.union_members(annotation)
        self.members = [_describe(each) for each in annotations if each is not msgspec.UnsetType]
        self._for_events = for_events
        self._by_class_name: dict[Name | None, list[Member]] = defaultdict(list)
        self._by_choice: dict[Place, dict[Name | None, list[Member]]] = {}
        self._unnamed = [member for member in self.members if not member.is_model]
        for member in self.members:
            for name in class_names(member.cls):
                self._by_class_name[name].append(member)
        self._find_discriminators()
        self._places = list(dict.fromkeys(member.place for member in self.members if member.place is not None))
        tags = [member.place for member in self.members if codec_types.struct_tag(member.cls)]
        self._tag_place = 0 if 0 in tags else next(iter(tags), "type")

    def select(self, data: Any) -> list[Member]:
        """Return the members that plain JSON may be read as. A name selects one, or none if it is unknown."""
        chosen = self._chosen_by(data)
        if type(data) is dict and data.get(CLASS_FIELD) is not None:
            if named := self._by_class_name.get(_name_at(data, CLASS_FIELD)):
                return [member for member in named if member.place is None or member in chosen] or named
            # A tag survives the renaming of its class. A discriminator does not, because a subclass may share it.
            return [member for member in chosen if self._for_events and codec_types.struct_tag(member.cls)]
        if any(member.place is not None for member in chosen):
            return chosen + self._unnamed
        # A class without such a field would ignore the name of another type.
        places = {place for place in self._places if self._for_events and _name_at(data, place) is not None}
        return [each for each in self.members if places <= each.keys or each in chosen or not each.is_model]

    def upcast_keys(self, data: Any) -> Iterator[Name | None]:
        """Yield the keys of `upcast` that select plain JSON, in order of precedence."""
        has_class_name = self._tag_place != 0 and isinstance(data, dict) and CLASS_FIELD in data
        yield _name_at(data, CLASS_FIELD if has_class_name else self._tag_place)
        if self._for_events and self.members != self._unnamed:
            yield from self._own_names(data)

    def upcast_selector(self, keys: Collection[Name | None]) -> Callable[[Any], list[Name | None]]:
        """Return a fast function that lists those `upcast_keys` of plain JSON that are in `keys`.

        They depend only on the values in the places of names, so the lists are cached and must not be modified.
        """
        places = tuple({CLASS_FIELD, self._tag_place, *self._by_choice})
        absent = (...,) * len(places)

        def select(data: Any) -> list[Name | None]:
            return [key for key in self.upcast_keys(data) if key in keys]

        @lru_cache(_CACHED_NAMES_MAX, typed=True)
        def for_object(*names: object) -> list[Name | None]:
            return select({place: name for place, name in zip(places, names, strict=True) if name is not ...})

        for_array = lru_cache(_CACHED_NAMES_MAX, typed=True)(lambda tag: select([tag]))

        def cached(data: Any) -> list[Name | None]:
            try:
                if type(data) is dict:
                    return for_object(*map(data.get, places, absent))
                return for_array(data[0]) if type(data) is list and data and 0 in places else select(data)
            except TypeError:  # A value is unhashable.
                return select(data)

        return cached

    def name_of(self, data: Any) -> Name | None:
        """Return the stored name in plain JSON, whether or not a declared type has it."""
        return next(self._own_names(data), next(self.upcast_keys(data)))

    def unknown_name(self, data: Any) -> Name | None:
        """Return the stored name in plain JSON if no declared type has it."""
        for place in self._places:
            name = _name_at(data, place)
            if name in set(self._own_names(data)) and name not in self._by_choice[place]:
                return name
        return None if self.select(data) else _name_at(data, CLASS_FIELD)

    def check_tag(self, data: Any, cls: type) -> None:
        """Raise `TypeMismatchError` if the tag has selected `cls`, although the JSON names another declared class.

        A journal can have such events from when two classes shared one tag.
        """
        name = _name_at(data, CLASS_FIELD)
        if self._for_events and name in self._by_class_name and name not in class_names(cls):
            raise TypeMismatchError(
                f"it has the class name {name!r} but the tag of {cls.__name__}, so it needs upcast[{name!r}]"
            )

    def check_namesakes(self, data: Any, fitting: Collection[type], path: Path) -> None:
        """Raise `AmbiguousClassError` if several classes have an event's class name and keep all its fields.

        The closest fit would be a guess, because the event's own class may have gained a field since.
        """
        name = _name_at(data, CLASS_FIELD)
        if self._for_events and name is not None and len(fitting) > 1:
            classes = " and ".join(sorted(class_names(cls)[-1] for cls in fitting))
            advice = f"add {_renaming_upcast(name)}, where NAME is the one of those names that is right for the event"
            if path:  # Only the outermost name selects an upcast.
                advice = (
                    f"convert the event with upcast=, and set {CLASS_FIELD!r} at {format_path(path)} to the right one "
                    "of those names"
                )
            raise AmbiguousClassError(f"its class name {name!r} is ambiguous: it matches {classes}; {advice}")

    def check_classes(self, types: Any, what: str) -> tuple[type, ...]:
        """Return the argument `what`, which is a class, a union or a tuple, in the form that `isinstance` takes.

        Raises:
            TypeError: It is empty, or has something other than the declared classes and their base classes.
        """
        classes = tuple(map(codec_types.class_of, codec_types.alternatives(types, what)))
        declared = [member.cls for member in self.members if isinstance(member.cls, type)]
        for cls in classes:
            if cls is not object and not any(issubclass(each, cls) for each in declared):
                raise TypeError(
                    f"{what} has {cls.__qualname__}, which is not a type of this journal's events. "
                    "Add it to the events= of open()."
                )
        return classes

    def written_names(self, member: Member) -> set[str]:
        """Return the stored names that new values of a member get in a union, as strings."""
        if member.place is None:
            return {self._class_field(member)}
        return set(map(str, member.choices[member.place]))

    def selecting_names(self, member: Member) -> set[str]:
        """Return every name by which this or another union may recognize a value of a member, as strings."""
        choices = {str(name) for names in member.choices.values() for name in names}
        return choices.union(class_names(member.cls))

    def is_undeclared_model(self, cls: type) -> bool:
        """Return whether a class is a model that no member is, derives from or is a base of. `Any` counts as a base."""
        if codec_types.model_fields(cls) is None:
            return False
        declared = [member.cls for member in self.members if isinstance(member.cls, type)]
        # `issubclass` raises for a `TypedDict`.
        return not any(each is Any or each in cls.__mro__ or cls in each.__mro__ for each in declared)

    def rules_out(self, data: Any, classes: tuple[type, ...], upcasts: Collection[Name | None]) -> bool:
        """Return whether plain JSON has the name of a declared type outside `classes`, and no upcast selects it."""
        members = self.select(data)
        if not members or any(not each.is_model or issubclass(each.cls, classes) for each in members):
            return False
        return self.unknown_name(data) is None and not any(key in upcasts for key in self.upcast_keys(data))

    def openings_ruled_out(self, classes: tuple[type, ...], upcasts: Collection[Name | None]) -> tuple[bytes, ...]:
        """Return beginnings of JSON, such as `{"type":"paid",`, for which `rules_out` holds whatever follows.

        This relies on `CLASS_FIELD` being stored first. It leaves out the names that a later field could overrule.
        """
        if self._unnamed:
            return ()
        firsts: list[Any] = []
        for name, members in self._by_class_name.items():
            if all(member.place is None for member in members):
                firsts.append({CLASS_FIELD: name})
        for place, names in self._by_choice.items():
            if len(self._by_choice) == 1 and (place == self._tag_place or not upcasts):
                firsts += [[name] if place == 0 else {place: name} for name in names]
        return tuple(msgspec.json.encode(each)[:-1] + b"," for each in firsts if self.rules_out(each, classes, upcasts))

    def class_fields(self) -> dict[type, str]:
        """Return the value of `CLASS_FIELD` for each class that is stored with one.

        Raises:
            TypeError: Two classes of events have no tag, and the same module and qualified name.
        """
        objects = [member for member in self.members if _is_object(member)]
        if len(objects) <= 1 or _have_common_discriminator(objects):
            return {}
        return {member.cls: self._class_field(member) for member in objects}

    def _class_field(self, member: Member) -> str:
        names = class_names(member.cls)
        if not self._for_events or not member.is_model:
            return names[0]
        for name in names:
            namesakes = [other for other in self._by_class_name[name] if other.cls is not member.cls]
            if all(member.place is not None and other.place == member.place for other in namesakes):
                return name
        raise TypeError(
            f"two classes are named {names[-1]}. Rename one of them, and if its events are already stored, add "
            f"{_renaming_upcast(names[0])}, where NAME is the name of the right class for the event."
        )

    def _chosen_by(self, data: Any) -> list[Member]:
        """Return the members whose tag or `Literal` value is in plain JSON."""
        return [each for place, table in self._by_choice.items() for each in table.get(_name_at(data, place), ())]

    def _own_names(self, data: Any) -> Iterator[Name]:
        """Yield the values in the places of tags and discriminators, unless they are ordinary fields of the class."""
        places = [member.place for member in self._by_class_name.get(_name_at(data, CLASS_FIELD), ())]
        if not places:
            places = [member.former_place for member in self._chosen_by(data)]
        for place in places or [*self._places, self._tag_place]:
            if (name := _name_at(data, place)) is not None:
                yield name

    def _find_discriminators(self) -> None:
        """Set the `place` of each member. If it has several, choose the one that distinguishes the most classes."""
        distinct = {each: [at for at in each.choices if self._distinguishes(each, at)] for each in self.members}
        counts = Counter(place for places in distinct.values() for place in places)
        for member in self.members:
            if not member.choices:
                continue
            place = max(distinct[member] or member.choices, key=lambda each: (counts[each], each == "type"))
            if distinct[member]:
                member.place = place
            if distinct[member] or len(member.choices[place]) == 1:
                member.former_place = place
            for name in member.choices[place]:
                self._by_choice.setdefault(place, {}).setdefault(name, []).append(member)

    def _distinguishes(self, member: Member, place: Place) -> bool:
        others = [other for other in self.members if other.cls is not member.cls]
        names = set(member.choices[place])
        sharing = [other for other in others if not names.isdisjoint(other.choices.get(place, ()))]
        if codec_types.struct_tag(member.cls):
            for other in sharing:
                if self._for_events and codec_types.struct_tag(other.cls):
                    raise _shared_tag_error(member.cls, other.cls)
            return True
        if any(place in other.choices for other in others):
            return not sharing
        return len(names) == 1 and not any(place in other.keys for other in others)


def class_names(cls: Any) -> list[str]:
    """Return the values of `CLASS_FIELD` that can name a class, from the shortest to the longest."""
    name = getattr(cls, "__name__", "")
    qualified = getattr(cls, "__qualname__", name)
    if origin := getattr(cls, "__pydantic_generic_metadata__", {}).get("origin"):  # `Order.Box[int]` loses its scope.
        qualified = origin.__qualname__.removesuffix(origin.__name__) + name
    return list(dict.fromkeys([name, qualified, f"{cls.__module__}.{qualified}"]))


def without_class_name(data: Any) -> Any:
    """Return plain JSON without its outermost `CLASS_FIELD`."""
    if type(data) is dict and CLASS_FIELD in data:
        return {name: item for name, item in data.items() if name != CLASS_FIELD}
    return data


def check_class_names(data: Any, decoded: Any, path: Path = ()) -> None:
    """Raise `TypeMismatchError` if any object in plain JSON names another class than the one it was decoded as.

    msgspec and pydantic ignore `CLASS_FIELD` like any unknown field, and would accept another class with the same
    fields.
    """
    if getattr(decoded, "__pydantic_root_model__", False):
        if _name_at(data, CLASS_FIELD) in class_names(type(decoded)):
            return
    elif type(data) is dict:
        check_class_name(data, decoded, path)
    for part in stored_parts(data, decoded, path):
        check_class_names(*part)


def check_class_name(data: dict[str, Any], model: Any, path: Path) -> None:
    """Check the class of a model, but not the values of its fields."""
    cls, name = model.__class__, data.get(CLASS_FIELD)
    if name is None or name in class_names(cls) or (fields := codec_types.model_fields(cls)) is None:
        return
    has_tag = any(place in data for place in codec_types.struct_tag(cls))  # A tag survives the renaming of its class.
    is_own_field = CLASS_FIELD in (*codec_types.field_values(model), *(field.json_name for field in fields))
    if not has_tag and not is_own_field:
        raise TypeMismatchError(
            f"the {CLASS_FIELD!r} of the value at {format_path(path)} names a class other than {cls.__name__}"
        )


def _name_at(data: Any, place: Place | None) -> Name | None:
    name = None
    if isinstance(data, dict):
        name = data.get(place)
    elif isinstance(data, list) and data and place == 0:
        name = data[0]
    return name if type(name) in (str, int) else None


def _describe(annotation: Any) -> Member:
    cls = codec_types.class_of(annotation)
    keys = {field.name: field.json_name for field in codec_types.model_fields(cls) or ()}
    member = Member(annotation=annotation, cls=cls, is_model=_is_model(cls), keys=set(keys.values()), choices={})
    for field, tag in codec_types.struct_tag(cls).items():
        member.choices[0 if codec_types.is_array_like(cls) else field] = [tag]
    if not member.choices and member.is_model:
        for field, literals in _literals(annotation).items():
            values = [each.value if isinstance(each, Enum) else each for each in literals]
            if all(type(value) in (str, int) for value in values):
                member.choices[keys[field]] = list(dict.fromkeys(values))
    return member


def _literals(annotation: Any) -> dict[str, tuple[Any, ...]]:
    """Return the possible values of a type's tag and `Literal` fields, by the name of the attribute."""
    literals = {
        name: get_args(codec_types.unwrap(hint))
        for name, hint in (codec_types.field_types(annotation) or {}).items()
        if codec_types.class_of(hint) is Literal
    }
    return literals | {name: (tag,) for name, tag in codec_types.struct_tag(codec_types.class_of(annotation)).items()}


def _is_model(cls: Any) -> bool:
    if codec_types.model_fields(cls) is None or getattr(cls, "__pydantic_root_model__", False):
        return False
    return bool(codec_types.struct_tag(cls)) or not codec_types.is_array_like(cls)


def _is_object(member: Member) -> bool:
    return member.cls in (dict, Mapping, MutableMapping) or codec_types.field_types(member.annotation) is not None


def _have_common_discriminator(members: list[Member]) -> bool:
    literals = [_literals(member.annotation) for member in members]
    for name in set(literals[0]).intersection(*literals):
        values = [value for fields in literals for value in fields[name]]
        if len(values) == len(set(values)):
            return True
    return False


def _renaming_upcast(name: Name) -> str:
    """Return the code of an upcast that selects another class. Unlike a constructor, it also converts nested values."""
    return f"upcast={{{name!r}: lambda old: {{**old, {CLASS_FIELD!r}: NAME}}}}"


def _shared_tag_error(*classes: Any) -> TypeError:
    kept, changed = (cls.__name__ for cls in sorted(classes, key=lambda cls: len(cls.__mro__)))
    return TypeError(
        f"{kept} and {changed} have the same tag, {classes[0].__struct_config__.tag!r}. "
        f"Give {changed} its own tag, and "
        f"if its events are already stored, also add upcast={{{changed!r}: lambda old: {changed}(...)}}, or an upcast "
        "for the events that contain it."
    )
