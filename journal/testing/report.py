"""The result of `crash_points`."""

from __future__ import annotations

import warnings
from typing import Any, Final

import msgspec

CATEGORIES: Final = ("duplicated", "lost", "unsettled", "uncertain", "overlooked", "unreached")
_SHOWN_MAX: Final = 5
"""Violations shown per category. One bug often causes the same violation at many crash points."""
_HINTS: Final = {
    "duplicated": "Call the recipient only inside `run`. Raise NotPerformed only if the request was not performed and "
    "can no longer arrive. Send alerts about crashes to a recipient that is not passed to crash_points.",
    "lost": "Return from `run` only after the recipient has confirmed the request, and call `recover` at startup. "
    "Send notices about failures to a recipient that is not passed to crash_points.",
    "unsettled": "Retry unfinished effects at every startup, and check for errors in `run` and `reconcile`. "
    "Use `on_unresolved` to let `recover` pass permanent failures.",
    "overlooked": "Check that `reconcile` looks up the key that `run` sends, and reads every page of a listing.",
}
_NO_RUN: Final = "no crash was injected during `run`; run an effect in the scenario's own process on its first start"


class Violation(msgspec.Struct, frozen=True):
    """A problem that `crash_points` found with one effect after one crash, such as a duplicate.

    Attributes:
        point: A description of the crash point. Empty if `number` is 0.
        key: The effect's key.
        count: The number of deliveries. If one of an effect's requests was repeated and another omitted, `count` and
            `expected` describe the repeated request.
        expected: The number of deliveries without a crash.
        number: The crash number to pass to `after_crash`, or 0 if the problem also occurs without a crash.
        blocked_by: The keys of the effects that this crash made uncertain.
        reason: The cause, if known.
    """

    point: str
    key: Any
    count: int
    expected: int
    number: int
    blocked_by: tuple[Any, ...] = ()
    reason: str = ""

    def __str__(self) -> str:
        text = f"{self.key!r}: {self.count} {'delivery' if self.count == 1 else 'deliveries'}"
        if self.count != self.expected:
            text += f" instead of {self.expected}"
        text += f" after crash {self.number} ({self.point})" if self.number else " without a crash"
        return f"{text}: {self.reason}" if self.reason else text


class CrashReport(msgspec.Struct, frozen=True):
    """The problems that `crash_points` found, by category. `check()` fails if any is serious. `str()` summarizes.

    Attributes:
        crash_count: The number of crashes injected.
        duplicated: Effects delivered more often than without crashes and injected faults.
        lost: Effects not fully delivered and not recorded as uncertain.
        unsettled: Effects that are still interrupted or failed after all restarts. An effect that always fails is not
            listed if it is never delivered and does not stop `recover`.
        uncertain: Effects recorded as uncertain that were not fully delivered at the time of the crash.
        overlooked: Effects recorded as uncertain although they had been delivered. `reason` is set if `reconcile`
            queried a `FakeRecipient` that had the delivery.
        unreached: Effects not completed while another effect is uncertain, which may have stopped the service.
        skipped: The number of crash points that exceeded `points_max` or were not reached again.
        untraced: Files that call the journal but whose lines are not crash points: installed packages and `<string>`.
        run_count: The number of calls to `run` during the scenario's first start.
    """

    crash_count: int
    duplicated: list[Violation] = []
    lost: list[Violation] = []
    unsettled: list[Violation] = []
    uncertain: list[Violation] = []
    overlooked: list[Violation] = []
    unreached: list[Violation] = []
    skipped: int = 0
    untraced: list[str] = []
    run_count: int = 1

    def __str__(self) -> str:
        skipped = f" ({self.skipped} skipped)" if self.skipped else ""
        counts = ", ".join(f"{len(getattr(self, category))} {category}" for category in CATEGORIES)
        lines = [f"{self.crash_count} crashes{skipped}: {counts}"]
        if self.untraced:
            lines.append(
                f"note: lines in {', '.join(self.untraced)} are not crash points; "
                "put your code in files and install it with `pip install -e`"
            )
        if not self.run_count:
            lines.append(f"note: {_NO_RUN}")
        return "\n".join(lines)

    def check(self) -> None:
        """Fail the test unless the service recovered from every crash. Warn if no crash happened inside an effect.

        Raises:
            AssertionError: If an effect was duplicated, lost or unsettled, or if `reconcile` queried a `FakeRecipient`
                and overlooked a delivery.
        """
        lines = []
        # Violations that need no crash come first, because they may cause the others.
        for category in sorted(_HINTS, key=lambda name: all(each.number for each in getattr(self, name))):
            violations = [each for each in getattr(self, category) if category != "overlooked" or each.reason]
            lines += [f"{category}: {violation}" for violation in violations[:_SHOWN_MAX]]
            if len(violations) > _SHOWN_MAX:
                lines.append(f"{category}: and {len(violations) - _SHOWN_MAX} more")
            if violations:
                lines.append(f"hint: {_HINTS[category]}")
        if lines:
            lines.append("hint: To reproduce a crash, pass its number to journal.testing.after_crash.")
            raise AssertionError("\n".join([str(self), *lines]))
        if not self.run_count:
            warnings.warn(_NO_RUN, stacklevel=2)
