"""The files in which `read_old.py` hands a journal to the converter.

The two run with different versions of the library, so this module imports neither. Records and rows are streamed,
because a journal can be much larger than the memory.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import msgspec

T = TypeVar("T")
_LENGTH_BYTES = 8


class ConversionError(Exception):
    """The journal can't be converted as it is. The message tells the operator what to do."""


class OldHeader(msgspec.Struct):
    """A journal's identity, and the position of its last record."""

    journal_id: str
    created_at: int
    head: int


class OldRecord(msgspec.Struct, array_like=True):
    """A record of the log. `kind` and `fields` have the names that the old code gives them."""

    position: int
    kind: str
    fields: dict[str, Any]


class OldRow(msgspec.Struct, array_like=True):
    """A row that can't be derived from the log, such as a cursor."""

    key: bytes
    position: int
    value: bytes


@dataclass
class Dump:
    """A directory with the contents of an old journal. You can read each part any number of times."""

    directory: Path

    def write(self, header: OldHeader, records: Iterable[OldRecord], rows: Iterable[OldRow]) -> None:
        """Write all three parts."""
        for name, items in (("header", [header]), ("records", records), ("rows", rows)):
            with (self.directory / name).open("wb") as file:
                for item in items:
                    data = msgspec.msgpack.encode(item)
                    file.write(len(data).to_bytes(_LENGTH_BYTES) + data)

    def header(self) -> OldHeader:
        """Return the header."""
        (header,) = self._read("header", OldHeader)
        return header

    def records(self) -> Iterator[OldRecord]:
        """Yield the log in order."""
        return self._read("records", OldRecord)

    def rows(self) -> Iterator[OldRow]:
        """Yield the rows."""
        return self._read("rows", OldRow)

    def _read(self, name: str, kind: type[T]) -> Iterator[T]:
        decode = msgspec.msgpack.Decoder(kind).decode
        with (self.directory / name).open("rb") as file:
            while length := file.read(_LENGTH_BYTES):
                yield decode(file.read(int.from_bytes(length)))
