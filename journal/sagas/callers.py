"""Keeps the worker from replaying a saga that a call of `Saga.run` is running, or has just finished.

That only saves work. If the worker goes ahead, it waits for the caller's effects and reuses them, as any two walks do.
"""

from __future__ import annotations

import time
from typing import Any, Final

from journal.sagas import door
from journal.sagas.decisions import Decisions
from journal.sagas.declarations import Step
from journal.sagas.definition import SagaDefinition
from journal.sync import Journal
from journal.values import Committed, Loaded

IN_CALLER: Final = "$run"
"""Marks the first event of a saga that `run` has started, in its metadata."""
_CHECK_SECONDS: Final = 1.0
"""How soon the worker notices that a caller has stopped without storing an event, as it does after a failure."""
_PATIENCE_SECONDS: Final = 5.0
"""How long it waits at most. A step may hang, and the consumer can't stop meanwhile."""


def wait_for_caller(j: Journal, first: Committed) -> Loaded[Any]:
    """Return a saga's state once its caller has stopped running it, or has had enough time for that."""
    age = max(door.now(j) - first.at_ns, 0) / 1e9
    now = time.monotonic()
    check_at, gives_up_at = now + _CHECK_SECONDS - age, now + _PATIENCE_SECONDS - age
    seen = first.position
    while True:
        door.wait_for_event(j, first.stream, seen, check_at - time.monotonic())
        loaded = j.load(first.stream)
        now = time.monotonic()
        if loaded.state.status != "running" or now >= gives_up_at:
            return loaded
        if now >= check_at:
            if not door.has_running_effect(j, first.position):
                return loaded
            check_at = now + _CHECK_SECONDS
        seen = loaded.cursor


def has_nothing_left(saga: SagaDefinition, state: Decisions[Any]) -> bool:
    """Return whether a saga is done, and can't have passed a step that an operator might resend."""
    steps = (saga.by_name.get(step.name) for step in state.steps)
    may_have_passed = any(step is None or (isinstance(step, Step) and step.may_pass_in_doubt) for step in steps)
    return state.status == "done" and not state.skipped and not may_have_passed
