"""Assertions that compare the log with the clients' responses, the read model and the mail server's record."""

import contextlib
import sqlite3
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

from journal import Journal


def check_money(j: Journal, deposits: int) -> None:
    balances: Counter[str] = Counter()
    for event in j.read():
        balances[event.stream] += event.operation["cents"]
        assert balances[event.stream] >= 0, f"overdrawn: {event}"
    assert balances.total() == deposits, f"the accounts hold {balances.total()} of {deposits} cents"
    assert list(j.verify()) == []


def check_transfers(j: Journal, acknowledged: list[tuple[int, dict[str, Any]]]) -> None:
    """Check that each acknowledged transfer is stored once, at the position that its client received."""
    stored = defaultdict(list)
    for event in j.read():
        stored[event.op_id].append((event.position, event.stream, event.operation["cents"]))
    for position, transfer in acknowledged:
        debit = (position - 1, f"account-{transfer['source']}", -transfer["cents"])
        credit = (position, f"account-{transfer['target']}", transfer["cents"])
        assert stored[transfer["id"]] == [debit, credit], f"{transfer} is stored as {stored[transfer['id']]}"


def check_statements(j: Journal, path: Path, *, is_complete: bool) -> None:
    """Check that the read model has exactly the events up to its checkpoint, or all events if it `is_complete`."""
    with contextlib.closing(sqlite3.connect(path, timeout=60)) as db:
        db.execute("BEGIN")
        (checkpoint,) = db.execute("SELECT position FROM checkpoint").fetchone()
        lines = db.execute("SELECT * FROM lines ORDER BY position").fetchall()
    events = [event for event in j.read() if is_complete or event.position <= checkpoint]
    expected = [(event.stream, event.position, event.op_id, event.operation["cents"]) for event in events]
    assert lines == expected, f"wrong read model: {len(lines)} lines for {len(events)} events"


def check_mails(j: Journal, subjects: list[str], faults: int) -> str:
    """Check that each mail was sent once or is uncertain, and return a summary."""
    due = set()
    for event in j.read():
        if event.operation["type"] == "Opened":
            due.add(f"Welcome {event.stream.removeprefix('account-')}")
        elif event.operation["type"] == "Debited":
            due.add(f"Receipt {event.op_id}")
    keys = [record.key for record in j.effects(phase="uncertain")]
    uncertain_receipts = {f"Receipt {key[2]}" for key in keys if key[3] == "receipt"}
    uncertain = uncertain_receipts | {f"Welcome {key[2]}" for key in keys if key[3] == "greet"}
    missing = due - set(subjects)
    extra = Counter(subjects) - Counter(due)
    assert not extra, f"sent twice or without an event: {list(extra)}"
    assert missing <= uncertain, f"lost without being reported: {missing - uncertain}"
    assert len(uncertain_receipts) <= faults, f"{faults} faults left {len(uncertain_receipts)} receipts uncertain"
    return f"{len(due)} mails due, {len(uncertain)} uncertain, {len(missing)} of those not delivered"
