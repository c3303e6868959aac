"""The checks that end the demo, which are those of `journal store verify` and `journal audit logs`."""

import contextlib
import sqlite3
from collections.abc import Iterable
from pathlib import Path

import msgspec

from journal import Journal
from journal._ops.audit.comparison import Discrepancy, LogAudit

_LINES_PER_KILL_MAX = 8
"""A kill can cost the log lines of one commit, and no commit of the services has more records than this."""


class Checks(msgspec.Struct, frozen=True):
    """The problems that `verify` and `audit` found, and how many of the `records` have no log line."""

    verify: list[str]
    audit: list[str]
    records: int
    missing_lines: int


def check_journal(j: Journal, logs: Iterable[Path], kills: int) -> Checks:
    """Verify the journal, and compare it with the logs of services that were killed `kills` times in total."""
    corruption = [finding.problem for finding in j.store.verify()]
    found: list[Discrepancy] = []
    with contextlib.closing(sqlite3.connect("")) as database:
        audit = LogAudit(j, database, found.append)
        for log in logs:
            audit.read(log, on_progress=lambda _done: None)
        audit.compare(on_progress=lambda _done: None)
    contradictions = [str(discrepancy) for discrepancy in found if discrepancy.line is not None]
    missing = audit.records - audit.covered
    if missing > kills * _LINES_PER_KILL_MAX or not audit.covered:
        contradictions.append(f"more log lines are missing than {kills} kills can explain")
    return Checks(corruption, contradictions, audit.records, missing)
