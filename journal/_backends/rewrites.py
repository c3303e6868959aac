"""The rules for `Write.rewrites`, which all stores share.

A pruned record without index rows merges into a pruned record that directly follows it, so a run of them takes the
space of one. A tombstone has index rows, and so ends a run.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from journal._base.format.records import LogRecord, PrunedRecord
from journal._base.format.tables import index_keys
from journal._base.storage import Reader

Rewrites = Sequence[tuple[int, LogRecord]]


class RewritePlan(msgspec.Struct, frozen=True):
    """The changes that apply a write's rewrites.

    Attributes:
        records: By position, the records that replace the stored ones.
        removed: The positions of the records to delete, because they are now part of a run.
        rows: By key, the positions of the index rows to put.
    """

    records: dict[int, LogRecord] = {}
    removed: list[int] = []
    rows: dict[bytes, int] = {}


def read_plan(reader: Reader, rewrites: Rewrites, head: int) -> RewritePlan:
    """Call `plan_rewrites` with the pruned records of a local store, whose log ends at `head`."""
    positions = [position for position in affected_positions(rewrites) if 0 < position <= head]
    # A read of several records may end early.
    rows = (row for position in positions for row in reader.read_records([position]))
    return plan_rewrites(rewrites, {row.position: row.record for row in rows if type(row.record) is PrunedRecord}, head)


def affected_positions(rewrites: Rewrites) -> list[int]:
    """Return the sorted positions at which `plan_rewrites` must know the pruned records."""
    positions = set()
    for position, record in rewrites:
        positions.add(position)
        if type(record) is PrunedRecord:
            positions.update((position - 1, position + 1))
    return sorted(positions)


def plan_rewrites(rewrites: Rewrites, stored: dict[int, PrunedRecord], head: int) -> RewritePlan:
    """Return the changes that apply `rewrites`.

    Args:
        rewrites: As in `Write`.
        stored: By position, the pruned records whose ranges contain one of the `affected_positions`.
        head: The last position of the log, or an earlier one. Nothing merges into the last record, so that LMDB can
            infer its position if it is corrupt.
    """
    plan = RewritePlan()
    ends = sorted(stored)
    pruned = dict(stored)
    for position, record in rewrites:
        first = position
        index = bisect_left(ends, position)
        if index < len(ends) and stored[ends[index]].first <= position:
            if ends[index] != position or type(record) is not PrunedRecord:
                # Another write has pruned the record since our caller read it. Applying this rewrite would bring the
                # record back, or put a second record inside the pruned run.
                continue
            first = stored[position].first
        plan.records[position] = record
        if type(record) is PrunedRecord:
            plan.records[position] = pruned[position] = replace(record, first=first)
            plan.rows.update(dict.fromkeys(index_keys(record), position))

    for position in sorted(pruned):
        before = pruned[position].first - 1
        if position < head and before in pruned and not index_keys(pruned[before]):
            plan.records[position] = pruned[position] = replace(pruned[position], first=pruned[before].first)
            plan.records.pop(before, None)
            plan.removed.append(before)
    return plan
