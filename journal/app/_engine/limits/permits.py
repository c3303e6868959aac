"""Permission for one call of an effect or step to start, as far as limits, `RetryAfter` and pauses are concerned."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from journal._core.requests import Read, Steps, Suspended
from journal._core.rows import combine
from journal._core.stored_jobs.reading import dead_among
from journal._core.stored_jobs.states import appended
from journal._core.validation import nanoseconds
from journal._format import job_index as keys
from journal._format.job_index import LIMITS
from journal._format.records import JobRecord, SlotRow
from journal._store import PAGE_RECORDS, Decision, Reader, Receipt, Row, SpaceClass, Write, pack_u64
from journal._support.generics import T
from journal.app._engine.limits.guesses import Guess
from journal.app._engine.limits.limits import LimitStates, changing_counts, counts_for, is_shared, read_slots
from journal.app._engine.model.declarations import AppContext, Bounds, CallSpec
from journal.errors import JournalError, RetryAfter

_JITTER_NS: Final = 100_000_000
"""How long after the time at which it was counted a call may start."""
_OVERTAKEN_NS: Final = 250_000_000
"""After this time, a call outside a job assumes that calls which wait in their processes take every free slot."""


@dataclass(eq=False)
class Delayed(Suspended):
    """Raised instead of starting a call.

    Attributes:
        count: The count that the call has to wait for, or `None` if its effect is paused.
        retry_at: When the count may have room.
    """

    count: bytes | None = None
    retry_at: int | None = None

    def name(self) -> str:
        """Return the name of the limit, or an empty string for a pause or for a hold without a limit."""
        return keys.split_count_key(self.count)[0] if self.count else ""


class Permit:
    """Takes and releases the counts of one call. A call without limits has a count of its own, for `RetryAfter`.

    `claim` is that of the job, if a handler has made the call.

    Attributes:
        since: When the call first asked for its counts, which is its place in line.
        was_delayed: Whether the call has been refused before.
        is_from_line: Whether the call has chosen its slot in the line of its process, and returns there if it loses it.
        guess: The slots that the call takes without a decision.
    """

    def __init__(
        self,
        app: AppContext,
        spec: CallSpec,
        key: bytes,
        arguments: Callable[[], Any],
        *,
        claim: Row[JobRecord] | None = None,
        since: int = 0,
    ) -> None:
        self.since = since
        self.was_delayed = False
        self._app = app
        self.spec = spec
        self._key = key
        self._pause_key = keys.pause_key("effect", spec.name)
        self._arguments = arguments
        self._job, self._priority = b"", 0
        if claim is not None:
            self._job, self._priority = keys.key_of(claim.record), claim.record.priority
        self._counts: tuple[bytes, ...] = ()
        self._number = 0
        self._counted_at = 0
        self._was_woken = bool(since)
        self.is_from_line = False
        self.guess = Guess(app)

    def counts(self) -> tuple[bytes, ...]:
        """Return the call's counts. The first use calls the `by` functions, so that a replay never does."""
        if self._counts:
            return self._counts
        if self.spec.limits:
            self._counts = counts_for(self._app.ctx, self.spec.limits, self._arguments())
        else:
            self._counts = (keys.call_count_key(self.spec.name, self._key),)
        return self._counts

    def may_guess(self) -> bool:
        """Return whether the call's counts are likely to have no record."""
        needs_record = any(self._was_woken or self._app.limits[use.name].rate for use in self.spec.limits)
        return not (needs_record or self.was_delayed)

    def guessed_write(self) -> Steps[Write | None]:
        """Return the write with which an effect may start without a decision, if that is worth a try."""
        if self._number:  # A lookup came first.
            yield from self.release()
        if not self.may_guess():
            return None
        write = Write(dict.fromkeys([self._pause_key, *(LIMITS + count for count in self.counts())], 0))
        if not self.spec.limits:
            return write
        if not (yield from self.guess.choose(self.counts())):
            if self.is_from_line:
                raise Delayed(self.counts()[0])
            return None
        self._number = next(self._app.permits)  # Even a commit that raises may have been applied.
        self._app.held_permits.add(self._number)
        return combine([write, self.guess.write(self._number)])

    def note_conflict(self) -> None:
        """Note that the `guessed_write` was not applied."""
        self._app.held_permits.discard(self._number)
        self._number = 0
        self.guess.forget(was_wrong=True)

    def taker(self, now: int, *, obeys_pause: bool = True) -> Decision:
        """Return the decision that takes the counts, or raises `Delayed`. Call `release` afterwards.

        `now` is the call's place in line, unless it has one. A step or lookup does not obey the pause of an effect.
        Call `confirm` after the commit.
        """
        app, wanted = self._app, self.counts()
        self.since = self.since or now
        rank = keys.limit_rank(self._priority, self.since, self._job or b"\xff")
        number = next(app.permits)

        def take(counts: LimitStates) -> None:
            counts.load(wanted, self._pause_key)
            if counts.rows[self._pause_key] and obeys_pause:
                raise Delayed
            self._counted_at = counts.now
            if blocker := counts.find_blocker(wanted, self._job, rank):
                raise Delayed(blocker.key, blocker.retry_at())
            for count in counts.load(wanted):
                count.take(self._job, app.ctx.store.owner, number)
                if count.bounds.concurrency:
                    self._number = number  # Even a commit that raises may have been applied.
                    app.held_permits.add(number)

        return changing_counts(app, take)

    def take(self) -> Steps[None]:
        """Apply `taker` to a step or a lookup, in a commit of its own, unless that would do nothing."""
        is_held = Read(lambda reader: any(reader.get([LIMITS + self.counts()[0]])), basis=set())
        if self.spec.limits or (yield from is_held):
            yield self.taker(self._app.ctx.now(), obeys_pause=False)
            yield from self.confirm()

    def confirm(self) -> Steps[None]:
        """Apply `confirm_start` to the counts that the call has just taken."""
        return confirm_start(self._app, self.counts(), self._counted_at)

    def keep_place(self, key: bytes) -> Steps[None]:
        """Reserve the next room in a count for a call outside a job, if all the jobs in line have come after it."""
        app = self._app
        self._job = self._job or b"\xff" + pack_u64(app.ctx.store.owner) + pack_u64(next(app.permits))
        rank = keys.limit_rank(self._priority, self.since, self._job)

        def reserve(counts: LimitStates) -> None:
            (count,) = counts.load([key])
            is_overtaken = count.free_slots() <= 0 and counts.now > self.since + _OVERTAKEN_NS
            needs_reservation = (count.has_waiters or is_overtaken) and self._job not in count.reservations
            if needs_reservation and not counts.has_earlier_waiter(count, rank):
                count.reserve(self._job)

        yield changing_counts(app, reserve)

    def give_up_place(self) -> Steps[None]:
        """Undo `keep_place`."""
        yield changing_counts(self._app, lambda counts: counts.cancel_reservations(self.counts(), self._job))

    def release(self) -> Steps[None]:
        """Free the call's slots, if it holds any. After a storage error, the handle tries again later."""
        number, self._number = self._number, 0
        if not number:
            self.guess.forget()
            return
        app, wanted = self._app, self.counts()
        app.held_permits.discard(number)
        decision = changing_counts(
            app, lambda counts: counts.release(wanted, app.ctx.store.owner, number), SpaceClass.OUTCOME
        )
        try:
            quick = self.guess.release
            receipt = quick and (quick.result or (yield quick.request))
            if not isinstance(receipt, Receipt):
                receipt = yield decision
        except BaseException as error:
            app.ctx.postpone(decision)
            if not isinstance(error, JournalError):
                raise
        else:
            if any(isinstance(row.record, JobRecord) for row in appended(receipt)):  # Jobs were woken.
                app.on_change()
        finally:
            self.guess.forget()

    def releasing(self, steps: Steps[T]) -> Steps[T]:
        """Run `steps`, and then `release`."""
        try:
            result = yield from steps
        except GeneratorExit:
            raise
        except BaseException:
            yield from self.release()
            raise
        yield from self.release()
        return result

    def hold(self, error: RetryAfter) -> Steps[None]:
        """Delay the callers of the call's `by` values, or else of all its counts, as the provider has asked."""
        wanted = [count for count in self.counts() if not is_shared(count)] or self.counts()
        until = self._app.ctx.now() + nanoseconds(error.delay)
        self.was_delayed = True

        def extend_holds(counts: LimitStates) -> None:
            for count in counts.load(wanted):
                count.held_until = max(count.held_until, until)

        yield changing_counts(self._app, extend_holds)


