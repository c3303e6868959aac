"""Builds a `SagaState` from a saga's decisions and the records of its effects."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Any, cast

from journal.errors import EffectPrunedError
from journal.sagas import storage
from journal.sagas.decisions import Decisions
from journal.sagas.declarations import SagaState, Status
from journal.sagas.definition import SagaDefinition, step_key
from journal.sync import Journal
from journal.values import EffectRecord


def read_state(j: Journal, saga: SagaDefinition, stream: str, state: Decisions[Any]) -> SagaState[Any]:
    """Return what `Saga.get` shows for a saga that has started. Pruned results are left out."""
    records = read_steps(j, stream, state)
    results = {}
    for name, _ in state.plan:
        record = records.get(name)
        if name in state.answers:
            results[name] = state.answers[name]
        elif record is not None and record.phase == "accepted":
            # The record has the result as plain JSON, but there an erased result looks like `None`.
            returns = getattr(saga.by_name.get(name), "returns", None)
            is_at_hand = returns is None and record.proof is not None
            with suppress(EffectPrunedError):
                results[name] = record.proof if is_at_hand else j.result(record.key, returns=returns)
    status = cast("Status", state.status)
    step = current_step(state, records)
    return SagaState(id_of(stream), state.input, status, step, results, find_reason(state, records))


def read_steps(j: Journal, stream: str, state: Decisions[Any]) -> dict[str, EffectRecord]:
    """Return the records of a saga's steps by name, apart from those that were pruned."""
    records = storage.get_effects(j, (step_key(stream, name) for name, _ in state.plan))
    return {str(record.key[-1]): record for record in records}


def current_step(state: Decisions[Any], records: Mapping[str, EffectRecord]) -> str | None:
    """Return the step at which a saga is, or which has caused its cancellation."""
    if state.status != "running":
        return state.step
    current = None
    for name in reversed(state.steps):  # From the end, because the first records may have been pruned.
        record = records.get(name)
        has_result = record is not None and (record.phase == "accepted" or record.reason == "continued")
        if has_result or name in state.skipped or name == state.reached:
            break
        current = name
    return current


def find_reason(state: Decisions[Any], records: Mapping[str, EffectRecord]) -> str | None:
    """Return why a saga was cancelled, or `None` if it wasn't."""
    cause = records.get(state.step or "") if state.is_cancelled else None
    return state.reason if cause is None else cause.error


def copy_for(
    stream: str, state: Decisions[Any], results: dict[str, Any], status: str, step: str | None, reason: str | None
) -> SagaState[Any]:
    """Return the state for one function. What it changes must not reach the next one, which a retry wouldn't repeat."""
    value, results = deepcopy((state.input, results))
    return SagaState(id_of(stream), value, cast("Status", status), step, results, reason)


def id_of(stream: str) -> str:
    """Return the ID of the saga that has a stream."""
    return stream.partition("/")[2]
