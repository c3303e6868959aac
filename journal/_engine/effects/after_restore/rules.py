"""Decides what a call does if a restore may have lost an attempt of its effect."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest
from typing import Final, Literal, NamedTuple

Logged = Literal["succeeded", "started", "not-performed"]
"""What the old logs show of an effect's last attempt."""

Doubt = Literal[
    "result-lost", "success-denied", "attempt-lost", "found-after-restore", "found-after-refusal", "acknowledged-lost"
]

DOUBTS: Final[dict[Doubt, str]] = {
    "result-lost": "The old logs show that it succeeded, but a restore has lost its result",
    "success-denied": "The old logs show that it succeeded, but its lookup denies that, so it may have been undone",
    "attempt-lost": "The old logs show that it started, but a restore has lost its outcome",
    "found-after-restore": "After a restore, its lookup found a result that may belong to another call",
    "found-after-refusal": "The old logs show that it failed permanently, but its lookup found a result",
    "acknowledged-lost": "A restore lost it and an operator acknowledged that, so it may have been undone",
}
"""The reasons for which a restore makes an effect uncertain, and their explanations."""

Report = (
    Literal["intended", "accepted", "refused", "declined", "unconfirmed", "disproved", "overruled", "other"] | Doubt
)
"""The meaning of one log line of an effect.

- "refused": The attempt did nothing, but an earlier one may have happened.
- "declined": The effect failed permanently.
- "unconfirmed": It raised a `permanent` exception, but an earlier attempt may have succeeded.
- "disproved": A lookup showed that no attempt has happened.
- "overruled": An operator cleared the effect, or resolved it as not performed.
- A `Doubt`: An earlier restore made the effect uncertain. "acknowledged-lost" is also the acknowledgement itself.
"""

Recorded = Literal["open", "attempted", "other"]
"""What the restored journal has recorded of an effect.

- "open": An attempt may have happened, and has no final outcome. The following values apply only otherwise.
- "attempted": There is an attempt since the restore.
"""


def logged_outcome(reports: Sequence[Report]) -> Logged | None:
    """Return what an effect's log lines show, or `None` if they show no attempt. `reports` has the oldest first."""
    outcome = None
    for report in _without_probes(reports):
        outcome = _outcome_after(outcome, report)
    return outcome


def has_open_attempt(reports: Sequence[Report]) -> bool:
    """Return whether a logged attempt may have happened, even if a later one was not performed."""
    return _count_open_attempts(reports) > 0


def was_declined_in_doubt(reports: Sequence[Report]) -> bool:
    """Return whether an attempt failed permanently while an earlier one had no outcome."""
    declines = [index for index, report in enumerate(reports) if report == "declined"]
    return any(_count_open_attempts(reports[:index]) > 1 for index in declines)


def _count_open_attempts(reports: Sequence[Report]) -> int:
    attempts = 0
    for report in _without_probes(reports):
        if report == "intended":
            attempts += 1
        elif report == "refused" and attempts:
            attempts -= 1
        elif report == "unconfirmed":  # The earlier attempt may be in the backup.
            attempts = max(attempts, 1)
        elif report in ("declined", "disproved", "overruled"):
            attempts = 0
    return attempts


def _without_probes(reports: Sequence[Report]) -> list[Report]:
    """Omit the intents for which nothing ran.

    To mark a lost effect as uncertain after a restore, the journal writes an intent and the uncertain outcome together.
    If a later restore loses those too, the intent's log line must not count as an attempt.
    """
    pairs = zip_longest(reports, reports[1:])
    return [report for report, following in pairs if report != "intended" or following not in DOUBTS]


def _outcome_after(outcome: Logged | None, report: Report) -> Logged | None:
    match outcome, report:
        case ("started" | "succeeded", "overruled"):
            return "not-performed"
        case ("succeeded", _):  # Only an operator undoes a success.
            return outcome
        case (_, "accepted" | "result-lost" | "success-denied"):
            return "succeeded"
        case (_, "intended" | "acknowledged-lost"):
            return "started"
        case ("started", "refused" | "disproved") | (None, "attempt-lost" | "found-after-restore"):
            return "not-performed"
        case (_, "declined" | "unconfirmed" | "found-after-refusal"):  # Its intent may be in the backup.
            return "not-performed"
    return outcome


class Facts(NamedTuple):
    """What is known about a call in a restored journal, after the confirmation.

    Attributes:
        logged: `None` if the old logs do not name the effect.
        failure: The error if the effect's last logged line shows a permanent failure, and otherwise "".
        is_checked: Whether this call's lookup has already found no lost attempt.
        is_repeatable: Whether the provider would ignore a duplicate of a logged attempt.
        is_undeclared: Whether the effect counts as idempotent only because of `on_unresolved`.
        is_old: Whether the call's event is older than the confirmation.
        is_acknowledged: Whether an operator has dealt with the loss of the logged attempt.
    """

    recorded: Recorded
    logged: Logged | None
    failure: str
    is_checked: bool
    has_lookup: bool
    is_repeatable: bool
    is_undeclared: bool
    is_old: bool
    is_acknowledged: bool = False


class Confirmation(NamedTuple):
    """How an operator has confirmed the restore. `is_in_window` is true until `look_up_for` has passed."""

    has_logs: bool
    trusts_lookups: bool
    is_in_window: bool


class Probe(NamedTuple):
    """What to do with each answer of a lookup that asks about an attempt that a restore may have lost.

    Attributes:
        if_found: The reason with which the effect becomes uncertain if the lookup finds a result. With `None`, the
            result is accepted.
        if_unknown: The reason with which it becomes uncertain if the lookup cannot tell, or if there is no lookup. With
            `None`, the effect runs.
        failure: If not empty, the error to record as a permanent failure instead of running the effect.
    """

    if_found: Doubt | None
    if_unknown: Doubt | None = None
    failure: str = ""


def plan_probe(facts: Facts, confirmation: Confirmation) -> Probe | None:
    """Return what the answers of the call's lookup mean, or `None` if the restore does not affect the call."""
    if facts.is_acknowledged:  # Neither a found charge nor a missing one tells whether it was refunded.
        return Probe("acknowledged-lost", "acknowledged-lost")
    # The caller may have acted on the failure, and even an exact lookup may find the request that failed.
    if facts.failure:
        return Probe("found-after-refusal", failure=facts.failure)
    is_expected = _expects_result(facts, confirmation)
    if_found: Doubt | None = None if is_expected else "found-after-restore"
    if facts.is_undeclared and facts.logged == "succeeded":  # Nothing says that the provider would ignore a duplicate.
        return Probe(if_found, "result-lost")
    if facts.recorded == "open":  # It is settled as after a crash.
        return None
    if _is_ruled_out(facts):
        return None
    if facts.logged and not facts.is_repeatable:
        return Probe(if_found, "result-lost" if facts.logged == "succeeded" else "attempt-lost")
    may_be_lost = facts.logged or facts.is_old or confirmation.is_in_window
    return Probe(if_found) if facts.has_lookup and may_be_lost else None


def _is_ruled_out(facts: Facts) -> bool:
    """Return whether these rules have already let the effect run, and no logs have named it since."""
    return facts.is_checked or (facts.recorded == "attempted" and facts.logged is None)


def _expects_result(facts: Facts, confirmation: Confirmation) -> bool:
    """Return whether there is a reason to accept a found result. A lookup that is too broad also finds other calls."""
    if facts.logged in ("succeeded", "started"):
        return True
    is_presumed = facts.is_old and not confirmation.has_logs
    return confirmation.trusts_lookups or is_presumed
