"""Recover a workspace after a crash and check the invariants."""

from collections import Counter

import msgspec

import journal
from journal import Committed
from tests.faults.crash.support.service import Service, Workspace, key_of, key_text

CURSOR = "service"
GROUP = "group "
GROUP_SIZE = 3


class Sent(msgspec.Struct, frozen=True):
    """A provider's counts for one key."""

    requests: int
    deliveries: int
    message: str | None


class RecoveryResult(msgspec.Struct, frozen=True):
    """The result of `Journal.recover` as a comparable value."""

    cursor: int
    stopped: str | None
    ran: int
    reused: int
    reconciled: int
    uncertain: int
    failed_permanently: int


class State(msgspec.Struct, frozen=True):
    """Everything that the public API and the providers report. Keys are JSON strings."""

    head: int
    record_count: int  # without gaps
    operations: list[Committed]
    records: dict[str, journal.values.EffectRecord]
    histories: dict[str, list[journal.values.EffectEvent]]
    unfinished: list[str]
    steps: int
    cursor: int
    sent: dict[str, Sent]
    findings: list[str]
    pruned: list[str]


def recover(
    workspace: Workspace, *, check_intent: bool = True, from_saved_cursor: bool = False
) -> tuple[RecoveryResult, State]:
    """Recover from position 0 or from the saved cursor. Return the result and the final state."""
    service = Service(workspace, check_intent=check_intent)
    with workspace.open() as j:
        settled = j.recover(j.cursor(CURSOR) if from_saved_cursor else 0, intents=service.intents)
        stop = settled.stopped
        recovery = RecoveryResult(
            cursor=int(settled),
            stopped=f"{stop.reason}: {stop.error!r}" if stop else None,
            ran=settled.ran,
            reused=settled.reused,
            reconciled=settled.reconciled,
            uncertain=settled.uncertain,
            failed_permanently=settled.failed_permanently,
        )
        return recovery, read_state(j, workspace)


def read_state(j: journal.Journal, workspace: Workspace) -> State:
    operations = list(j.read())
    records = {record.key: record for record in j.effects()}
    known = {*records, *(key_of(committed) for committed in operations)}
    histories: dict[str, list[journal.values.EffectEvent]] = {}
    pruned: list[str] = []
    for key in sorted(known, key=key_text):
        try:
            events = j.store.history(key)
        except journal.errors.EffectPrunedError:
            pruned.append(key_text(key))
        else:
            histories |= {key_text(key): events} if events else {}
    sent = {
        key: Sent(provider.requests(key), len(provider.deliveries(key)), provider.deliveries(key)[0])
        for provider in workspace.providers()
        for key in provider.known_keys()
    }
    return State(
        head=int(j.head()),
        record_count=j.store.stats().records - sum(entry.kind == "gap" for entry in j.store.log()),
        operations=operations,
        records={key_text(key): record for key, record in records.items()},
        histories=histories,
        unfinished=[key_text(record.key) for record in j.unfinished()],
        steps=j.store.stats().steps,
        cursor=int(j.cursor(CURSOR)),
        sent=sent,
        findings=[repr(finding) for finding in j.store.verify()],
        pruned=pruned,
    )


def check_all(workspace: Workspace, recovery: RecoveryResult, state: State) -> None:
    """Check every invariant that must hold after recovery."""
    check_recovered(recovery, state)
    check_log(state)
    check_effects(workspace, state)
    check_acknowledged(workspace, state)


