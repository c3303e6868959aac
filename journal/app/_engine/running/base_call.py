"""What all calls of effects and steps share, inside a job or not."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from journal._core.effects.calls import EffectCall
from journal._core.effects.steps import StepCall
from journal._format.records import CallRecord
from journal.app._engine.limits.permits import Permit
from journal.app._engine.model.declarations import CallSpec
from journal.app._engine.running.recording import Recorder

C = TypeVar("C", bound=EffectCall | StepCall)


class BaseCall(Generic[C]):
    """One call of an app's effect or step. `record` is what it stores if it has no record yet.

    `values` returns its arguments by name. It and `in_job` are for the `Permit`.
    """

    def __init__(
        self, recorder: Recorder, call: C, spec: CallSpec, record: CallRecord, values: Callable[[], Any], **in_job: Any
    ) -> None:
        self.app = recorder.app
        self.recorder = recorder
        self.call = call
        self.spec = spec
        self.record = record
        self.permit = Permit(self.app, spec, call.encoded_key, values, **in_job)
