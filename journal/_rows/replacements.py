"""Finds a new ID that has taken the place of a stored row, as when a spreadsheet turns `73928e05` into `7392800000`.

Equal data alone says nothing, because next month's payout can equal last month's. A call stores its rows in the order
of its file, so the log also shows which row used to stand next to one that is still there.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Mapping
from itertools import pairwise
from operator import methodcaller
from typing import Final, NamedTuple

import msgspec

from journal._base import storage
from journal._base.format.records import OperationRecord
from journal._base.format.tables import STREAMS
from journal._base.primitives.rows import get_all, pages
from journal._engine.log import reading

_NEW_PER_UNCHANGED_MAX: Final = 4
"""With more new rows than this, it's another file, into which a few old rows were copied."""
_RECORDS_BETWEEN_MAX: Final = 64
"""How far to look past the effects of one call for the first row of the next."""


class _Edge(NamedTuple):
    """A new row next to a stored one, whose latest version is at `position`. `side` is 1 after it, or -1 before it."""

    new_id: str
    position: int
    side: int


def find_replaced(
    reader: storage.Reader, given: Collection[str], new: Mapping[str, bytes], stored: Mapping[str, int], unchanged: int
) -> list[tuple[str, str]]:
    """Return each new ID that has the place and the data of a row that is no longer given, with that row's ID.

    `new` has the JSON of each new row, and `stored` the position of each other row's latest version.
    """
    if len(new) > unchanged * _NEW_PER_UNCHANGED_MAX:
        return []
    edges = [
        _Edge(row_id, stored[neighbour], side)
        for before, after in pairwise(given)
        for row_id, neighbour, side in ((after, before, 1), (before, after, -1))
        if row_id in new and neighbour in stored
    ]
    positions = set(stored.values())
    run_ends = sorted(each for each in positions if each + 1 not in positions)
    pairs = []
    for page in pages(edges):
        neighbours = _former_neighbours(reader, page, run_ends)
        gone = [(edge, kept, old) for edge, kept, old in neighbours if old not in given]
        latest = _read_latest(reader, [old for *_, old in gone])
        for edge, kept, old in gone:
            data = _other_cells(edge.new_id, new[edge.new_id])
            # Data that its neighbour has too, such as the value of a voucher, doesn't identify a row.
            if data and data == _other_cells(old, latest.get(old)) != _other_cells(kept.stream, kept.payload):
                pairs.append((edge.new_id, old))
    return list(dict.fromkeys(pairs))


def _former_neighbours(
    reader: storage.Reader, edges: list[_Edge], run_ends: list[int]
) -> Iterator[tuple[_Edge, OperationRecord, str]]:
    """Yield each edge with its stored row's version, and with the ID of the row that used to stand in its place.

    `run_ends` has the sorted positions of the given rows' versions that aren't directly followed by another of them.
    """
    head = reader.head()
    around = (edge.position + step for edge in edges for step in (0, edge.side))
    versions = _read_versions(reader, [position for position in around if 0 < position <= head])
    outermost = {}
    for edge in (each for each in edges if each.position in versions):
        kept, beside = versions[edge.position], versions.get(edge.position + edge.side)
        if beside is not None and beside.at == kept.at:
            yield edge, kept, beside.stream
        else:  # Its call had no row on that side. A file can grow at either end, so the next call may have added one.
            outermost[edge] = run_ends[bisect_left(run_ends, edge.position)]
    reads = (methodcaller("read_log", end, _RECORDS_BETWEEN_MAX) for end in outermost.values())
    for edge, rows in zip(outermost, storage.read_together(reader, *reads), strict=True):
        if added := next((row.record for row in rows if isinstance(row.record, OperationRecord)), None):
            yield edge, versions[edge.position], added.stream


def _read_versions(reader: storage.Reader, positions: list[int]) -> dict[int, OperationRecord]:
    found = reading.records_at(reader, positions)
    return {position: row.record for position, row in found if isinstance(row.record, OperationRecord)}


def _read_latest(reader: storage.Reader, ids: list[str]) -> dict[str, bytes]:
    """Return the JSON of the latest version of some rows. It's empty if it was deleted."""
    streams = get_all(reader, (STREAMS + each.encode() for each in ids)).values()
    versions = _read_versions(reader, [row.position for row in streams if row])
    return {version.stream: version.payload for version in versions.values()}


def _other_cells(row_id: str, payload: bytes | None) -> list[object]:
    """Return a row's data without the cell that has its ID."""
    data = msgspec.json.decode(payload or b"null")
    if isinstance(data, dict):
        data = [data[name] for name in sorted(data)]
    cells = data if isinstance(data, list) else [data]
    return [cell for cell in cells if cell is not None and str(cell) != row_id]
