"""Makes one write of the decisions in a commit that allow it, which are its *parts*.

All parts run until they need a query that has not been sent. Those queries are sent together, and the parts run again.
They share a `Merge`, so that many of them can change one record. A part that fails, or that depends on an earlier one,
is left out. It has no result then, and the writer tries it again afterwards. The exception is a refusal such as
`Delayed`, which is the part's result. A refusal is not checked by the server, so its caller must not rely on it.

The merged write counts as new work. If the server rejects it because the owner is retired, each part is tried alone.
"""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Callable
from typing import Any, cast

from journal._storage.postgres.batch import changes_of
from journal._storage.postgres.decisions import DecisionReader, DependencyError, UnknownResultError
from journal._store import Conflict, Decision, Merge, Pending, Receipt, Write


class _NoPartsError(BaseException):
    """Ends the merged decision without a commit, because all of its parts were refused or left out."""


class Merger:
    """Merges each of `parts` unless its write `is_outdated`. Commit `pending` first in a batch, then `distribute`."""

    def __init__(self, parts: list[Pending], is_outdated: Callable[[Write], bool]) -> None:
        self.pending = Pending(Decision(self._decide, merges=True))
        self._parts = parts
        self._is_outdated = is_outdated
        self._writes: dict[Pending, Write] = {}
        self._shared = Write()

    def _decide(self, reader: Any, _: object) -> Write:
        while self._parts:
            reader.reads.clear()
            reader.ranges.clear()
            unsent: list[bytes] = []
            whole, left_out = self._run_parts(reader, unsent)
            if not unsent and not left_out:  # A part that was left out may have changed the shared state.
                return whole
            self._parts = [part for part in self._parts if part not in left_out]
            if unsent:
                reader.send(unsent)
        raise _NoPartsError

    def _run_parts(self, reader: DecisionReader, unsent: list[bytes]) -> tuple[Write, list[Pending]]:
        """Run each part once. Return their write, and the parts to leave out."""
        whole = Write(records=[], rows=[], basis=set())
        changed: list[bytes] = []
        merge, part_reader = Merge(reader.for_part([], unsent)), reader.for_part(changed, unsent)
        left_out = []
        for part in self._parts:
            try:
                self._writes[part] = cast("Decision", part.request).decide(part_reader, {Merge: merge})
                self._add(self._writes[part], whole, changed)
            except UnknownResultError:
                pass
            except (DependencyError, Exception):  # noqa: BLE001 - raised again when the part runs alone
                left_out.append(part)
            except BaseException as error:  # noqa: BLE001 - raised by the caller that asked for this write
                part.result = error
                left_out.append(part)
        if unsent or left_out:
            return whole, left_out
        try:
            with contextlib.suppress(UnknownResultError):
                self._shared = merge.state.finish() if merge.state else Write()
                self._add(self._shared, whole, changed)
        except DependencyError:
            return whole, self._parts
        return whole, []

    def _add(self, write: Write, whole: Any, changed: list[bytes]) -> None:
        """Add a write to `whole`, and its keys to `changed`. Raise `DependencyError` if it cannot be part of that."""
        keys = changes_of(write, 0)[0]
        guards_differ = any(whole.guards.get(key, position) != position for key, position in write.guards.items())
        if guards_differ or not {*keys, *write.guards}.isdisjoint(changed) or self._is_outdated(write):
            raise DependencyError
        changed += keys
        changed.sort()
        whole.guards |= write.guards
        whole.records += write.records
        whole.rows += write.rows
        whole.basis.update(write.basis or ())
        whole.restore_id = whole.restore_id or write.restore_id
        whole.level = max(whole.level, write.level)

    def distribute(self) -> None:
        """Set the results of the parts. A part that had no share in a rejection gets none, and can be tried again."""
        result = self.pending.result
        if isinstance(result, Receipt):
            position = result.position
            shared = Receipt(self._shared, position + len(result.write.records) - len(self._shared.records))
            for part in self._parts:
                part.result = Receipt(self._writes[part], position, shared=shared)
                position += len(self._writes[part].records)
        elif isinstance(result, Conflict):
            for part in self._parts:
                if result.failed(guards := self._writes[part].guards):
                    part.result = Conflict({key: result.rows[key] for key in guards})
        elif not isinstance(result, Exception) or getattr(result, "may_have_committed", False):
            for part in self._parts:
                part.result = part.result or copy.copy(result)
