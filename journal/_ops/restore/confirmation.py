"""Reports and confirms a restore."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable
from functools import partial
from itertools import islice
from typing import Any, Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from journal._base import storage
from journal._base.format import packing, tables
from journal._base.format.records import LoggedEffectRow, LostRow, RestoredRow
from journal._base.primitives.requests import Context, Log, Read, Steps
from journal._base.primitives.validation import check_bool, check_choice, check_int, check_iterable, nanoseconds
from journal._base.support.times import to_datetime
from journal._engine.consumers.repairs import resolutions
from journal._engine.effects.after_restore import changes, logged_effects
from journal._engine.effects.after_restore.lost_attempts import LATE_REPEAT_SECONDS
from journal._ops.restore import lost_work
from journal.values import Restored
from recovery.retry import Duration, to_seconds

File = TypeVar("File")

Logged = Generator[LostRow | LoggedEffectRow | bytes | str]
"""The losses that hold streams, the lost effects, the keys of empty rows to store, and the lost contents' digests."""

_WARNINGS_MAX: Final = 20
"""Without the file of one process, the logs can lack millions of ranges."""


def restored() -> Steps[Restored | None]:
    """Return the last restore, confirmed or not, if there is one. See `Admin.restored`."""
    row = yield from Read(lambda store: store.latest_restore(), is_long=True)
    if row is None:
        return None
    return Restored(
        row.restore_id,
        row.head,
        to_datetime(row.at),
        confirmed_at=to_datetime(row.confirmed_at) if row.confirmed_at else None,
        look_up_until=to_datetime(row.look_up_until) if row.look_up_until else None,
        lost_effects=(yield from Read(lambda store: store.count(tables.LOGGED_EFFECTS), is_long=True)),
    )


def confirm_restored(
    ctx: Context,
    read_logged: Callable[[storage.Store, list[File], int | None, Callable[..., None]], Logged],
    logs: Iterable[File],
    *,
    look_up_for: Duration | None,
    trust_lookups: bool | None,
    pass_logged: bool,
    ignore_changes: Iterable[str],
    through: int | None,
    max_missing: int,
    without_logs: bool,
    expected_id: str | None = None,
) -> Steps[bool]:
    """Allow effects again after a restore, and return whether anything changed. See `Admin.confirm_restored`."""
    if isinstance(logs, str | bytes) or not isinstance(logs, Iterable):
        raise TypeError(f"logs must be a list of paths, not {logs!r}")
    if trust_lookups is not None:
        check_bool(trust_lookups, "trust_lookups")
    check_bool(pass_logged, "pass_logged")
    ignored = check_ignored(ignore_changes, through)
    if through is not None:
        yield from Read(partial(_check_stored, through))
    check_bool(without_logs, "without_logs")
    check_int(max_missing, "max_missing", minimum=0)
    window = nanoseconds(to_seconds(LATE_REPEAT_SECONDS if look_up_for is None else look_up_for, "look_up_for"))
    restore = yield from Read(storage.read_restored)
    if restore is None or expected_id not in (None, restore.restore_id):
        return False
    files = list(logs)
    if not restore.confirmed_at and not files:
        _check_without_logs(pass_logged=pass_logged, without_logs=without_logs)
    are_complete = False
    # Store what the logs show before writing the confirmation. In the other order, a crash between the two
    # would leave consumers running without knowing which effects have happened, and they would repeat those.
    if files:
        allowed = None if restore.confirmed_at else max_missing  # Once effects run, any further line helps.
        are_complete = yield from _remember_logged(partial(read_logged, ctx.store, files, allowed))
    now = max(ctx.now(), 1)  # A `confirmed_at` of 0 means unconfirmed.
    confirm = _ConfirmationRequest(
        restore_id=restore.restore_id,
        at=now,
        look_up_until=min(now + window, packing.TIME_MAX) if window else 0,
        has_look_up_for=look_up_for is not None,
        has_logs=bool(files),
        are_logs_complete=are_complete,
        trust_lookups=trust_lookups,
        pass_logged=pass_logged,
        ignored=ignored,
        through=through,
    ).decide
    preview = yield from Read(confirm)
    if not preview.answer:  # Nothing would change, so the writer lock is not needed.
        return False
    receipt = yield storage.Decision(confirm)
    # Another operator may have confirmed since the preview, or the server may have
    # failed over. We have then written nothing, and must not log a confirmation.
    if not receipt.write.answer:
        return False
    yield Log("info", "journal_confirmed", {"restore_id": restore.restore_id, "head": restore.head})
    yield from resolutions.wake_held_events(ctx)
    return True


