"""Why an event has stopped: the values of `ConsumerFailure.reason` and `ActionRow.cause`, and what follows from each.

To add a cause, give it an entry in `_RULES`, and put it on its exception with `marks.set_cause`. Without that mark, the
cause is the `Stop.reason`. Whether a stop has ended since isn't here, because that depends on the effect's record.
"""

from __future__ import annotations

from typing import Final, NamedTuple

FAILED: Final = "failed"
UNRESOLVED: Final = "unresolved"
ORPHANED: Final = "orphaned"
ERROR: Final = "error"
"""An ordinary exception outside an effect. A `ConsumerFailure` has `None` instead."""
DECLINED: Final = "declined"
"""The provider has declined an effect that has to be retried, such as a saga's undo."""
NEEDS_OUTCOME: Final = "needs-outcome"
"""An uncertain effect has a handler or belongs to a saga. Only a definite outcome ends this stop."""
NEEDS_HANDLER: Final = "needs-handler"
"""An `Execute` without `on_refused` was refused. The error can be of any subclass."""
KEY_OF_OTHER: Final = "key-of-other"
"""Another consumer has used the effect's key for the same event."""
REFUSED_CORRECTION: Final = "refused-correction"
"""The event may not replace the request of an earlier one."""
WITHHELD: Final = "withheld"
"""`run_rows` wasn't given the row, or an operator has parked or dismissed an earlier version of it."""
CHANGED: Final = "changed"
"""Work was repeated with other content after a restore."""
DISMISSED: Final = "dismissed"
"""The effect's event was dismissed in another consumer."""
RESTORED: Final = "restored"
"""A restore is unconfirmed, or holds a stream that the event needs."""
WAITING: Final = "waiting"
"""The event isn't ready. That is stored like a failure, but nothing has failed."""


class CauseRule(NamedTuple):
    """What follows from a cause.

    Attributes:
        obstacle: Completes the words "blocked by".
        shown_as: Its `Problem.reason`, if that isn't its own name.
        needs_operator: Whether it needs one at once, and says nothing about the health of the effect's provider.
        is_outage: Whether it ends by itself once the provider is back.
        can_hurry: Whether to offer a retry now.
        can_park: Whether to offer to set the event aside.
        stores_error: Whether the failure has the error, because the effect's record doesn't.
        reaches_effect: Whether the next try is known to get as far as looking the effect up or sending it.
    """

    obstacle: str
    shown_as: str | None = None
    needs_operator: bool = False
    is_outage: bool = False
    can_hurry: bool = True
    can_park: bool = True
    stores_error: bool = False
    reaches_effect: bool = True


_CONFLICT: Final = "a conflicting key"
_RULES: Final = {
    FAILED: CauseRule("a failing effect", is_outage=True),
    UNRESOLVED: CauseRule("an effect whose outcome isn't known yet", is_outage=True),
    DECLINED: CauseRule("a declined effect", needs_operator=True),
    "uncertain": CauseRule("an uncertain effect", can_hurry=False),
    NEEDS_OUTCOME: CauseRule("an uncertain effect", "uncertain", can_hurry=False),
    ERROR: CauseRule("an error", reaches_effect=False),
    NEEDS_HANDLER: CauseRule("an error", ERROR, reaches_effect=False),
    "conflict": CauseRule(_CONFLICT, reaches_effect=False),
    REFUSED_CORRECTION: CauseRule(_CONFLICT, "conflict", stores_error=True, reaches_effect=False),
    KEY_OF_OTHER: CauseRule(_CONFLICT, "conflict", needs_operator=True, reaches_effect=False),
    ORPHANED: CauseRule("an orphaned effect", needs_operator=True, stores_error=True, reaches_effect=False),
    CHANGED: CauseRule("a request that has changed since the restore", needs_operator=True, reaches_effect=False),
    DISMISSED: CauseRule("an effect that another consumer has dismissed", needs_operator=True),
    WITHHELD: CauseRule("an effect", needs_operator=True, can_hurry=False, can_park=False),
    "skipped": CauseRule("a skipped effect"),
    RESTORED: CauseRule("an unfinished restore", can_hurry=False, can_park=False),
    "in_flight": CauseRule("an attempt that is still running", can_hurry=False, can_park=False),
    "corrupt": CauseRule("a corrupt record", can_hurry=False, can_park=False, reaches_effect=False),
    # These are never stored. A status finds them in what has happened since the stop.
    "resolved": CauseRule("an effect", can_park=False),
    "proof-rejected": CauseRule("a result that cannot be stored", can_hurry=False, can_park=False),
    "owner-silent": CauseRule("a process that no longer responds", can_hurry=False, can_park=False),
    "unordered": CauseRule("an exception in ordered_by", can_hurry=False, can_park=False),
}
_OTHER: Final = CauseRule("an effect", can_hurry=False, can_park=False)


def rule_for(cause: str | None) -> CauseRule:
    """Return the rule of a cause. One that a later release has stored gets no offers."""
    return _RULES.get(cause or "", _OTHER)
