"""Decides whether an execution ends by releasing its job to a worker with other code.

`model.handover` chooses that worker. Each public function returns the ending, or `None` if the job stays here.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from journal._core.requests import Read, Steps
from journal._core.stored_jobs import reading
from journal._format.records import JobRecord
from journal.app._engine.changes.endings import Ending
from journal.app._engine.model.handover import Handover, Peers, is_trying_message
from journal.app._engine.running.history import CallHistory

CODE_REASONS: Final = ("code-changed", "diverged", "invalid-operation")
"""The reasons for parking that may not apply to a worker with other code."""


def for_fields(
    job: JobRecord, history: CallHistory, ignored: Collection[object], own_declarations: Iterable[str]
) -> Steps[Ending | None]:
    """Hand a job over if another worker declares the fields of its input that this code has `ignored`."""
    peers = yield from _read_peers(job, history)
    ending = _release(job, peers.for_fields(ignored, own_declarations))
    if ending is None:
        return None
    # No call has been made, so a job that was woken for a limit keeps its turn.
    return replace(
        ending, awaited_limits=job.awaited_limits, limited_since=job.limited_since, has_used_reservations=True
    )


def for_message(job: JobRecord, history: CallHistory, position: int) -> Steps[Ending | None]:
    """Hand a job over if another worker has yet to try a message that this code cannot read."""
    peers = yield from _read_peers(job, history)
    return _release(job, peers.for_message(position))


def instead_of(job: JobRecord, history: CallHistory, ending: Ending, *, is_live: bool) -> Steps[Ending | None]:
    """Hand a job over if another worker's code may avoid an ending. `is_live` is as in `Execution`."""
    has_failed = ending.event == "park" or ending.failures is not None
    if has_failed and is_trying_message(job) and not is_live:
        peers = yield from _read_peers(job, history)
        return _release(job, peers.hand_back())
    if ending.event != "park" or ending.reason not in CODE_REASONS:
        return None
    if ending.hold is not None:  # The old logs are the same for every worker.
        return None
    peers = yield from _read_peers(job, history)
    if ending.required_declarations:
        return _release(job, peers.for_declarations())
    return _release(job, peers.for_replay())


def _read_peers(job: JobRecord, history: CallHistory) -> Steps[Peers]:
    workers = yield from Read(reading.read_workers)
    return Peers(job, workers, history.requirements())


def _release(job: JobRecord, handover: Handover | None) -> Ending | None:
    if handover is None:
        return None
    # If these counters were reset, a job that kills or stalls the other worker would never be parked.
    return Ending(
        event="release",
        assignee=handover.assignee,
        required_declarations=handover.tries,
        deaths=job.deaths,
        has_stalled=job.has_stalled,
    )
