"""Migrates a data file from format 7, in one transaction."""

from __future__ import annotations

from msgspec.structs import replace

from journal._format.records import FORMAT_VERSION
from journal._storage import conversion
from journal._storage.lmdb.format import HEADER_KEY, decode_header
from journal._storage.lmdb.reader import Snapshot
from journal._storage.lmdb.writer import Batch
from journal._store import Pending, encode
from journal._support.sizes import OLDEST_FORMAT_VERSION


def upgrade(snapshot: Snapshot, location: str) -> None:
    """Convert a file that no other process has open, unless it has the current format. Errors name `location`."""
    header = decode_header(location, snapshot.header(), OLDEST_FORMAT_VERSION)
    if header.format_version == FORMAT_VERSION:
        return
    head, link = snapshot.tail()
    Batch([Pending(conversion.convert(snapshot, location))], head, link).apply(snapshot)
    snapshot.put(HEADER_KEY, encode(replace(header, format_version=FORMAT_VERSION)))
