"""Checks the invariants in docs/internals/replay.md while random handlers run.

A violation is written to a file, because a handler could catch an exception, and its process may be killed.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from unittest import mock

from journal._core.requests import Steps
from journal._format.records import CallRecord
from journal.app._engine.running.branches import QUIET_SECONDS, OpenCall, call_id
from journal.app._engine.running.calls import EffectInJob
from journal.app._engine.running.execution import Execution

_FILE_NAME: Final = "violations"


def violations(directory: Path) -> list[str]:
    """Return the violations that `checking` has found in any process."""
    return (directory / _FILE_NAME).read_text().splitlines()


@contextlib.contextmanager
def checking(directory: Path) -> Iterator[None]:
    """Check every call that a handler makes in this process."""
    reach, start_attempt, commit_success = Execution.reach, EffectInJob.start_attempt, EffectInJob.commit_success

    def report(execution: Execution, call: CallRecord, problem: str) -> None:
        file.write(f"job {execution.job.op_id}: {call.name} {problem}\n".encode())

    def checked_reach(execution: Execution, open_call: OpenCall, call: CallRecord) -> Steps[None]:
        first_use = execution.replay.unreached.get(call_id(call))
        yield from reach(execution, open_call, call)
        needs_task = open_call.is_cancelled or open_call.turn is not None
        if needs_task and not open_call.is_async:
            report(execution, call, "is sync, but is cancelled or has a turn")

        recorded = first_use
        if open_call.turn and not open_call.turn.is_first:
            recorded = execution.history.record_of(open_call.turn.record)
        if recorded and recorded.cancelled_after and open_call.can_block:
            has_waited = execution.ctx.monotonic() >= open_call.started_at + QUIET_SECONDS
            if not (open_call.is_cancelled or open_call.is_hidden or has_waited):
                report(execution, call, "was not withheld")

    def checked_start(effect: EffectInJob, write: Any) -> Steps[Any]:
        execution, call = effect.execution, effect.record
        was_dropped = effect.open_call.is_dropped
        is_new = execution.history.record_of(call) is None
        is_effect_missing = any(kind == "effect" for kind, _ in execution.replay.required.copy())
        result = yield from start_attempt(effect, write)
        if was_dropped:
            report(execution, call, "started although it was dropped")
        if is_new and is_effect_missing:
            report(execution, call, "started before a required effect was reached")
        if not effect.open_call.is_protected:
            report(execution, call, "started without protection")
        return result

    def checked_success(effect: EffectInJob, write: Any) -> Steps[Any]:
        if not effect.open_call.is_protected:
            report(effect.execution, effect.record, "succeeded without protection")
        return commit_success(effect, write)

    with (
        (directory / _FILE_NAME).open("ab", buffering=0) as file,
        mock.patch.object(Execution, "reach", checked_reach),
        mock.patch.multiple(EffectInJob, start_attempt=checked_start, commit_success=checked_success),
    ):
        yield
