"""Finds the keys that jobs have given to their calls."""

from typing import Any

from journal import Journal


def key_in_job(journal: Journal, handler: str, job_id: str, effect: str) -> Any:
    """Return the key of a job's only call of an effect."""
    (record,) = journal.effects(prefix=(handler, 1, job_id, effect))
    return record.key
