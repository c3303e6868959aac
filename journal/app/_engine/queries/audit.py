"""Comparing an effect's outcomes with the records of its provider. See `App.audit`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import groupby, islice
from typing import Any

import msgspec

from journal import _store as store
from journal._codec.keys import decode_key
from journal._core.effects.ledger import idempotency_key, phase_of, read_effect
from journal._core.effects.reading import read_current_events, read_effects
from journal._core.stored_jobs import reading
from journal._format import job_index as keys, records
from journal._format.records import CallRecord, StoredEffectEvent
from journal._store import PAGE_RECORDS, Reader, Row, Store
from journal.errors import describe_key
from journal.values import Finding


class Statement(msgspec.Struct, frozen=True):
    """A provider's records of one effect: the proofs by idempotency key. `grace` is in nanoseconds."""

    proofs: dict[str | None, list[Any]]
    grace: int


def compare(source: Store, statements: Mapping[str, Statement], since: int, until: int) -> Iterator[Finding]:
    """Yield the differences between the journal and the statements, which are given by effect name.

    Read the statements first. An intent precedes its request, so the journal then knows every key in them.
    """
    unknown = {key for statement in statements.values() for key in statement.proofs if key is not None}
    for call, state in _calls(source, statements):
        statement, key = statements[call.name], idempotency_key(source.journal_id, call.key)
        unknown.discard(key)
        proofs = statement.proofs.get(key, [])
        if state is not None and (kind := _judge(source, state, len(proofs), since, until, statement.grace)):
            yield _finding(source, kind, call, state, proofs)
    for table in (store.OPEN, store.EFFECTS) if unknown else ():  # Other effects may use the same provider.
        for row in store.checked(store.scan_all(source, table)):
            unknown.discard(idempotency_key(source.journal_id, row.record.key))
    for name, statement in statements.items():
        for listed_key, proofs in statement.proofs.items():
            if listed_key is None or listed_key in unknown:
                yield from (_unknown(name, listed_key, proof) for proof in proofs)


def _calls(reader: Reader, names: Mapping[str, Any]) -> Iterator[tuple[CallRecord, Row[StoredEffectEvent] | None]]:
    """Yield one call and the state of each effect that has one of the names. The state is `None` after pruning."""
    rows = store.checked(store.scan_all(reader, keys.CALLERS))
    named = (row.record for row in rows if row.record.kind == "effect" and row.record.name in names)
    calls = (next(same_effect) for _, same_effect in groupby(named, key=lambda call: call.key))
    while page := list(islice(calls, PAGE_RECORDS)):
        yield from zip(page, read_effects(reader, [call.key for call in page]), strict=True)


def _judge(source: Store, state: Row[StoredEffectEvent], count: int, since: int, until: int, grace: int) -> str | None:
    """Return the kind of the finding for an effect of which the provider has `count` records, if there is one."""
    entry = state.record
    if count > 1:
        kind = "duplicated"
    elif count == 1 and entry.phase not in (records.ACCEPTED, records.CLEARED) and not _is_running(source, entry):
        kind = "found"
    elif count == 0 and entry.phase is records.ACCEPTED and entry.at >= since:
        kind = "missing"
    else:
        return None
    events = read_current_events(source, entry.key, read_effect)
    if not events:  # It has just been deleted.
        return None
    attempts = _attempts(events)
    if kind == "missing":
        if entry.guarantee is records.AT_MOST_ONCE:  # Its earlier attempts did not happen.
            attempts = attempts[-1:]
        is_inside = all(since + grace <= start and end <= until - grace for start, end in attempts)
        return kind if attempts and is_inside else None
    is_near_bound = any(start - grace < bound < end + grace for start, end in attempts[-1:] for bound in (since, until))
    return None if is_near_bound else kind


def _is_running(source: Store, entry: StoredEffectEvent) -> bool:
    return entry.phase is records.INTENT and reading.is_alive(source, entry.owner)


def _attempts(events: list[Row[StoredEffectEvent]]) -> list[tuple[int, int]]:
    """Return the start of each attempt and the time of the record that ended it. `events` has the newest first."""
    attempts: list[tuple[int, int]] = []
    ended_at = events[0].record.at
    for row in events:
        if row.record.phase is records.CLEARED and attempts:
            break
        if row.record.phase is records.INTENT:
            attempts.append((row.record.at, ended_at))
        ended_at = row.record.at
    return attempts[::-1]


def _finding(reader: Reader, kind: str, call: CallRecord, state: Row[StoredEffectEvent], proofs: list[Any]) -> Finding:
    key = decode_key(call.key)
    listed = ", ".join(map(repr, proofs))
    outcome = "has no outcome" if phase_of(state) == "intent" else f"is {phase_of(state)}"
    problems = {
        "missing": "is accepted, but the provider has no record of it",
        "duplicated": f"happened {len(proofs)} times: {listed}",
        "found": f"{outcome}, but the provider has {listed}; resolve it as accepted",
    }
    (job,) = reader.get([keys.JOBS + call.job])
    return Finding(
        table="effects",
        position=state.position,
        problem=f"effect {describe_key(key)} {problems[kind]}",
        kind=kind,
        handler=job.record.handler if job else None,
        id=job.record.op_id if job else None,
        key=key,
        proofs=tuple(proofs),
    )


def _unknown(name: str, key: str | None, proof: Any) -> Finding:
    identity = "no idempotency key" if key is None else f"the idempotency key {key!r}"
    problem = f"the provider of {name!r} has {proof!r} with {identity}, which the journal did not send"
    return Finding("effects", None, problem, kind="unknown", proofs=(proof,))
