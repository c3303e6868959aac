"""The values that a job has published. Those of each name are numbered from 0, in the order of their commits."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from journal._core.rows import first_rows
from journal._format.job_index import PUBLISHED, published_prefix
from journal._format.packing import pack_u64
from journal._format.records import PublicationRecord
from journal._store import Reader, Write, checked, prefix_end

_PAGE_VALUES: Final = 64
"""Values per read, so that a follower of a long job does not hold them all in memory."""


def append(record: PublicationRecord, reader: Reader) -> Write:
    """Return the write that stores a value with the next number of its name."""
    last = read_last(record.job, record.name, reader)
    return Write(records=[replace(record, number=last.number + 1 if last else 0)])


def read_page(job: bytes, name: str, start: int, reader: Reader) -> list[PublicationRecord]:
    """Return some values of a name, from the number `start`. Only an empty list marks the end."""
    prefix = published_prefix(job, name)
    return [row.record for row in first_rows(reader, prefix, _PAGE_VALUES, prefix + pack_u64(start))]


def read_last(job: bytes, name: str, reader: Reader) -> PublicationRecord | None:
    """Return the last value of a name, or `None`."""
    prefix = published_prefix(job, name)
    return _last_between(reader, prefix, prefix_end(prefix))


def read_latest(job: bytes, reader: Reader) -> list[PublicationRecord]:
    """Return the last value of each name, sorted by name."""
    found, end = [], prefix_end(PUBLISHED + job)
    while last := _last_between(reader, PUBLISHED + job, end):
        found.append(last)
        end = published_prefix(job, last.name)
    return sorted(found, key=lambda record: record.name)


def _last_between(reader: Reader, start: bytes, end: bytes) -> PublicationRecord | None:
    return next((row.record for row in checked(reader.scan_back(start, end, 1))), None)
