"""Finds the *lookalikes* in a union: added classes whose values the previous release would read as another member.

A stored class name usually prevents that, but a `TypedDict` has none, and neither has a value inside a pydantic model.
Shapes lack the types of fields, so these are taken from the running code, which must still declare the old member.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import permutations
from typing import Any, Literal, get_args

import msgspec

from journal._base.codec import types as codec_types
from journal._base.codec.shapes import ClassShape, DeclaredShape, Shape, stored_field_types
from journal._engine.evolution.shape_changes import Rename, accepts, pair_classes


class _Alternative(msgspec.Struct, frozen=True):
    """A class in a union of the running code."""

    annotation: Any
    shape: ClassShape


def find_in_fields(previous: Shape, declared: DeclaredShape) -> Iterator[Rename]:
    """Yield the renames that lookalikes make in the fields of a type, at any depth."""
    alternatives = list(map(_Alternative, declared.annotations, declared.shape.classes))
    for old, index in pair_classes(previous, declared.shape):
        is_in_pydantic = codec_types.is_pydantic(declared.types[index])
        for key in sorted(old.fields.keys() & declared.shape.classes[index].fields.keys()):
            old_classes = [previous.classes[each] for each in old.fields[key].classes]
            if not old_classes:
                continue
            for members in _unions(stored_field_types(declared.annotations[index])[key], seen=[]):
                union = [each for each in alternatives if each.annotation in members]
                yield from _find_in_union(old_classes, union, is_in_pydantic=is_in_pydantic)


def _find_in_union(
    old_classes: Sequence[ClassShape], union: Sequence[_Alternative], *, is_in_pydantic: bool
) -> Iterator[Rename]:
    """Yield the renames that lookalikes make in a union that takes the place of `old_classes`."""
    old_by_name = {old.name: old for old in old_classes}
    if len(old_by_name) < len(old_classes):  # Classes that share a name cannot be told apart.
        return
    for kept, added in permutations(union, 2):
        old = old_by_name.get(kept.shape.name)
        if old is None or added.shape.name in old_by_name:
            continue
        has_no_name = is_in_pydantic or is_typed_dict(added.annotation)
        ignores_names = len(old_classes) == 1 and is_typed_dict(kept.annotation)
        if not has_no_name and not ignores_names:
            continue
        if any(_reads_without_rename(each, added.shape) for each in old_classes):
            continue
        if accepts(reader=old, writer=added.shape) and not _may_reject_values(old, kept, added):
            lost = old.fields.keys() - added.shape.fields.keys()
            gained = added.shape.fields.keys() - old.readable_keys()
            yield Rename(added.shape.name, sorted(lost), sorted(gained), read_as=old.name)


def is_typed_dict(annotation: Any) -> bool:
    """Return whether a type is a `TypedDict`, from either `typing` or `typing_extensions`."""
    return hasattr(codec_types.class_of(annotation), "__required_keys__")


def _reads_without_rename(old: ClassShape, new: ClassShape) -> bool:
    only_adds = old.fields.keys() <= new.fields.keys()
    only_removes = new.fields.keys() <= old.readable_keys()
    return (only_adds or only_removes) and accepts(reader=old, writer=new)


def _may_reject_values(old: ClassShape, kept: _Alternative, added: _Alternative) -> bool:
    """Return whether anything but the keys separates two classes, such as the values of a `Literal` field."""
    kept_class = codec_types.class_of(kept.annotation)
    added_class = codec_types.class_of(added.annotation)
    has_array = codec_types.is_array_like(kept_class) or codec_types.is_array_like(added_class)
    if has_array or codec_types.struct_tag(kept_class):
        return True
    kept_types = stored_field_types(kept.annotation)
    added_types = stored_field_types(added.annotation)
    return any(kept_types.get(key) != added_types[key] for key in old.readable_keys() & added_types.keys())


def _unions(annotation: Any, seen: list[Any]) -> Iterator[list[Any]]:
    """Yield the members of each union in a type, looking inside containers but not inside classes."""
    members = [codec_types.unwrap(member) for member in codec_types.union_members(annotation)]
    yield members
    for member in members:
        cls = codec_types.class_of(member)
        is_container = cls is not Literal and codec_types.field_names(cls) is None
        if is_container and member not in seen:  # A type alias can contain itself.
            seen.append(member)
            for argument in get_args(member):
                yield from _unions(argument, seen)
