"""After a restore, finds out whether a job has to wait before it starts an effect, and applies an operator's answer.

The job waits while the old log files show later calls that have not been made again, because its effect might repeat
one of them under another key. Those calls *hold* the job. `recovery.restores` has the rules.

The job is woken when one of a few conditions is met (see *blocker* in `logged_effects`), and the hold cannot end before
that. It then replays, and may be held again.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from msgspec.structs import replace

from journal import _store
from journal._codec.keys import decode_key, encode_key, key_text, keys_with_text
from journal._core.effects import ledger
from journal._core.effects.reading import read_events
from journal._core.effects.restore import hold_exemptions, logged_calls, logged_effects
from journal._format.records import (
    INTENT,
    UNCERTAIN,
    HoldAnswer,
    LoggedEffectRow,
    RestoredRow,
    StoredEffectEvent,
    StoredHold,
)
from journal.errors import Key
from recovery.restores import DOUBTS, Accepting, Candidate, HoldFacts, choose_logged_call, may_be_held, plan_accepting

_NAMED_MAX: Final = 3
"""How many logged calls the error of a held job names. Its details list them all."""


class HoldFinding(NamedTuple):
    """The reason that a call has to wait.

    `first_calls` has a few of the logged calls that it waits for, and `blockers` has the conditions that wake its job.
    """

    hold: StoredHold
    first_calls: list[LoggedEffectRow]
    blockers: list[bytes]


class HoldingCall(NamedTuple):
    """A logged call that holds another call.

    Attributes:
        key: Its key, or `None` if the logged text is not a key.
        is_own: Whether the held job has made it, and not only another job of its family.
        is_equal: Whether it has the function and the arguments of the held call.
        is_taken: Whether an operator has given its key to another call, from which the held call cannot take it.
    """

    row: LoggedEffectRow
    key: Key | None
    is_own: bool
    is_equal: bool
    is_taken: bool


class Answers(NamedTuple):
    """What an operator's answers would do for a held job now.

    Attributes:
        calls: The logged calls that hold the job, oldest first. If there are none, any retry only resumes the job.
        accepting: What `accept_changes=True` does.
        taken: The call whose key that takes, if any.
        releases_family: Whether `"as-new"` also lets the job's related jobs call the same function again.
    """

    calls: list[HoldingCall]
    accepting: Accepting
    taken: HoldingCall | None
    releases_family: bool


class Applying(NamedTuple):
    """The result of an answer. The job stores `answer`, which is `None` if the hold has ended anyway."""

    answer: HoldAnswer | None
    write: _store.Write


def read_hold(
    reader: _store.Reader, *, hold: StoredHold, uses: Container[object], answers: Sequence[HoldAnswer], is_lookup: bool
) -> HoldFinding | None:
    """Return why the attempt or the lookup of a call is held, or `None` if it may start.

    `hold` describes the call. `uses` has `("effect", encoded_key)` for each effect that the execution has called.
    """
    call = _HeldCall(reader, hold)
    if not call.is_confirmed or not call.is_held():  # This is the usual case, so it reads as little as possible.
        return None
    is_answered = any((each.used_key, each.confirmation) == (hold.key, call.confirmation) for each in answers)
    if is_answered or not may_be_held(call.read_facts(), is_lookup=is_lookup):
        return None
    # The job has not left out a call that one of its branches has reached, even if that has yet to start.
    own_calls = logged_effects.read_group(reader, logged_calls.job_group(hold.job))
    reached = [row.key for row in own_calls if any(("effect", key) in uses for key in keys_with_text(row.key))]
    call.hold = replace(hold, reached=tuple(reached), confirmation=call.confirmation)
    # Other jobs make logged calls between these reads. If the last one were made after the check below but before the
    # choice of the blockers, the job would be parked without a call to wait for. So the blockers are chosen first.
    blockers = call.blockers()
    first_calls = list(islice(call.holders(page=_NAMED_MAX), _NAMED_MAX))
    return HoldFinding(call.hold, first_calls, blockers) if first_calls else None


def read_answers(reader: _store.Reader, hold: StoredHold) -> Answers:
    """Return the logged calls that hold a parked job now, and what each answer would do."""
    call = _HeldCall(reader, hold)
    accepting, taken = call.plan_accepting()
    if accepting == "resumes":
        return Answers([], accepting, None, releases_family=False)
    calls = sorted(map(call.describe, call.holders()), key=lambda each: each.row.position)
    return Answers(calls, accepting, taken, releases_family=not call.is_family_released)


def is_held_only_by_family(reader: _store.Reader, hold: StoredHold) -> bool:
    """Return whether a held job would resume if an operator allowed a related job to run the same function."""
    call = _HeldCall(reader, hold)
    return not call.is_held_without_family() and call.is_still_held()


def accept(reader: _store.Reader, hold: StoredHold) -> Applying | None:
    """Return the result of `accept_changes=True`, or `None` if the job has to stay parked."""
    call = _HeldCall(reader, hold)
    accepting, taken = call.plan_accepting()
    if accepting == "stays-parked":
        return None
    if accepting == "resumes":
        return Applying(None, _store.Write())
    if taken is None or taken.key is None:
        return Applying(HoldAnswer(hold.key, hold.key, call.confirmation), _store.Write())
    rows = logged_effects.taking(taken.row)
    # The answer lifts no hold. If the logged call is itself followed by others, they hold the job again.
    return Applying(HoldAnswer(hold.key, encode_key(taken.key)), _store.Write(rows=rows))


def run_as_new(reader: _store.Reader, hold: StoredHold) -> Applying:
    """Return the result of `accept_changes="as-new"`."""
    call = _HeldCall(reader, hold)
    if not call.is_still_held():
        return Applying(None, _store.Write())
    rows = logged_effects.releasing(reader, job=hold.job, family=hold.family, function=hold.name)
    return Applying(HoldAnswer(hold.key, hold.key, call.confirmation), _store.Write(rows=rows))


class _HeldCall:
    """A call that may be held, and the groups of logged calls that apply to it in one state of the journal."""

    def __init__(self, reader: _store.Reader, hold: StoredHold) -> None:
        self.hold = hold
        self._reader = reader
        self._key = decode_key(hold.key)
        self._job_group = logged_calls.job_group(hold.job)
        self._family_group = logged_calls.family_group(hold.family)
        own_key = logged_calls.row_key(key_text(self._key))
        release_keys = [hold_exemptions.list_key(self._job_group), hold_exemptions.list_key(self._family_group)]
        restore, confirmation, own, job_list, family_list = reader.get(
            [_store.RESTORED_KEY, _store.CONFIRMATIONS_KEY, own_key, *release_keys]
        )
        self._restore = _store.decode_row(restore, RestoredRow) if restore else None
        self.confirmation = _store.decode_row(confirmation, int) if confirmation else 0
        self.own = logged_effects.decode(own) if own else None
        self.is_confirmed = self._restore is not None and self._restore.confirmed_at > 0
        self.is_family_released = hold_exemptions.is_released(hold.name, family_list)
        is_job_released = hold_exemptions.is_released(hold.name, job_list)

        self._own_groups = [] if is_job_released else [self._job_group]
        self._equal_groups = []
        self._groups = list(self._own_groups)
        if self._restore and hold.submitted_at < max(self._restore.look_up_until, self._restore.confirmed_at):
            self._equal_groups = logged_calls.equal_calls_groups([hold.family], self._key)
            if not self.is_family_released:
                self._groups.append(self._family_group)
            self._groups += self._equal_groups  # These block the call even if an operator has allowed its function.

    def is_held(self) -> bool:
        return any(self.holders(page=1))

    def is_held_without_family(self) -> bool:
        """Return whether this call would still wait if an operator allowed its family to run the function."""
        return any(any(self._later_calls(group, 1)) for group in self._own_groups + self._equal_groups)

    def is_still_held(self) -> bool:
        """Return whether a replay would be held at this call again."""
        is_current = self.is_confirmed and self.confirmation == self.hold.confirmation
        return is_current and may_be_held(self.read_facts(), is_lookup=False) and self.is_held()

    def holders(self, page: int = _store.PAGE_RECORDS) -> Iterator[LoggedEffectRow]:
        """Yield each logged call that this call has to wait for, starting with those of the same job."""
        seen = set()
        for group in self._groups:
            for row in self._later_calls(group, page):
                if row.key not in seen:
                    seen.add(row.key)
                    yield row

    def _later_calls(self, group: bytes, page: int, *, backwards: bool = False) -> Iterator[LoggedEffectRow]:
        after = self.own.position if self.own else 0
        reached = set(self.hold.reached)
        rows = logged_effects.read_group(self._reader, group, after, page=page + len(reached), backwards=backwards)
        return (row for row in rows if row.key not in reached)

    def blockers(self) -> list[bytes]:
        """Return the conditions that wake the job. At least one of them is met before the call may start."""
        blockers = [logged_effects.confirmation_blocker(self.confirmation)]
        if self.own is not None:  # Another caller of a key from `once_per` can make the call.
            blockers.append(logged_calls.row_key(self.own.key))
        for group in self._groups:
            if awaited := self._likely_last(group):
                blockers.append(logged_calls.row_key(awaited.key))
                if group == self._family_group:
                    blockers.append(hold_exemptions.blocker_of(group, self.hold.name))
                    blockers.append(group)  # This never ends. Reports use it to find related jobs that are held.
                break
        return list(dict.fromkeys(blockers))

    def _likely_last(self, group: bytes) -> LoggedEffectRow | None:
        """Return the later call that will probably be made again last. A wrong guess only costs a replay."""
        earliest = next(self._later_calls(group, 1), None)
        # Successes are made again in about their old order. Any other call is held by those that follow it.
        if earliest is None or earliest.outcome != "succeeded":
            return earliest
        return next(self._later_calls(group, 1, backwards=True), earliest)

    def read_facts(self) -> HoldFacts:
        state = ledger.read_effect(self._reader, self.hold.key)
        logged = self.own
        entries = self._entries_since_restore(state)
        has_logged_outcome = logged is not None and (logged.outcome == "succeeded" or bool(logged.failure))
        has_lost_result = "result-lost" in map(_doubt, entries)  # That record has replaced the row of a logged success.
        return HoldFacts(
            is_final=state is not None and ledger.is_final(state.record),
            has_logged_outcome=has_logged_outcome or has_lost_result,
            has_earlier_attempt=state is not None or logged is not None,
            may_have_happened=ledger.is_open(state) or (logged is not None and logged.may_have_happened),
            has_attempt_since_restore=_has_run(entries),
            is_idempotent=self.hold.is_idempotent,
            keeps_key=self.hold.keeps_key,
        )

    def _entries_since_restore(self, state: ledger.State | None) -> list[StoredEffectEvent]:
        if state is None or self._restore is None:
            return []
        return [row.record for row in read_events(self._reader, state) if row.position > self._restore.head]

    def describe(self, row: LoggedEffectRow) -> HoldingCall:
        key = logged_calls.logged_key(row)
        function_and_arguments = logged_calls.function_and_arguments(key)
        is_equal = function_and_arguments is not None and (
            function_and_arguments == logged_calls.function_and_arguments(self._key)
        )
        is_own = self.hold.job in logged_calls.jobs_of(row)
        is_unused = key is not None and encode_key(key) in self.hold.unused_keys
        return HoldingCall(row, key, is_own=is_own, is_equal=is_equal, is_taken=row.is_taken and not is_unused)

    def plan_accepting(self) -> tuple[Accepting, HoldingCall | None]:
        """Return what `accept_changes=True` does, and the logged call that it takes. The family is not read."""
        if not self.is_still_held():
            return "resumes", None
        groups = self._own_groups + self._equal_groups
        calls = [self.describe(row) for group in groups for row in self._later_calls(group, _store.PAGE_RECORDS)]
        index = choose_logged_call([self._candidate(call) for call in calls])
        accepting = plan_accepting(self.read_facts(), has_logged_call=index is not None)
        if accepting == "takes-key" and index is not None:
            return accepting, calls[index]
        return accepting, None

    def _candidate(self, call: HoldingCall) -> Candidate:
        function, _ = logged_calls.function_and_arguments(call.key) or (None, None)
        return Candidate(
            position=call.row.position,
            is_free=not call.is_taken,
            is_own=call.is_own,
            has_same_function=function == self.hold.name,
            is_equal=call.is_equal,
        )


def _has_run(entries: list[StoredEffectEvent]) -> bool:
    """Return whether some records of an effect, with the newest first, show that its function was started."""
    is_before_doubt = False
    for entry in entries:
        if entry.phase is INTENT and not is_before_doubt:
            return True
        is_before_doubt = _doubt(entry) is not None  # A probe records an intent with its doubt, although nothing runs.
    return False


def _doubt(entry: StoredEffectEvent) -> str | None:
    """Return the reason for which a restore has made an effect uncertain, if this record shows one."""
    return entry.reason if entry.phase is UNCERTAIN and entry.reason in DOUBTS else None