def confirm_start(app: AppContext, wanted: Iterable[bytes], counted_at: int) -> Steps[None]:
    """Count a start again if a slow commit has delayed it. Raise `Delayed` if a rate does not allow it now.

    Each repetition may take twice as long as the last, so that calls also start if every commit is slow.
    """
    rated = [key for key in wanted if app.limits.get(keys.split_count_key(key)[0], Bounds()).rate]

    def move_start(earlier: int, counts: LimitStates) -> None:
        for count in counts.load(rated):
            count.forget_start(earlier)
            if retry_at := count.next_start_at():
                raise Delayed(count.key, retry_at)
            count.add_start()

    allowance = _JITTER_NS
    while rated and app.ctx.now() > counted_at + allowance:
        receipt = yield changing_counts(app, partial(move_start, counted_at))
        counted_at = receipt.write.answer
        allowance *= 2


def free_slots_of_ended_calls(app: AppContext, reader: Reader, _: object) -> Write:
    """Free the slots that this handle appears to hold only because a failover has lost their release.

    A handler's slot needs no such repair. It belongs to a claim, which the worker rescues.
    """
    owner = app.ctx.store.owner
    call_limits = app.limits.keys() - {use.name for handler in app.handlers.values() for use in handler.limits}
    own = [slot for slot in read_slots(reader).values() if slot.owner == owner and slot.permit not in app.held_permits]
    counts = LimitStates(reader, app.ctx.now(), app)
    _free_slots([slot for slot in own if keys.split_count_key(slot.count)[0] in call_limits], counts)
    return combine([Write(space_class=SpaceClass.OUTCOME), *counts.writes()])


def free_slots_of_dead_owners(app: AppContext) -> Steps[None]:
    """Free the slots that dead or silent owners hold in limits."""
    slots = (yield from Read(read_slots)).values()
    others = {slot.owner for slot in slots} - {app.ctx.store.owner}
    dead = yield from Read(lambda _: dead_among(app.ctx.store, others))
    if abandoned := [slot for slot in slots if slot.owner in dead]:
        yield changing_counts(app, partial(_free_slots, abandoned[:PAGE_RECORDS]))


def _free_slots(slots: list[SlotRow], counts: LimitStates) -> None:
    counts.load(slot.count for slot in slots)
    for slot in slots:
        counts.release([slot.count], slot.owner, slot.permit)
