"""What the two conversions share: their result, and the way from an old record to a current one."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any, TypeVar

import msgspec
from dump import ConversionError

from journal._base.format.records import LogRecord, RestoredRow
from journal._base.storage import StoredRow

R = TypeVar("R", bound=LogRecord)
Log = Iterator[tuple[int, LogRecord]]
"""Records with their positions, in order. A position that is left out will be covered by a pruned record."""


@dataclass
class Contents:
    """The contents of the new journal. The iterables are lazy, and can only be read once.

    Attributes:
        history: Lines of JSON, for the records that the new journal has no place for.
        notes: What the operator has to know before starting a program on the new journal.
    """

    log: Log
    rows: Iterable[StoredRow]
    history: Iterable[bytes] | None = None
    notes: list[str] = field(default_factory=list)


_fields_of: Callable[[type], tuple[msgspec.structs.FieldInfo, ...]] = cache(msgspec.structs.fields)


def build(kind: type[R], fields: Mapping[str, Any]) -> R:
    """Return a current record from the old fields with the same names. Any other field gets its default."""
    values = [fields.get(each.name, each.default) for each in _fields_of(kind)]
    # Unlike the constructor, this checks the types, and turns numbers into the members of their enumerations.
    return msgspec.convert([kind.__struct_config__.tag, *values], kind)


def require_confirmed(restored_row: bytes) -> None:
    """Raise if a journal is a backup or an unconfirmed restore, which may lack effects that have run."""
    if not msgspec.msgpack.decode(restored_row, type=RestoredRow).confirmed_at:
        raise ConversionError(
            "The journal is a backup or an unconfirmed restore, so it may not know every effect that has run. Convert "
            "the original instead. If that is lost, restore and confirm this one with the old release first."
        )
