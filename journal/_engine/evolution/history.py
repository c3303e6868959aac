"""The recorded shapes of each type. They are rows in `META`, which take no position."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.shapes import Shape
from journal._base.format import packing, tables
from journal._engine.evolution.shape_changes import have_same_fields
from journal.errors import CorruptRecordError

_PREFIX: Final = tables.META + b"shapes/"
_ROWS_PER_READ: Final = 4_096
"""More than a journal has types, so that one round trip reads them all."""
_SHAPES_MAX: Final = 100
"""The shapes that are kept for one type. No rollback goes back that many changes."""
_VARIANTS_MAX: Final = 8
"""The shapes that differ only in defaults. A default such as the host's name must not displace the older releases."""


class Use(msgspec.Struct, frozen=True, array_like=True):
    """What a type is declared for. Only `EVENTS` is in use, and the other values are reserved."""

    kind: Literal["event", "input", "result"]
    function: str = ""


EVENTS: Final = Use("event")


class ShapeHistory(msgspec.Struct, frozen=True):
    """The shapes that one stored name has had in one use.

    Attributes:
        shapes: Oldest first.
        restore_id: The ID of the journal's last restore when a release with the newest shape last opened it.
        upcast_keys: The `repr` of each key that was in the `upcast` of every release with the newest shape.
    """

    use: Use
    name: str
    shapes: tuple[Shape, ...] = ()
    restore_id: str = msgspec.field(default="", name="incarnation")  # This struct is stored with its field names.
    upcast_keys: tuple[str, ...] = ()

    @property
    def newest(self) -> Shape:
        """The shape that was the last to be introduced."""
        return self.shapes[-1]

    def knows(self, shape: Shape) -> bool:
        """Return whether a shape is recorded, even if with other defaults."""
        return shape in self.shapes or any(have_same_fields(each, shape) for each in self.shapes)

    def upcast_keys_of(self, shape: Shape) -> set[str]:
        """Return the upcast keys that every release with a shape has had. They are known only for the newest one."""
        is_newest = bool(self.shapes) and have_same_fields(self.newest, shape)
        return set(self.upcast_keys) if is_newest else set()

    def with_shape(self, shape: Shape, restore_id: str, upcast_keys: set[str]) -> ShapeHistory:
        """Return the history after a release with this shape and these upcasts has opened the journal."""
        shapes = list(self.shapes)
        if shape not in shapes:
            variants = [index for index, each in enumerate(shapes) if have_same_fields(each, shape)]
            # An old release that restarts with other defaults must not become the newest.
            place = variants[-1] + 1 if variants else len(shapes)
            shapes.insert(place, shape)
            if len(variants) >= _VARIANTS_MAX:
                del shapes[variants[0]]
        history = replace(self, shapes=tuple(shapes[-_SHAPES_MAX:]))
        if not have_same_fields(history.newest, shape):
            return history
        if self.knows(shape):  # A rollback must start, so an upcast that was added later is not recorded.
            upcast_keys = upcast_keys.intersection(self.upcast_keys)
        return replace(history, restore_id=restore_id, upcast_keys=tuple(sorted(upcast_keys)))

    def replaced(self) -> ShapeHistory:
        """Return the history of a sole class whose values are now stored as another type."""
        return replace(self, shapes=(*self.shapes, replace(self.newest, is_sole=False)))

    def row(self) -> tuple[bytes, bytes]:
        """Return the key and the value to store."""
        return _PREFIX + packing.digest(packing.encode((self.use, self.name))), packing.encode(self)


def read_histories(reader: storage.Reader) -> list[ShapeHistory]:
    """Read all histories. A malformed one counts as missing, so it stops no release, and the next one replaces it."""
    histories = []
    for row in storage.scan_range(reader, _PREFIX, storage.prefix_end(_PREFIX), _ROWS_PER_READ):
        try:
            history = storage.decode_row(row, ShapeHistory)
        except (CorruptRecordError, RecursionError):  # The decoder recurses to skip an unknown field.
            continue
        if history.shapes and all(shape.is_well_formed() for shape in history.shapes):
            histories.append(history)
    return histories


def save_histories(changed: list[ShapeHistory], *, compared: list[ShapeHistory]) -> storage.Decision:
    """Return the decision that saves histories. Its answer is false if another process has saved some meanwhile."""

    def decide(reader: storage.Reader, _: object) -> storage.Write:
        if read_histories(reader) != compared:
            return storage.Write(answer=False)
        return storage.Write(rows=[history.row() for history in changed], answer=True)

    return storage.Decision(decide)
