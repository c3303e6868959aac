"""What `Journal.run_rows` passes to `intents`, and what it returns. All of these names are provisional."""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from recovery.intents import Key

RowPlan = Literal["new", "edited", "removed", "unfinished", "missing"]
RowState = Literal["waiting", "missing", "rejected", "changed", "uncertain", "parked", "stuck"]

REMEDIES: Final[dict[RowState, str]] = {
    "waiting": "Run the script again later",
    "missing": "Give the row again if you want it, and otherwise remove or dismiss it",
    "rejected": "Correct the row, or else resend or dismiss it",
    "changed": "Change the row back, because it was already sent",
    "uncertain": "Check the provider's records, and then record the outcome",
    "parked": "If it was done by hand, dismiss it, and otherwise retry it",
    "stuck": "Fix the cause",
}
"""What to do about each state. The report, `journal status` and the pages all show these words."""
DISMISSIBLE: Final = ("missing", "rejected")
"""The states which suggest that nothing has happened, so that an operator may simply decide not to send the row."""
IN_DOUBT_WARNING: Final = "It may already have been sent or paid, so check with the provider before you do it by hand"
"""Goes with a row in one of those states if it has an effect that may have happened after all."""
_COMMANDS: Final = {
    "missing": " (see `journal dismiss --help`)",
    "rejected": " (see `journal status`)",
    "uncertain": " with `journal resolve`",
    "parked": " (`journal status` shows the commands)",
}
_TRY_AGAIN_LATER: Final = 75
"""The exit status `EX_TEMPFAIL`, which `os` doesn't define on every platform."""


class Row(msgspec.Struct, frozen=True):
    """One version of a row, as `Journal.run_rows` passes it to `intents`.

    Attributes:
        id: The row's ID. If an effect's key contains this but not `version`, the effect runs once for the row.
        data: The row's data as it was stored, or `None` if the row was removed.
        version: A digest of the row's versions so far. If an effect's key contains this as well as `id`, the effect
            runs again after each change.
    """

    id: str
    data: Any
    version: str


class LeftRow(msgspec.Struct, frozen=True):
    """A row that isn't finished. Printing it gives one line, with the remedy for its state.

    Attributes:
        id: The row's ID.
        state: Why it isn't finished:

            - `waiting`: a later run should finish it.
            - `missing`: the row wasn't in the `rows` of the last run. Pass it again, or else remove or dismiss it.
            - `rejected`: an effect has failed permanently. Correct the row, or else resend or dismiss it.
            - `changed`: an effect was already sent with another `request`. Change the row back.
            - `uncertain`: an effect may or may not have happened. Find out, and resolve it.
            - `parked`: an operator has set it aside. Dismiss it if it was done by hand, and otherwise retry it.
            - `stuck`: fix the cause in `error`, which can also be a pause or an unfinished restore.
        key: The key of the effect that blocks it, if any.
        error: The last error, such as the provider's reason for a rejection. Secrets are masked as in the log.
        position: The position of the version that an operator would act on.
        needs_operator: Whether a person has to act, because no later run is expected to finish it.
        may_have_happened: Whether the row has an unfinished effect that may have happened.
    """

    id: str
    state: RowState
    key: Key | None
    error: str | None
    position: int
    needs_operator: bool
    may_have_happened: bool = False

    def __str__(self) -> str:
        details = ": ".join(" ".join(str(each).split()) for each in (self.key, self.error) if each)
        remedy = REMEDIES[self.state] + _COMMANDS.get(self.state, "")
        if self.state in DISMISSIBLE and self.may_have_happened:
            remedy += f". {IN_DOUBT_WARNING}"
        name = self.id if self.id.isprintable() else repr(self.id)
        return f"{self.state}: {name}. {remedy}. {details}".strip()


class RowReport(msgspec.Struct, frozen=True):
    """The result of `Journal.run_rows`.

    Attributes:
        left: One entry for each unfinished row, including those of earlier calls.
    """

    left: tuple[LeftRow, ...]

    @property
    def exit_status(self) -> int:
        """1 if a row needs an operator, 75 if a later run should finish the rest, and otherwise 0."""
        if any(row.needs_operator for row in self.left):
            return 1
        return _TRY_AGAIN_LATER if self.left else 0
