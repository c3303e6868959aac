"""The provider of all effects. It keeps its own record, with a file for each job, which survives the workers."""

from __future__ import annotations

from pathlib import Path
from typing import Literal, NamedTuple

from journal import NotPerformed, current_attempt
from tests.support.lines import append_line, read_lines

Action = Literal["booked", "undone", "checked", "raised"]


class Declined(Exception):
    """A permanent failure."""


class Entry(NamedTuple):
    """A line of the record. `reference` is the idempotency key, which the checks do not rely on."""

    event: str
    item: str
    reference: str


class Provider:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def entries(self, job: str) -> list[Entry]:
        return [Entry(*line) for line in read_lines(self._directory / f"{job}.jsonl")]

    def _note(self, job: str, entry: Entry) -> None:
        append_line(self._directory / f"{job}.jsonl", entry)

    def is_first_try(self, action: Action, job: str, item: str) -> bool:
        entry = Entry(f"not yet {action}", item, "")
        is_first = entry not in self.entries(job)
        self._note(job, entry)
        return is_first

    def perform(self, action: Action, job: str, item: str, fault: str, *, deduplicates: bool = False) -> str:
        """Carry out a request, and return its item. A transient fault affects only the first try."""
        is_first = self.is_first_try(action, job, item)
        if fault == "declined":
            raise Declined
        if is_first and fault == "refused":
            raise NotPerformed
        if is_first and fault == "request-lost":
            raise ConnectionResetError
        if action != "checked":
            entry = Entry(action, item, current_attempt().idempotency_key)
            if not (deduplicates and entry in self.entries(job)):
                self._note(job, entry)
        if is_first and fault == "reply-lost":
            raise ConnectionResetError
        return item

    def look_up(self, job: str) -> str:
        for entry in self.entries(job):
            if entry.reference == current_attempt().idempotency_key:
                return entry.item
        raise NotPerformed
