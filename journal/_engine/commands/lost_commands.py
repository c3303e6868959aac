"""Keeps the key of a command that a restore has lost for that command, until the restore ends.

A key can be used only once. If a resubmission with a typo could use it, the right command could never come back.
"""

from __future__ import annotations

from collections.abc import Mapping

from journal._base import storage
from journal._base.format import stop_causes, tables
from journal._base.format.records import OperationRecord, StepRecord
from journal._base.primitives import holds
from journal._base.primitives.requests import Context
from journal._base.support.marks import set_cause
from journal._engine.effects.after_restore import changes
from journal._engine.effects.steps import command_event_id
from journal._engine.log.new_operation import NewOperation
from journal._engine.log.streams import read_epochs
from journal.errors import JournalBusyError


def check_repeat(
    ctx: Context, key: str, step: StepRecord, events: Mapping[str, list[NewOperation]], reader: storage.Reader
) -> None:
    """Raise `JournalBusyError` if the old logs show another command under a key. `events` are the new ones, by stream.

    A command that stores the logged events does no harm, even if it has another name, other arguments or another actor.
    """
    secret = storage.read_value(reader, tables.LOG_SECRET_KEY, bytes) if holds.is_restoring(reader) else None
    if secret is None or changes.compare(reader, changes.digest_of(secret, step)) != "other":
        return
    epochs = read_epochs(reader, events)
    records = [
        OperationRecord(
            stream=stream,
            epoch=epochs[stream].number,
            op_id=event.op_id,
            actor=event.actor,
            at=step.at,
            payload_hash=b"",
            payload=event.draft[0],
        )
        for stream in events
        for event in events[stream]
    ]
    are_logged = {changes.compare(reader, changes.digest_of(secret, each)) for each in records} == {"same"}
    following = [holds.lost_id_key(stream, command_event_id(key, len(events[stream]) + 1)) for stream in events]
    if not are_logged or any(reader.get(following)):  # A batch that has lost its end would use up the key too.
        reason = f"the restore has lost the command with key {key!r}, which had other arguments or another actor"
        advice = "resubmit that command exactly as it was. For a separate request, use a new key"
        raise set_cause(JournalBusyError(ctx.store.location, None, reason, advice), stop_causes.RESTORED)
