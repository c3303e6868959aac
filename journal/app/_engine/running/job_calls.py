"""What the calls of effects and steps in a job share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from journal._core.requests import Steps
from journal.app._engine.model.declarations import CallSpec
from journal.app._engine.running.base_call import BaseCall, C
from journal.app._engine.running.branches import OpenCall
from journal.app._engine.running.cancellation import check_cancelled
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.matching import Identity
from journal.app._engine.running.path import check_call
from journal.app._engine.running.recording import JobRecorder
from journal.app._engine.running.retries import RetryBudget


class CallInJob(BaseCall[C]):
    """A call by a handler. `arguments` is the JSON of those `values` that are stored.

    `identity` is `None` if the function has `once_per`.
    """

    recorder: JobRecorder

    def __init__(
        self,
        call: C,
        spec: CallSpec,
        arguments: bytes,
        values: dict[str, Any],
        execution: Execution,
        open_call: OpenCall,
        *,
        identity: Identity | None,
    ) -> None:
        record = execution.new_call(
            open_call,
            spec.kind,
            call.encoded_key,
            spec.name,
            is_keyed=spec.is_keyed,
            digests=tuple(identity.digests.items()) if identity else (),
            arguments=arguments,
            has_excluded=spec.has_excluded,
        )
        super().__init__(
            execution.recorder,
            call,
            spec,
            record,
            lambda: values,
            claim=execution.claim,
            since=execution.limited_since,
        )
        self.execution = execution
        self.open_call = open_call
        self.budget = RetryBudget(execution, record, spec.retry)
        self._identity = identity

    def in_turn(self, result: Callable[[], Steps[Any]]) -> Steps[Any]:
        """Keep to the job's path, wait for the call's turn, and then run `result()`."""
        yield from self.execution.reach(self.open_call, self.record)
        yield from check_cancelled(self.execution, self.open_call, self.record)
        yield from check_call(self.execution, self.open_call, self.spec, self.record, self._identity)
        yield from self.execution.order.take_turn(self.open_call, self.record)
        return (yield from self.recorder.pinning_pruned(self.record, result))
