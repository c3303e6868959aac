"""Resuming a job after an operator's retry, which may accept changes to its calls."""

from __future__ import annotations

from typing import Any

from journal._codec.keys import decode_key
from journal._core.rows import combine
from journal._core.stored_jobs.states import TRANSITIONS, change, fresh_budgets
from journal._format.records import AS_NEW, AcceptChanges, HoldAnswer, JobRecord
from journal._store import Reader, Row, Write
from journal.app._engine.model import job_holds


def retry_write(reader: Reader, row: Row[JobRecord], at: int, *, accept_changes: AcceptChanges, **author: str) -> Write:
    """Return the write that retries a job. It is empty unless the job is parked, or if the job has to stay held."""
    if row.record.status not in TRANSITIONS["retry"]:
        return Write()
    fields = fresh_budgets(row.record)
    if accept_changes and (hold := row.record.hold):
        applying = job_holds.run_as_new(reader, hold) if accept_changes == AS_NEW else job_holds.accept(reader, hold)
        if applying is None:
            return Write()
        if applying.answer:
            fields["hold_answers"] = _with_answer(row.record.hold_answers, applying.answer)
        return combine([change(row, "retry", at, **author, **fields), applying.write])
    if accept_changes and row.record.reason == "diverged":
        fields |= _acceptance(row, accept_changes)
    return change(row, "retry", at, **author, **fields)


def _with_answer(earlier: tuple[HoldAnswer, ...], answer: HoldAnswer) -> tuple[HoldAnswer, ...]:
    """Add an answer. If it takes a key, drop the earlier answers for that key, so that two calls never share it."""
    if answer.used_key == answer.key:
        return (*earlier, answer)
    kept = [each for each in earlier if each.used_key != answer.used_key]
    return (*kept, answer)


def check_accept_changes(value: object) -> None:
    """Validate the `accept_changes` argument of a retry."""
    if not isinstance(value, bool) and value != AS_NEW:
        raise TypeError(f"accept_changes must be True, False or 'as-new', not {value!r}")


def accept_choices(reader: Reader, row: Row[JobRecord]) -> list[AcceptChanges]:
    """Return the values of `accept_changes` that get a job past the change that has parked it."""
    job = row.record
    if (job.status, job.reason) != ("parked", "diverged"):
        return []
    if job.hold:
        return [True, AS_NEW] if job_holds.accept(reader, job.hold) else [AS_NEW]
    if job.divergence is None or job.divergence.changed is None:
        return [True]
    return [True, AS_NEW] if _acceptance(row, accept_changes=True) else [AS_NEW]


def _acceptance(row: Row[JobRecord], accept_changes: AcceptChanges) -> dict[str, Any]:
    """Return the fields that let a `diverged` job go on. They accept only the kind of change that has parked it."""
    job, divergence = row.record, row.record.divergence
    if divergence is None or divergence.changed is None:
        return {"path_accepted_at": row.position}
    if divergence.changed and accept_changes != AS_NEW:
        same = [(divergence.new_name, parameter, row.position) for parameter in divergence.changed]
        return {"accepted_changes": (*job.accepted_changes, *same)}
    new = (divergence.new_name, AS_NEW, row.position)
    kept = list(job.accepted_changes)
    if repeats_call(divergence.new_key, recorded_key=divergence.missing_key):
        # Undo the last acceptance, which has given its record to another call.
        positions = [
            position for name, parameter, position in kept if name == divergence.new_name and parameter != AS_NEW
        ]
        if positions and accept_changes != AS_NEW:  # `True` means to skip a call, so it must not make skipped ones run.
            return {}
        kept = [(name, parameter, position) for name, parameter, position in kept if position not in positions[-1:]]
    return {"accepted_changes": (*kept, new), "path_accepted_at": row.position}


def repeats_call(key: bytes, *, recorded_key: bytes) -> bool:
    """Return whether a call has the key of a recorded one, except for a higher number among equal calls."""
    recorded = decode_key(recorded_key)
    new = decode_key(key)
    return new[:-1] == recorded[:-1] and int(new[-1]) > int(recorded[-1])
