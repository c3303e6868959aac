"""A *family* is a submitted job or a schedule's tick with its descendants, or all reactions to one stream with theirs.

After a restore, the logged calls of a family hold its jobs. A family is named by a digest that contains no position or
time, so work that is repeated after a restore has the same family. Only descendants store it.
"""

from __future__ import annotations

from journal._core.effects.restore.logged_calls import job_family, reactions_family
from journal._core.log.streams import REACTION_PREFIX, read_epoch
from journal._core.stored_jobs import reactions, reading
from journal._format.records import JobRecord, OperationRecord
from journal._store import Reader


def family_of(job: JobRecord) -> str:
    """Return a job's family. If `may_be_inherited` is true, `read_family` has to confirm it."""
    return job.family or _started_by(job)


def may_be_inherited(job: JobRecord) -> bool:
    """Return whether a job may be a descendant whose record lacks its family, which the format allows."""
    if job.family or job.stream.startswith(REACTION_PREFIX):
        return False
    return bool(job.parent) or job.root > 0


def read_family(reader: Reader, job: JobRecord) -> str:
    """Return a job's family, even if it is not stored.

    If the first job is unknown, the oldest known ancestor starts it.
    """
    has_root = 0 < job.root < job.event_position  # An enqueuer may have supplied any position.
    if has_root and (family := _read_family_of_root(reader, job)):
        return family
    while not job.family and job.parent and (ancestor := reading.read_ancestor(reader, job)):
        job = ancestor
    return family_of(job)


def _read_family_of_root(reader: Reader, job: JobRecord) -> str | None:
    """Return the family that began at a job's `root`, or `None` if that input was deleted or did not start a family."""
    event = reader.read_records([job.root])[0].record
    if not isinstance(event, OperationRecord):
        return None
    if read_epoch(reader, event.stream).is_private:
        return _started_by(event)
    # After a restore, the root of a reaction's job is the original event, and not its copy.
    return reactions_family(reactions.id_prefix(event.stream)) if job.in_reaction else None


def _started_by(first: JobRecord | OperationRecord) -> str:
    """Return the family of a job that no job has submitted. `first` is that job or its input."""
    if first.stream.startswith(REACTION_PREFIX):
        return reactions_family(first.op_id)
    return job_family(first.stream, first.epoch, first.op_id)
