"""Assertions that compare the log with the clients' responses, the read model and the mail server's record."""

import contextlib
import sqlite3
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

from journal import App, Journal
from tests.support.examples import uncertain_arguments

REACTIONS = {"Opened": "welcome", "Debited": "receipt", "Donated": "receipt"}
REFUSED_CUSTOMER = "cat"
"""The mail server refuses this customer's address."""


def check_money(j: Journal, deposits: int) -> None:
    balances: Counter[str] = Counter()
    for event in j.read():
        balances[event.stream] += event.data["cents"]
        assert balances[event.stream] >= 0, f"overdrawn: {event}"
    assert balances.total() == deposits, f"the accounts hold {balances.total()} of {deposits} cents"
    assert list(j.verify()) == []


def check_transfers(j: Journal, acknowledged: list[tuple[int, dict[str, Any]]]) -> None:
    """Check that each acknowledged transfer is stored once, at the position that its client received."""
    stored = defaultdict(list)
    for event in j.read():
        stored[event.op_id].append((event.position, event.stream, event.data["cents"]))
    for position, transfer in acknowledged:
        changes = [
            (f"account-{transfer['source']}", -transfer["cents"]),
            (f"account-{transfer['target']}", transfer["cents"]),
        ]
        first, second = reversed(changes) if transfer["id"].startswith("donations") else changes
        found = stored.pop(transfer["id"], None)
        assert found == [(position - 1, *first), (position, *second)], f"{transfer} is stored as {found}"


def check_no_half_transfer(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path, timeout=60)) as db:
        halves = db.execute("SELECT id FROM lines WHERE id NOT LIKE 'open:%' GROUP BY id HAVING sum(cents)").fetchall()
    assert not halves, f"a query saw half a transfer: {halves}"


def check_statements(j: Journal, path: Path, *, is_complete: bool) -> None:
    """Check that the read model has exactly the events up to its checkpoint, or all events if it `is_complete`."""
    with contextlib.closing(sqlite3.connect(path, timeout=60)) as db:
        db.execute("BEGIN")
        (checkpoint,) = db.execute("SELECT position FROM journal_read_models").fetchone()
        lines = db.execute("SELECT * FROM lines ORDER BY position").fetchall()
    events = [event for event in j.read() if is_complete or event.position <= checkpoint]
    expected = [(event.stream, event.position, event.op_id, event.data["cents"]) for event in events]
    assert lines == expected, f"wrong read model: {len(lines)} lines for {len(events)} events"


def check_jobs(app: App) -> int:
    """Check that each event has one job for its reaction, and that only refused mails failed. Return their number."""
    expected = [
        (REACTIONS[event.data["type"]], f"{event.stream}/{event.epoch}/{event.op_id}")
        for event in app.journal.read()
        if event.data["type"] in REACTIONS
    ]
    jobs = list(app.jobs())
    assert sorted((job.handler, job.id) for job in jobs) == sorted(expected), "the jobs do not match the events"
    for job in jobs:
        is_refused = job.id.startswith(f"account-{REFUSED_CUSTOMER}/")
        assert job.status == "completed" or (is_refused and job.status == "failed"), job
    return len(jobs)


def check_mails(app: App, subjects: list[str], uncertain_max: int) -> str:
    """Check that each mail was sent once, is uncertain, or has a failed job. Return a summary."""
    failed = {job.id for job in app.jobs(status="failed")}
    due = set()
    for event in app.journal.read():
        if f"{event.stream}/{event.epoch}/{event.op_id}" in failed:
            continue
        if event.data["type"] == "Opened":
            due.add(f"Welcome {event.stream.removeprefix('account-')}")
        elif event.data["type"] in REACTIONS:
            due.add(f"Receipt {event.op_id}")
    uncertain = {arguments["subject"] for arguments in uncertain_arguments(app.journal)}
    missing = due - set(subjects)
    extra = Counter(subjects) - Counter(due)
    assert not extra, f"sent twice or without an event: {list(extra)}"
    assert missing <= uncertain, f"lost without being reported: {missing - uncertain}"
    assert len(uncertain) <= uncertain_max, f"the faults do not explain {len(uncertain)} uncertain mails"
    return (
        f"{len(subjects)} mails sent, {len(failed)} refused, {len(uncertain)} uncertain, {len(missing)} of those lost"
    )
