"""`Journal.result`: the value that an effect has returned, or the reason why there is none."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from journal._base.codec.keys import encode_key
from journal._base.format.records import ACCEPTED, VIA_RESOLVE
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.storage import Reader, read_restored
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.effects import duplicates, ledger
from journal._engine.effects.after_restore import logged_effects
from journal._engine.effects.reading import read_late_events
from journal._engine.effects.results import load_result
from journal._engine.effects.steps import step_row_keys
from journal._engine.log import open_streams
from journal.errors import CorruptRecordError, EffectUnresolvedError, Key

_IS_STEP: Final = "this is the key of a j.step. To get its recorded result, call j.step() with the same key."
_IS_UNKNOWN: Final = (
    "it has no record. Either it has not run yet, or it was cleared, forgotten or lost in a restore. "
    "Check the key, whether its event was parked, and whether an older release of your service handled that event "
    "without this effect"
)
_IS_UNFINISHED: Final = (
    "it has no result, and may have happened or may still happen. Let it finish, or resolve it. "
    "If it has not happened and never should, dismiss its own event and resolve it as not performed"
)
_IS_UNFINISHED_IN_SAGA: Final = (
    "it has no result, and may have happened or may still happen. Let it finish, or resolve it. "
    "If its own event is parked, retry that event, which doesn't send the effect if the saga was cancelled"
)
_IS_IN_DOUBT: Final = (
    "it failed, but another attempt may have succeeded. Check the provider's records, and resolve it. "
    "If it has not happened and never should, also dismiss its own event"
)


def result(ctx: Context, key: Key, returns: object) -> Steps[Any]:
    """Return the result of an effect that has happened, or raise. See `Journal.result`."""
    codec = ctx.codec.of(returns, "returns")
    state = yield from Read(partial(_read_accepted, ctx, key, encode_key(key)))
    if state.record.proof is None:
        raise CorruptRecordError(state.position, "an accepted effect has no result", key)
    is_resolved = state.record.via is VIA_RESOLVE
    return load_result(key, codec, state.position, state.record.proof, is_resolved=is_resolved)


def _read_accepted(ctx: Context, key: Key, encoded_key: bytes, reader: Reader) -> ledger.State:
    """Return an effect's state if it is accepted, and otherwise raise."""
    state = ledger.read_state(reader, encoded_key)
    if state is None or ledger.phase_of(state) == "none":
        is_step = any(reader.get(step_row_keys(encoded_key)))
        raise EffectUnresolvedError(key, "no-result", advice=_IS_STEP if is_step else _IS_UNKNOWN)
    if state.record.phase is ACCEPTED:
        return state
    if ledger.is_handled(state.record):  # Neither a resend nor a late success can change it.
        raise ledger.failed_error(key, state)

    record, error = ledger.record_of(state), state.record.error
    is_final = ledger.is_permanent(state.record) or _is_dismissed(ctx, reader, state)
    if not is_final:  # A retry can follow any other failure, even an operator's.
        stream = open_streams.stream_in_key(encoded_key)
        is_open = stream is not None and open_streams.read(reader, stream) is not None  # It refuses a dismissal.
        advice = _IS_UNFINISHED_IN_SAGA if is_open else _IS_UNFINISHED
        raise EffectUnresolvedError(key, "no-result", record, error, advice)
    restore = read_restored(reader)
    # An operator may have resent the effect successfully after the backup was taken. Until the restore is confirmed we
    # can't tell, and reporting the old failure could make the caller compensate for an effect that has happened.
    if restore is not None and not restore.confirmed_at:
        raise EffectUnresolvedError(key, "restored", record)
    if _may_have_succeeded(reader, key, state):
        raise EffectUnresolvedError(key, "no-result", record, error, _IS_IN_DOUBT)
    raise ledger.failed_error(key, state)


def _is_dismissed(ctx: Context, reader: Reader, state: ledger.State) -> bool:
    """Return whether an effect has not happened, and won't be retried because its event was dismissed."""
    entry = state.record
    if ledger.may_have_happened(entry) or not entry.consumer:
        return False
    if not cursor_actions.is_dismissed(reader, entry.consumer, entry.event_position, ctx.action_indexes):
        return False
    # The consumer may have started a retry after we read the state, just before an operator dismissed the event. We
    # would then report a failure for an effect that is happening. No retry starts after the dismissal, so read again.
    current = ledger.read_effect(reader, entry.key)
    return current is not None and current.position == state.position


def _may_have_succeeded(reader: Reader, key: Key, failed: ledger.State) -> bool:
    """Return whether an attempt other than the failed one may have happened."""
    has_lost_attempt = logged_effects.read_row(reader, key) is not None
    has_late_success = any(duplicates.is_success(row.record) for row in read_late_events(reader, failed.record.key))
    return failed.record.may_have_happened or has_lost_attempt or has_late_success
