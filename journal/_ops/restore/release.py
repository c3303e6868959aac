"""Releases the streams and consumers that a restore holds. The restore has ended once there are none."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from functools import partial

from msgspec.structs import replace

from journal._base import storage
from journal._base.codec.keys import check_name
from journal._base.format.records import HoldSubject, LostRow, TimerRow
from journal._base.format.tables import HOLDS, LOST_WORK, RELEASED_WORK
from journal._base.primitives.holds import hold_key, lost_id_key
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.rows import pages
from journal._base.primitives.validation import check_bool, check_iterable
from journal._base.support.sizes import VALUE_BYTES_MAX
from journal._engine.consumers.repairs import resolutions
from journal._engine.log import outbox
from journal._engine.timers import rows as timer_rows
from journal._ops.restore import lost_work
from journal._ops.restore.lost_work import Holder, State
from journal.values.admin import Released

_Losses = dict[Holder, list[tuple[LostRow, State]]]


def release(ctx: Context, streams: Iterable[str], consumers: Iterable[str], *, give_up: bool) -> Steps[Released]:
    """Release the streams whose lost requests are all back, or else the named ones. See `Admin.release`."""
    named = _holders(streams, "stream") | _holders(consumers, "consumer")
    check_bool(give_up, "give_up")
    restored_at = ctx.store.restored_at
    # Begin with an empty release. The lost requests that were enqueued too early need another turn even if no stream
    # is free, and a read-only handle has to raise even if nothing is held.
    yield storage.Decision(partial(_releasing, {}, restored_at))
    confirmed_at = yield from Read(require_confirmation)

    free = yield from Read(partial(_find_free, named, give_up), is_long=True)
    released: list[Holder] = []
    for page in pages(free):
        yield from _excuse_late_timers(ctx, _streams_in(page), confirmed_at)
        losses = {holder: free[holder] for holder in page}
        result = yield from storage.Decision(partial(_releasing, losses, restored_at))
        if isinstance(result, storage.Conflict):  # Another failover has happened, which needs its own confirmation.
            break
        released += result.write.answer
    # Do this even if nothing was released, in case an earlier call was interrupted just before it got here.
    yield from resolutions.wake_held_events(ctx)
    still_held = yield from Read(lambda store: store.count(HOLDS), is_long=True)
    return Released(count=len(released), still_held=still_held)


def require_confirmation(reader: storage.Reader) -> int:
    """Return when the latest restore was confirmed. Raise if it wasn't, even if an earlier one has left some holds."""
    restore = storage.read_restored(reader)
    if restore is None or not restore.confirmed_at:
        raise ValueError("the journal has no confirmed restore, so nothing can be released. See `journal status`.")
    return restore.confirmed_at


def _holders(names: Iterable[str], subject: HoldSubject) -> set[Holder]:
    # An erased effect is held under its key, which can be longer than the name of a stream.
    return {(check_name(name, subject, VALUE_BYTES_MAX), subject) for name in check_iterable(names, f"{subject}s")}


def _streams_in(holders: Iterable[Holder]) -> list[str]:
    return [name for name, subject in holders if subject == "stream"]


def _find_free(named: set[Holder], give_up: bool, reader: storage.Reader) -> _Losses:
    """Return the losses of each stream and consumer that may continue."""
    losses: _Losses = defaultdict(list)
    for loss, state in lost_work.with_states(reader, lost_work.read_all(reader)):
        losses[lost_work.holder_of(loss)].append((loss, state))
    if unknown := named - losses.keys():
        name, subject = min(unknown)
        raise ValueError(
            f"no {subject} named {name!r} is held. Nothing was released. `journal status --full` lists the holds."
        )

    def is_free(holder: Holder) -> bool:
        states = {state for _, state in losses[holder]}
        if holder in named:
            return True
        if give_up:
            return "to decide" not in states
        return not named and states == {"back"}

    return {holder: losses[holder] for holder in filter(is_free, losses)}


def _excuse_late_timers(ctx: Context, streams: list[str], confirmed_at: int) -> Steps[None]:
    """Keep the timers that have waited for a release from looking late, which could stop those of all streams."""
    now = ctx.now()

    def excuse(timer: TimerRow) -> TimerRow:
        if timer.state != "pending" or timer.at > now:
            return timer
        if timer_rows.is_held(timer, confirmed_at):  # The hold doesn't explain this, so the clock may be wrong.
            return replace(timer, state="held")
        return replace(timer, since=now)

    stored = yield from Read(partial(timer_rows.read, streams=streams))
    with_due_timers = [timer.stream for timer in timer_rows.first_timers(stored) if excuse(timer) != timer]
    for page in pages(with_due_timers, timer_rows.STREAMS_PER_COMMIT):
        yield from timer_rows.update_each(page, excuse, now)


def _releasing(losses: _Losses, restored_at: int, reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that ends some holds. Its answer lists them."""
    # A concurrent confirmation may have added a loss that we haven't seen. Its stream then has to stay held.
    counts = lost_work.count_losses(reader, losses)
    released = [holder for holder, own in losses.items() if counts[holder] == len(own)]

    # The waiting outbox entries return in the same commit, so that no later entry or timer can overtake them.
    rows = dict(outbox.rows_for_release(reader, set(_streams_in(released))))
    for holder in released:
        rows[hold_key(*holder)] = None
        for loss, _state in losses[holder]:
            suffix = lost_work.key_suffix(loss)
            rows[LOST_WORK + suffix] = None
            if loss.kind in lost_work.REQUESTS:
                rows[lost_id_key(loss.name, loss.op_id)] = None
            # Note even a request that is back. Once retention has deleted it, the same logs would list it as missing,
            # and an operator who resubmitted it would run its effects again.
            rows[RELEASED_WORK + suffix] = b""
    return storage.Write(rows=list(rows.items()), answer=released, restored_at=restored_at)