def check_log(state: State) -> None:
    """Check that numbering has no gaps, batches are atomic and the indexes match the log."""
    assert state.findings == []
    events = [event for history in state.histories.values() for event in history]
    positions = sorted([committed.position for committed in state.operations] + [event.position for event in events])
    assert len(positions) == len(set(positions))
    assert all(1 <= position <= state.head for position in positions)
    others = state.record_count - len(positions) - state.steps
    # The positions of a pruned effect are unknown, but it had at least an intent and an outcome.
    is_accounted_for = others >= 2 * len(state.pruned) if state.pruned else others == 0
    has_pruned_history = any(events[0].phase == "cleared" for events in state.histories.values())
    assert is_accounted_for or (has_pruned_history and others > 0), (
        f"of {state.record_count} records, {state.steps} steps: {positions}"
    )
    sequences: dict[str, list[int]] = {}
    for committed in state.operations:
        sequences.setdefault(committed.stream, []).append(committed.sequence)
    assert all(found == list(range(1, len(found) + 1)) for found in sequences.values()), sequences
    groups = Counter(
        committed.op_id.rpartition(" ")[0] for committed in state.operations if committed.op_id.startswith(GROUP)
    )
    assert set(groups.values()) <= {GROUP_SIZE}, "append_all was not atomic"
    for key, record in state.records.items():
        events = state.histories[key]
        intents = [event for event in since_cleared(events) if event.phase == "intent"]
        assert record.position == events[-1].position
        assert record.attempts == len(intents)
        assert [event.attempt for event in intents] == list(range(1, len(intents) + 1))
    unfinished = {key for key, record in state.records.items() if record.phase in {"intent", "failed"}}
    assert set(state.unfinished) == unfinished


def since_cleared(events: list[journal.values.EffectEvent]) -> list[journal.values.EffectEvent]:
    cleared = [index for index, event in enumerate(events) if event.phase == "cleared"]
    return events[cleared[-1] + 1 :] if cleared else events


def check_effects(workspace: Workspace, state: State) -> None:
    """Check against the providers' counts that no effect was duplicated, lost or run without a durable intent.

    An effect may be uncertain only if it was never delivered. Outcomes set by an operator are not checked.
    """
    assert workspace.violations() == []
    assert [
        observation
        for observation in workspace.observations()
        if (observation.phase, observation.last_event) != ("intent", "intent")
    ] == []
    for key, sent in state.sent.items():
        assert sent.deliveries <= 1, f"{key} was delivered {sent.deliveries} times"
        if key in state.pruned:
            assert sent.deliveries == 1, f"{key} was pruned, and never delivered"
            continue
        if state.histories[key][0].phase == "cleared":
            continue  # The earlier intents were pruned.
        intents = sum(event.phase == "intent" for event in state.histories[key])
        assert sent.requests <= intents, f"{key}: {sent.requests} requests for {intents} intents"
    for key, record in state.records.items():
        if record.via == "resolve":
            continue
        sent = state.sent.get(key, Sent(0, 0, None))
        match record.phase:
            case "accepted":
                assert (sent.deliveries, sent.message) == (1, record.proof), key
            case "uncertain":
                assert sent.deliveries == 0, key
            case phase:
                raise AssertionError(f"{key} is left in phase {phase} by a recovery")


def check_acknowledged(workspace: Workspace, state: State) -> None:
    """Check that every acknowledged result survived unchanged."""
    operations = {committed.op_id: committed for committed in state.operations}
    for acknowledged in workspace.acknowledged("append"):
        found = operations[acknowledged.name]
        assert [found.position, found.sequence] == acknowledged.value
    for acknowledged in workspace.acknowledged("settle"):
        if acknowledged.name in state.pruned:
            assert acknowledged.value is not None, "an uncertain effect was pruned"
            continue
        record = state.records[acknowledged.name]
        assert (record.phase, record.proof) == (
            ("accepted", acknowledged.value) if acknowledged.value is not None else ("uncertain", None)
        )
    for acknowledged in workspace.acknowledged("event"):
        assert acknowledged.value in [[event.phase, event.via] for event in state.histories[acknowledged.name]]
    for acknowledged in workspace.acknowledged("cursor"):
        assert state.cursor >= acknowledged.value
    values: dict[str, object] = {}
    for acknowledged in workspace.acknowledged("step"):
        assert acknowledged.value == values.setdefault(acknowledged.name, acknowledged.value)
    assert state.steps >= len(values)


def check_recovered(recovery: RecoveryResult, state: State) -> None:
    last = state.operations[-1].position if state.operations else 0
    assert (recovery.cursor, recovery.stopped) == (last, None)


def count(recovery: RecoveryResult) -> Counter[str]:
    """Return the nonzero counters of a recovery."""
    counts = Counter(
        ran=recovery.ran,
        reused=recovery.reused,
        reconciled=recovery.reconciled,
        uncertain=recovery.uncertain,
        failed_permanently=recovery.failed_permanently,
    )
    return +counts