class _ConfirmationRequest(Struct, frozen=True, kw_only=True):
    """What one call of `confirm_restored` adds to the row of a restore."""

    restore_id: str
    at: int
    look_up_until: int
    has_look_up_for: bool
    has_logs: bool
    are_logs_complete: bool
    trust_lookups: bool | None
    pass_logged: bool
    ignored: list[str]
    through: int | None

    def decide(self, reader: storage.Reader, _: Any = None) -> storage.Write:
        """Return the write that stores the confirmation. Its `answer` is true if it changes anything."""
        row = storage.read_restored(reader)
        # If the server has failed over again since we stored the logged effects, it may have lost
        # some of them. Confirming that newer restore would let those effects run a second time.
        if row is None or row.restore_id != self.restore_id:
            return storage.Write()
        confirmed = self._applied_to(row, reader)
        if confirmed == row:
            return storage.Write()
        return storage.Write(rows=[(tables.RESTORED_KEY, packing.encode(confirmed))], answer=True)

    def _applied_to(self, row: RestoredRow, reader: storage.Reader) -> RestoredRow:
        if not row.confirmed_at:
            row = replace(row, confirmed_at=self.at, confirmed_head=reader.head(), look_up_until=self.look_up_until)
        elif self.has_look_up_for:  # A later confirmation changes only what its caller has passed.
            row = replace(row, look_up_until=self.look_up_until)
        # Further files can only be checked together with the earlier ones.
        if self.are_logs_complete and not row.log_readings:
            row = replace(row, has_complete_logs=True)
        if self.has_logs:
            row = replace(row, log_readings=row.log_readings + 1)
        if self.trust_lookups is not None:
            row = replace(row, trusts_lookups=self.trust_lookups)
        # Cover only the events that are stored now. The service may later append a different event
        # with the ID of a lost one, and passing its effects as already done would lose them.
        if self.pass_logged:
            row = replace(row, passes_logged_through=reader.head())
        if self.ignored:  # For the same reason, this covers only the events that are stored now.
            limits = dict.fromkeys(self.ignored, self.through or reader.head())
            row = replace(row, ignored_changes=row.ignored_changes | limits)
        return row


def check_ignored(ignore_changes: Iterable[str], through: int | None) -> list[str]:
    """Return the kinds of change to allow. Raise `TypeError` or `ValueError` if they or their limit are invalid."""
    kinds = list(check_iterable(ignore_changes, "ignore_changes"))
    if "command" in kinds:
        raise ValueError(
            "ignore_changes can't include 'command', because a changed command could run its effects a second time "
            "under new keys. Park and dismiss its events, and send only what is missing under a new key."
        )
    if through is not None:
        check_int(through, "through", minimum=1)
        if not kinds:
            raise ValueError("through only limits the allowed changes. Add ignore_changes=[...] or --ignore-changes.")
    return [check_choice(kind, "each of ignore_changes", *changes.IGNORABLE) for kind in kinds]


def _check_without_logs(*, pass_logged: bool, without_logs: bool) -> None:
    """Raise `ValueError` unless the caller means to make the first confirmation without any logs."""
    if pass_logged:  # The effects that the operator means to pass would run again.
        raise ValueError("cannot pass the logged successes without the old logs. Add logs=[...] or --logs FILE.")
    if not without_logs:  # The caller's pattern may have matched no file.
        raise ValueError(
            "no logs were given, so the effects since the backup could run again. Add logs=[...] or --logs FILE. "
            "If the logs are lost and you accept that risk, pass without_logs=True or --without-logs."
        )


def _check_stored(through: int, reader: storage.Reader) -> None:
    if through > reader.head():
        raise ValueError(f"through is {through}, which is after the journal's end. Pass a changed event's position.")


def _remember_logged(read_logged: Callable[[Callable[..., None]], Logged]) -> Steps[bool]:
    """Store what the old logs name, a page in each commit. Return whether they seem to be complete.

    `read_logged` takes a callback for warnings.
    """
    warnings: deque[str] = deque(maxlen=_WARNINGS_MAX)
    logged = read_logged(lambda text, **_: warnings.append(text))
    while batch := (yield from Read(lambda _: list(islice(logged, storage.PAGE_RECORDS)), is_long=True)):
        if losses := [each for each in batch if isinstance(each, LostRow)]:
            yield storage.Decision(partial(lost_work.remember, losses))
        if digests := [each for each in batch if isinstance(each, str)]:
            yield storage.Decision(partial(changes.remember, digests))
        if keys := [each for each in batch if isinstance(each, bytes)]:
            yield storage.Write(rows=[(key, b"") for key in keys])
        if effects := [each for each in batch if isinstance(each, LoggedEffectRow)]:
            receipt = yield storage.Decision(partial(logged_effects.remember, effects))
            for key in receipt.write.answer:
                yield Log("warning", "lost_effect_repeated", {"key": key})
    yield from lost_work.remember_other_events()
    for warning in warnings:
        yield Log("warning", "old_logs_incomplete", {"reason": warning})
    return not warnings
