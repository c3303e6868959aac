"""Stores what each held stream or consumer has lost in a restore, and works out which of that has been resubmitted.

A *loss* is one change that the old logs show and the restored journal lacks. A *request*, such as an event, is a loss
that the journal can recognize when it is resubmitted, after which it is *back*. Any other loss is a *decision*, such as
a dismissal or an erasure. Only an operator can tell that it has been dealt with.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final, Literal

import msgspec

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.format import packing
from journal._base.format.records import COMMAND_KEY_PART, HoldRow, HoldSubject, LostRow, shown_action
from journal._base.format.tables import EARLY_COMMANDS, LOG_SECRET_KEY, LOST_WORK, RELEASED_WORK, STREAMS, identity_key
from journal._base.primitives.holds import hold_key, lost_id_key
from journal._base.primitives.requests import Read, Steps
from journal._base.primitives.rows import pages
from journal._engine.effects.after_restore import changes
from journal._engine.effects.steps import command_key_in, step_row_keys
from journal._engine.log.streams import Epoch, read_epochs

EVENT: Final = "event"
TIMER_EVENT: Final = "timer event"
TIMER_COMMAND: Final = "timer command"
REQUESTS: Final = (EVENT, TIMER_EVENT, TIMER_COMMAND)
OTHER_EVENT: Final = "other event"
"""An event that a stream has received in place of its lost ones, before it was held."""
EFFECT_ERASURE: Final = "erasure of an effect"
CORRECTION: Final = "correction of a result"
"""The backup has a result that was replaced later. The loss has the effect's key as its `op_id`."""
OTHER_TIMER_COMMAND: Final = "other timer command"

State = Literal["missing", "changed", "out of order", "back", "to decide"]
Holder = tuple[str, HoldSubject]
"""A name, and whether it is that of a stream or a consumer."""


class _Event(msgspec.Struct, array_like=True):
    """The start of an item of `OperationPage.operations`."""

    stream: str
    sequence: int
    position: int
    op_id: str


def holder_of(loss: LostRow) -> Holder:
    """Return the stream or the consumer that is held because of a loss."""
    return loss.name, loss.subject


def key_suffix(loss: LostRow) -> bytes:
    """Return the end of a loss's key in `LOST_WORK` and `RELEASED_WORK`. It sorts losses in their original order."""
    return packing.pack_u64(loss.position) + packing.digest(packing.encode(loss))


# Storing


def unreleased(reader: storage.Reader, losses: Iterable[LostRow]) -> Iterator[LostRow]:
    """Leave out the losses that an operator has released after an earlier reading of the logs."""
    for page in pages(losses):
        rows = reader.get([RELEASED_WORK + key_suffix(loss) for loss in page])
        yield from (loss for loss, row in zip(page, rows, strict=True) if row is None)


def remember(losses: list[LostRow], reader: storage.Reader, _: object) -> storage.Write:
    """Return the write that stores distinct losses, and holds their streams and consumers."""
    by_key = {LOST_WORK + key_suffix(loss): loss for loss in unreleased(reader, losses)}
    stored = {row.key for row in reader.get(list(by_key)) if row}
    new = {key: loss for key, loss in by_key.items() if key not in stored}

    rows = {key: packing.encode(loss) for key, loss in new.items()}
    for loss in new.values():
        if loss.kind in REQUESTS:
            rows[lost_id_key(loss.name, loss.op_id)] = packing.encode(loss.sequence)
    added = Counter(map(holder_of, new.values()))
    for (name, subject), earlier in count_losses(reader, added).items():
        rows[hold_key(name, subject)] = packing.encode(HoldRow(name, earlier + added[name, subject]))
    return storage.Write(rows=list(rows.items()))


def count_losses(reader: storage.Reader, holders: Iterable[Holder]) -> dict[Holder, int]:
    """Return the number of losses that are stored for each stream or consumer, which is 0 unless it is held."""
    counts = dict.fromkeys(holders, 0)
    for holder, row in zip(list(counts), reader.get([hold_key(*each) for each in counts]), strict=True):
        if row is not None:
            counts[holder] = storage.decode_row(row, HoldRow).loss_count
    return counts


def remember_other_events() -> Steps[None]:
    """Store the events and timer commands that the held streams have received since the restore, but had not lost.

    Such a request may be a lost request under a new ID, so an operator has to look at it. Call this after storing the
    holds, which keep any further ones out.
    """
    others = yield from Read(lambda store: list(_find_other_events(store)), is_long=True)
    for page in pages(others):
        yield storage.Decision(partial(remember, page))


