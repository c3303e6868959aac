"""Why a job is held after a restore, and what each of an operator's answers would do."""

from __future__ import annotations

from collections import Counter
from typing import Final, Literal, NamedTuple

import msgspec

from journal._codec.keys import decode_key
from journal._codec.payloads import decode_json
from journal._codec.text import format_count
from journal._core.effects.ledger import idempotency_keys
from journal._core.effects.restore.logged_calls import family_group
from journal._format import records
from journal._format.job_index import WAITERS, Topic, key_of, waiters_prefix
from journal._store import Reader, Store, prefix_end, scan_valid
from journal.app._engine.model import job_holds
from journal.errors import Key
from journal.values.admin import Call, Hold, LoggedCall, ReleasedJob

NO_LOGGED_CALL: Final = "no logged call can stand for the held call"
"""Why `accept_changes=True` leaves a held job parked."""

_RELEASED_JOBS_MAX: Final = 5
"""How many of the jobs that `"as-new"` would release are listed. More would push the answers off the screen."""
_EXAMINED_JOBS_MAX: Final = 50
"""How many other held jobs are examined for one report. Each takes several reads, and a family can have thousands."""

_OUTCOMES: Final = {
    "succeeded": "succeeded",
    "started": "may have happened",
    "not-performed": "may have happened before its last attempt",
}


class AnswerDescription(msgspec.Struct, frozen=True):
    """One of the three answers to a hold, in the words that the command line and the web interface share.

    Attributes:
        condition: When the answer is right.
        consequence: What it would do to this job.
        is_possible: Whether it would change the job.
    """

    action: Literal["force", "accept-changes", "as-new"]
    title: str
    condition: str
    consequence: str
    is_possible: bool = True


class _HeldJob(NamedTuple):
    handler: str
    id: str
    hold: records.StoredHold


def count_held(reader: Reader) -> int:
    """Return the number of held jobs. Each may wait for several topics."""
    prefix = WAITERS + Topic.HOLD
    return len({key_of(row.record) for row in scan_valid(reader, prefix, prefix_end(prefix))})


def read_hold(store: Store, held: records.StoredHold) -> Hold:
    """Return a held call with the logged calls that hold it now."""
    answers = job_holds.read_answers(store, held)
    # Related jobs can have thousands of logged calls, so those that most likely concern the held call come first.
    calls = sorted(answers.calls, key=lambda call: (not call.is_own, not call.is_equal))
    others = _others_held_by_family(store, held) if answers.releases_family else []
    released = [job for job in others[:_EXAMINED_JOBS_MAX] if job_holds.is_held_only_by_family(store, job.hold)]
    unexamined = others[_EXAMINED_JOBS_MAX:]
    released += unexamined  # A needless warning is safer than a missing one.
    return Hold(
        call=_held_call(held),
        logged_calls=[_logged_call(store.journal_id, call) for call in calls],
        accepting=answers.accepting,
        taken=_logged_call(store.journal_id, answers.taken) if answers.taken else None,
        releases_family=answers.releases_family,
        released_counts=dict(Counter(job.hold.name for job in released)),
        released_jobs=[ReleasedJob(job.handler, job.id, _held_call(job.hold)) for job in released[:_RELEASED_JOBS_MAX]],
        is_release_exact=not unexamined,
    )


def _others_held_by_family(reader: Reader, held: records.StoredHold) -> list[_HeldJob]:
    """Return the other jobs that a call's family holds at the same function. Some may have further holds."""
    prefix = waiters_prefix(Topic.HOLD + family_group(held.family))
    others = []
    for row in scan_valid(reader, prefix, prefix_end(prefix)):
        job = row.record
        if job.hold is None or job.hold.job == held.job:
            continue
        if job.hold.name == held.name:
            others.append(_HeldJob(job.handler, job.op_id, job.hold))
    return others


def _held_call(held: records.StoredHold) -> Call:
    return Call("effect", held.name, decode_key(held.key), decode_json(held.arguments or b"null"))


def _logged_call(journal_id: str, call: job_holds.HoldingCall) -> LoggedCall:
    name, job = _parse_key(call.key)
    return LoggedCall(
        name=name,
        job=job,
        key=call.row.key,
        idempotency_key=logged_idempotency_key(journal_id, call.row.key),
        outcome=call.row.outcome,
        is_own=call.is_own,
        is_equal=call.is_equal,
        is_taken=call.is_taken,
    )


def _parse_key(key: Key | None) -> tuple[str | None, tuple[str, str] | None]:
    """Return the function and the job that an effect's key names. With `once_per`, it names no job."""
    match key:
        case (str(handler), int(), str(job_id), str(name), _arguments, _number):
            return name, (handler, job_id)
        case (str(_stream), int(), str(_op_id), _action, *_):  # `Committed.effect_key` names no function.
            return None, None
        case (str(name), *_):
            return name, None
    return None, None


def logged_idempotency_key(journal_id: str, text: str) -> str:
    """Return the idempotency key of the effect whose key is logged as `text`, or "" if that is no key."""
    # The logs do not tell a tuple from a string that looks like it. The key of a job's call is a tuple.
    candidates = idempotency_keys(journal_id, text)
    return candidates[-1] if candidates else ""


def describe_logged(call: LoggedCall) -> str:
    """Return a logged call's outcome and its relation to the held call, such as "succeeded, in this job"."""
    parts = [_OUTCOMES[call.outcome]]
    if call.is_own:
        parts.append("in this job")
    elif call.job:
        parts.append(f"in job {'/'.join(call.job)} of the same family")
    else:
        parts.append("in another job of the same family")
    if call.is_equal:
        parts.append("with the same arguments as the held call")
    if call.is_taken:
        parts.append("already accepted for another call")
    return ", ".join(parts)


def describe_answers(hold: Hold) -> list[AnswerDescription]:
    """Return the three answers to a hold that has not ended."""
    released = "this job and its family" if hold.releases_family else "this job"
    running = (
        f"The call runs, and further calls of {hold.call.name} in {released} can run without a decision. "
        "Other functions are not released."
    )
    if hold.released_counts:
        running += f" {_describe_release(hold)}"
    return [
        AnswerDescription(
            action="force",
            title="Decline the call",
            condition="Right if it contradicts a logged call, like a refund of an order that was shipped.",
            consequence="The call does not run. The job is cancelled without its cleanup, and nothing is undone.",
        ),
        AnswerDescription(
            action="accept-changes",
            title="Accept it as a logged call",
            condition="Right if it is the same work as a logged call, and only its arguments or its job's ID differ.",
            consequence=_describe_accepting(hold),
            is_possible=hold.accepting != "stays-parked",
        ),
        AnswerDescription(
            action="as-new",
            title="Run it as a new call",
            condition="Right if it is further work, which neither repeats nor contradicts any logged call.",
            consequence=running,
        ),
    ]


def _describe_release(hold: Hold) -> str:
    jobs = format_count(sum(hold.released_counts.values()), "other held job")
    if not hold.is_release_exact:
        jobs = f"up to {jobs}"
    return f"It also releases {jobs} at {hold.call.name}. If one of those calls must not run, decide its job first."


def _describe_accepting(hold: Hold) -> str:
    if hold.taken:
        return (
            f"The call takes the key of the logged {hold.taken.name} "
            f"with idempotency key {hold.taken.idempotency_key}, "
            "and is settled as that call: looked up, sent again under that key if idempotent, or else uncertain."
        )
    if hold.accepting == "resends":
        return "The call is idempotent and may have happened already, so it is sent again under its own key."
    return f"Not possible, because {NO_LOGGED_CALL}. The job would stay parked."
