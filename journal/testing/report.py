"""`CrashReport` and `Violation`, which describe the problems that the crash test `crash_points` found."""

from __future__ import annotations

import warnings
from typing import Any, Final

import msgspec

CATEGORIES: Final = ("duplicated", "lost", "unsettled", "uncertain", "overlooked", "unreached")
_GRACE_HINT: Final = (
    "`recover` does not wait for a grace period to end. Use `grace=0` if the scenario ended during one."
)
_SHOWN_MAX: Final = 5
"""Violations shown per category. One bug often causes the same violation at many crash points."""
_HINTS: Final = {
    "duplicated": "Call the provider only inside `run`. Raise NotPerformed only if the request was not performed and "
    "can no longer arrive. If the real provider has idempotency keys, use FakeProvider(deduplicates=True). "
    "Send alerts about crashes to a provider that is not passed to crash_points.",
    "lost": "Return from `run` only after the provider has confirmed the request, and call `recover` at startup. "
    "Send notices about failures to a provider that is not passed to crash_points. " + _GRACE_HINT,
    "unsettled": "Retry unfinished effects at every startup, and check for errors in `run` and `reconcile`. "
    "List errors that a retry can't fix in `permanent`, so that `recover` continues after them. " + _GRACE_HINT,
    "overlooked": "Check that `reconcile` looks up the key that `run` sends, and reads every page of a listing.",
}
_NO_RUN: Final = "no crash was injected during `run`; run an effect in the scenario's own process on its first start"


class Violation(msgspec.Struct, frozen=True):
    """One problem that the crash test `crash_points` found, such as an effect that happened twice after a crash.

    `CrashReport` lists these by category. `str()` describes the problem in one line.

    Attributes:
        point: Where the service was killed, such as a file and line. Empty if `number` is 0.
        key: The effect's key.
        count: How often the fake provider performed the effect. If the effect sends several requests, and one was
            repeated while another was omitted, `count` and `expected` describe the repeated one.
        expected: How often the provider performed it without a crash.
        number: Identifies the crash. Pass it to `after_crash` to reproduce it. It is 0 if the problem also occurs
            without a crash.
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
    """The result of the crash test `crash_points`: the problems that it found, by category.

    Call `check()` to fail the test if there is a serious one, or print the report for a summary. Each category is a
    list of `Violation` objects.

    Attributes:
        crash_count: The number of crashes that were tested.
        duplicated: Effects that the provider performed too often.
        lost: Effects that the provider did not perform, or only in part, and that are not recorded as uncertain.
        unsettled: Effects that are still interrupted or failed after all restarts. An effect that gives up isn't
            listed. Neither is an effect that always fails, provided that it never reaches the provider and doesn't stop
            `recover`. If the command of an `Execute` keeps failing, its event is listed, with the key
            `(stream, op_id)`.
        uncertain: Effects that are recorded as uncertain, and that the provider had not fully performed at the crash.
            Those that are uncertain because their retry failed permanently are listed here too.
        overlooked: Effects that are recorded as uncertain, although the provider had performed them. If a
            `reconcile` lookup asked a `FakeProvider` and still missed the effect, `Violation.reason` is set.
        unreached: Effects that didn't happen, possibly because another effect is uncertain and has stopped the service
            before it got to them.
        untested: The number of crashes that were not tested, because of `points_max` or because the service did not
            reach that point again.
        untraced: Files that call the journal, but at whose lines no crash is tested, such as installed packages.
        run_count: How often an effect's function was called in the service's first run. If it is 0, no crash was tested
            inside an effect.
    """

    crash_count: int
    duplicated: list[Violation] = []
    lost: list[Violation] = []
    unsettled: list[Violation] = []
    uncertain: list[Violation] = []
    overlooked: list[Violation] = []
    unreached: list[Violation] = []
    untested: int = 0
    untraced: list[str] = []
    run_count: int = 1

    def __str__(self) -> str:
        untested = f" ({self.untested} untested)" if self.untested else ""
        counts = ", ".join(f"{len(getattr(self, category))} {category}" for category in CATEGORIES)
        lines = [f"{self.crash_count} crashes{untested}: {counts}"]
        if self.untraced:
            lines.append(
                f"note: lines in {', '.join(self.untraced)} are not crash points; "
                "put your code in files and install it with `pip install -e`"
            )
        if not self.run_count:
            lines.append(f"note: {_NO_RUN}")
        return "\n".join(lines)

    def check(self) -> None:
        """Fail the test unless the service recovered from every crash.

        An uncertain effect alone is not a failure. If no crash was tested inside an effect, this emits a warning,
        because the test then proves little.

        Raises:
            AssertionError: If an effect was duplicated, lost, or left unfinished after all restarts. Also if a
                `reconcile` lookup missed an effect that a `FakeProvider` had performed.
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
