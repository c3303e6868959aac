"""`clear_effect`, which frees a key for another run, and the checks that it shares with an operator's `resolve`."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from journal._base.codec.keys import encode_key
from journal._base.format.records import CLEARED, StoredEffectEvent
from journal._base.primitives.requests import Acquire, Context, Read, Steps
from journal._base.primitives.validation import check_reason
from journal._base.storage import Decision, Reader, Receipt, StoredRow, Write
from journal._engine.effects import tombstones
from journal._engine.effects.duplicates import DUPLICATE, duplicated_keys
from journal._engine.effects.ledger import advance, follow, is_handled, read_state, record_of, row_keys
from journal._engine.effects.protocol import running_owner
from journal.errors import EffectConflictError, EffectInFlightError, EffectPrunedError

IS_HANDLED: Final = (
    "its failure was handled by on_permanent_failure and is final, because other work may have been undone. "
    "To try again, use a new key"
)


def clear_effect(ctx: Context, key: Any, reason: Any) -> Steps[None]:
    """Clear an effect's key, so that it can be used again. See `Journal.clear_effect`."""
    encoded_key = encode_key(key)
    reason = check_reason(reason)
    while True:
        try:
            state = yield from Read(partial(read_state, encoded_key=encoded_key))
        except EffectPrunedError:
            yield Decision(partial(_clear_tombstone, encoded_key, reason, ctx.now()))
            return
        if state is None or record_of(state) is None:
            return
        if is_handled(state.record):
            raise EffectConflictError(key, IS_HANDLED, record_of(state))
        yield from reject_in_flight(ctx, key, state)
        lease = yield from Acquire(row_keys(encoded_key)[0], key, encoded_key, wait=False)
        # Another call in this process holds the key, for example during a lookup. If we cleared the effect under it,
        # its write would conflict, and it would take the key for new and run the effect again.
        if lease is None:
            own = yield from Read(lambda store: store.owner_status(ctx.store.owner))
            raise EffectInFlightError(key, own.pid if own else 0, record_of(state))
        try:
            entry = follow(state, CLEARED, ctx.now(), reason=reason)
            write = advance(state, [entry])
            if isinstance((yield from Decision(partial(_unless_duplicated, key, state, write))), Receipt):
                return
        finally:
            lease.release()


def _unless_duplicated(key: Any, state: StoredRow, write: Write, reader: Reader, _: Any) -> Write:
    if state.record.key in duplicated_keys(reader):
        raise EffectConflictError(key, f"it {DUPLICATE}", record_of(state))
    return write


def reject_in_flight(ctx: Context, key: Any, state: StoredRow) -> Steps[None]:
    """Raise `EffectInFlightError` if some process is running the effect."""
    if owner := (yield from running_owner(ctx, state)):
        raise EffectInFlightError(key, owner.pid, record_of(state), owner.host)


def _clear_tombstone(encoded_key: bytes, reason: str, now: int, reader: Reader, _: Any) -> Write:
    write = Write()
    # Another process may have cleared the key since we saw the tombstone, and may be running the effect again. Write
    # nothing in that case, or we would mark its new attempt as cleared.
    for row in filter(None, reader.get(row_keys(encoded_key)[1:2])):
        write = tombstones.remove_key(row, now)
        write.records = [
            StoredEffectEvent(
                phase=CLEARED,
                key=encoded_key,
                at=now,
                previous=0,
                first_at=now,
                attempts=0,
                guarantee=row.record.guarantee,
                owner=0,
                reason=reason,
            ),
        ]
    return write