def _find_other_events(reader: storage.Reader) -> Iterator[LostRow]:
    first_lost: dict[str, int] = {}  # by stream, the position of its oldest loss
    for loss in read_all(reader):
        # An action on a consumer has its event's position, and the backup may have later events.
        # A change to an effect's result is no request that could have come back under a new ID.
        is_change_of_stream = not loss.consumer and loss.kind not in (EFFECT_ERASURE, CORRECTION)
        if is_change_of_stream:
            first_lost.setdefault(loss.name, loss.position)
    for streams in pages(first_lost):
        last_events = reader.get([STREAMS + stream.encode() for stream in streams])
        for stream, last in zip(streams, last_events, strict=True):
            if last is not None and last.position > first_lost[stream]:
                yield from _other_events_of(reader, stream, first_lost[stream])
    for row in storage.scan_all(reader, EARLY_COMMANDS):
        stream, op_id = storage.decode_row(row, tuple[str, str])
        follows_loss = row.position > first_lost.get(stream, row.position)
        if follows_loss and not any(reader.get([lost_id_key(stream, op_id)])):
            yield LostRow(stream, OTHER_TIMER_COMMAND, row.position, op_id=op_id)


def _other_events_of(reader: storage.Reader, stream: str, after: int) -> Iterator[LostRow]:
    while True:
        page = reader.read_operations(stream, after, storage.PAGE_RECORDS, may_omit=True)
        events = [msgspec.json.decode(each, type=_Event) for each in page.operations]
        lost_rows = reader.get([lost_id_key(stream, event.op_id) for event in events])
        for event, lost_row in zip(events, lost_rows, strict=True):
            if lost_row is None:
                yield LostRow(stream, OTHER_EVENT, event.position, op_id=event.op_id, sequence=event.sequence)
        if page.is_last:
            return
        after = page.through


# Comparing


def read_all(reader: storage.Reader) -> Iterator[LostRow]:
    """Yield the losses of all held streams and consumers, oldest first."""
    return (storage.decode_row(row, LostRow) for row in storage.scan_all(reader, LOST_WORK))


def with_states(reader: storage.Reader, losses: Iterable[LostRow]) -> Iterator[tuple[LostRow, State]]:
    """Yield each of some sorted losses with its state.

    A request is back only if it has the logged ID and content, and has kept its place in its stream.
    """
    latest: dict[str, int] = {}  # by stream, the position of its last resubmitted request so far
    restore = storage.read_restored(reader)
    may_differ_through = restore.ignored_changes.get("event", 0) if restore else 0
    secret = storage.read_value(reader, LOG_SECRET_KEY, bytes)
    for page in pages(losses):
        requests = [loss for loss in page if loss.kind in REQUESTS]
        epochs = read_epochs(reader, {loss.name for loss in requests})
        rows = reader.get([_key_of_repeat(loss, epochs[loss.name]) for loss in requests])
        repeats = dict(zip(requests, rows, strict=True))
        for loss in page:
            if loss not in repeats:
                yield loss, "to decide"
            elif (repeat := repeats[loss]) is None:
                yield loss, "missing"
            elif repeat.position < latest.get(loss.name, 0):  # A timer command has no sequence that would show this.
                yield loss, "out of order"
            else:
                latest[loss.name] = repeat.position
                yield loss, _state_of(loss, repeat, secret, may_differ_through)


def _key_of_repeat(loss: LostRow, epoch: Epoch) -> bytes:
    """Return the key of the row that the journal has once a request is resubmitted."""
    if loss.kind == TIMER_COMMAND:
        step_key, _ = step_row_keys(encode_key((COMMAND_KEY_PART, command_key_in(loss.op_id))))
        return step_key
    return identity_key(loss.name, epoch.number, loss.op_id)


def _state_of(loss: LostRow, repeat: storage.StoredRow, secret: bytes | None, may_differ_through: int) -> State:
    if loss.kind != TIMER_COMMAND and repeat.record.sequence != loss.sequence:
        return "out of order"
    digest = None if secret is None else changes.digest_of(secret, repeat.record)
    has_other_content = digest is not None and changes.contradicts(digest, loss.digest)
    if has_other_content and repeat.position > may_differ_through:
        return "changed"
    return "back"


def describe_lacking(reader: storage.Reader, losses: Iterable[LostRow]) -> Iterator[dict[str, str | int]]:
    """Describe each loss for a report, except those that have been resubmitted correctly."""
    for loss, state in with_states(reader, losses):
        if state != "back":
            yield {
                "subject": loss.subject,
                "name": loss.name,
                "kind": shown_action(loss.kind),
                "op_id": loss.op_id,
                "sequence": loss.sequence,
                "consumer": loss.consumer,
                "position": loss.position,
                "state": state,
            }
