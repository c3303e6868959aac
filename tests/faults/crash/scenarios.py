"""The journal calls that `test_steps.py` kills at every point, each with its starting state."""

import contextlib
import os
import shutil
from collections.abc import Callable
from datetime import timedelta
from typing import NamedTuple

import msgspec

import journal
from journal import Accepted, EffectFailedError, EffectUnresolvedError, NotPerformed, Reducer
from journal._ops.retention import pruning
from tests.faults.crash.support.injection import NEVER, CrashInjector
from tests.faults.crash.support.service import (
    STREAM,
    Delivery,
    Key,
    ProviderFailure,
    Service,
    Workspace,
    key_of,
    key_text,
)
from tests.faults.crash.support.state import CURSOR, GROUP, GROUP_SIZE, recover
from tests.faults.crash.support.sweep import Act
from tests.support.processes import crash
from tests.support.provider import Kind


class Setup(msgspec.Struct, frozen=True):
    """Appends an operation. If `point` is set, also runs its effect and crashes at that point."""

    kind: Kind
    point: str = ""

    def __call__(self, workspace: Workspace) -> None:
        def reach(reached: str) -> None:
            if reached == self.point:
                crash()

        service = Service(workspace, reach=reach)
        with workspace.open() as j:
            committed = service.append(j, self.kind, f"{self.kind} {self.point}")
            if self.point:
                service.settle(j, committed)


class Scenario(NamedTuple):
    """A call to crash.

    Each function in `prepare` runs first, in its own process. `act` arms the injector, makes the call and records its
    result; it must be safe to repeat after a crash. A call without steps is killed only at source lines.
    """

    name: str
    prepare: tuple[Callable[[Workspace], object], ...]
    act: Act
    has_steps: bool = True
    before_recovery: Callable[[Workspace], None] | None = None


def create(workspace: Workspace, injector: CrashInjector) -> None:
    with injector.armed(), workspace.open():
        pass


def append(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j, injector.armed():
        Service(workspace).append(j, "queryable", "one")


def append_one(workspace: Workspace) -> None:
    append(workspace, CrashInjector(NEVER))


def append_all(workspace: Workspace, injector: CrashInjector) -> None:
    operations = [(f"{GROUP}{index}", Delivery("authoritative")) for index in range(GROUP_SIZE)]
    with workspace.open() as j, injector.armed():
        for committed in j.append_all(STREAM, operations):
            workspace.acknowledge("append", committed.op_id, [committed.position, committed.sequence])


class Settle(msgspec.Struct, frozen=True):
    """Runs the effect of the first operation, optionally with a provider failure."""

    failure: ProviderFailure | None = None

    def __call__(self, workspace: Workspace, injector: CrashInjector) -> None:
        service = Service(workspace, failure=self.failure)
        with workspace.open() as j:
            committed = next(iter(j.read()))
            with (
                injector.armed(),
                contextlib.suppress(EffectFailedError, EffectUnresolvedError, ConnectionError, NotPerformed),
            ):
                service.settle(j, committed)


def step(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j, injector.armed():
        value = j.step("quote", lambda: {"computed by": os.getpid()})
        workspace.acknowledge("step", "quote", value)


def run_recovery(workspace: Workspace, injector: CrashInjector) -> None:
    service = Service(workspace)
    with workspace.open() as j, injector.armed():
        j.recover(0, intents=service.intents)


class RestoreBackup(msgspec.Struct, frozen=True):
    """Replaces the journal with a backup. With `settles`, the effects run after the backup was taken."""

    settles: bool

    def __call__(self, workspace: Workspace) -> None:
        backup = workspace.path.with_name("backup")
        with workspace.open() as j:
            j.store.backup(backup)
            for committed in j.read():
                if self.settles:
                    Service(workspace).settle(j, committed)
        shutil.rmtree(workspace.path)
        backup.rename(workspace.path)


def confirm(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j, injector.armed():
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")


def confirm_without_crash(workspace: Workspace) -> None:
    confirm(workspace, CrashInjector(NEVER))


def recover_and_confirm(workspace: Workspace, injector: CrashInjector) -> None:
    for act in (run_recovery, confirm, run_recovery):
        act(workspace, injector)


def check_held_and_confirm(workspace: Workspace) -> None:
    """Check that an unconfirmed restored journal runs and records nothing, then confirm it."""
    with workspace.open() as j:
        restored = j.admin.restored()
    assert restored is not None
    if not restored.confirmed_at:
        recovery, state = recover(workspace, check_intent=False)
        assert (recovery.cursor, state.sent, state.records) == (0, {}, {})
        assert "confirm the restore" in str(recovery.stopped)
        confirm_without_crash(workspace)


def first_key(j: journal.Journal) -> Key:
    return key_of(next(iter(j.read())))


def resolve_open(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j:
        record = j.get_effect(first_key(j))
        if record and record.phase == "intent":
            with injector.armed():
                outcome = Accepted("found by hand")
                j.admin.resolve(
                    record.key, outcome, expected_position=record.position, actor="ann", reason="confirmed by support"
                )
                workspace.acknowledge("event", key_text(record.key), ["accepted", "resolve"])


def resolve_uncertain(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j:
        record = j.get_effect(first_key(j))
        if record and record.phase == "uncertain":
            with injector.armed():
                absent = NotPerformed("the provider has no record")
                j.admin.resolve(
                    record.key, absent, expected_position=record.position, actor="ann", reason="confirmed by support"
                )
                workspace.acknowledge("event", key_text(record.key), ["failed", "resolve"])


def clear(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j:
        key = first_key(j)
        with injector.armed():
            j.clear_effect(key, reason="run it again")
            workspace.acknowledge("event", key_text(key), ["cleared", None])


def prune(workspace: Workspace, injector: CrashInjector) -> None:
    # Prune one effect per transaction, so that crashes also fall between transactions.
    pruning.PRUNE_KEYS_MAX = 1
    with workspace.open() as j, injector.armed():
        j.store.prune_effects(
            older_than=timedelta(0), keep=lambda record: str(record.key[1]).startswith("authoritative")
        )


def prune_all(workspace: Workspace) -> None:
    prune(workspace, CrashInjector(NEVER))


def apply_delivery(state: list[str], delivery: Delivery) -> list[str]:
    return [*state, delivery.content]


def append_to_state(workspace: Workspace, injector: CrashInjector) -> None:
    """Append with a cold state cache when a snapshot is due."""
    with workspace.open(state=Reducer(list, apply_delivery, list[str], snapshot_every=2)) as j:
        with injector.armed():
            Service(workspace).append(j, "queryable", "last")
            j.load(STREAM)
        assert j.load(STREAM).state == [committed.data.content for committed in j.read(STREAM)]


def save_cursor(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open() as j:
        head = j.head()
        with injector.armed():
            j.save_cursor(CURSOR, head)
            workspace.acknowledge("cursor", CURSOR, int(head))


BEFORE, AFTER = "before delivery", "after delivery"

SCENARIOS = [
    Scenario("append", (), append),
    Scenario("append-again", (append_one,), append),
    Scenario("append-all", (), append_all),
    Scenario("effect", (Setup("queryable"),), Settle()),
    Scenario("effect-found", (Setup("queryable", AFTER),), Settle()),
    Scenario("effect-unknown", (Setup("queryable", BEFORE),), Settle()),
    Scenario("effect-absent", (Setup("authoritative", BEFORE),), Settle()),
    Scenario("effect-disconnected", (Setup("queryable"),), Settle("disconnects")),
    Scenario("effect-rejected", (Setup("authoritative"),), Settle("rejects")),
    Scenario("run-effect", (Setup("deduplicating"),), Settle()),
    Scenario("run-effect-open", (Setup("deduplicating", AFTER),), Settle()),
    Scenario("run-effect-disconnected", (Setup("deduplicating"),), Settle("disconnects")),
    Scenario("step", (), step),
    Scenario(
        "recover",
        (
            Setup("deduplicating", BEFORE),
            Setup("queryable", AFTER),
            Setup("queryable", BEFORE),
            Setup("authoritative", BEFORE),
            # The outcome of the next effect shares a commit with the intent of the last.
            Setup("deduplicating"),
            Setup("queryable"),
        ),
        run_recovery,
    ),
    Scenario("resolve", (Setup("queryable", AFTER),), resolve_open),
    Scenario("resolve-uncertain", (Setup("queryable", BEFORE), recover), resolve_uncertain),
    Scenario("clear-effect", (Setup("deduplicating"), recover), clear),
    Scenario("save-cursor", (Setup("authoritative"),), save_cursor),
    Scenario("open", (), create, has_steps=False),
    # The fourth effect becomes uncertain, so it must not be pruned.
    Scenario(
        "prune",
        (Setup("deduplicating"), Setup("authoritative"), Setup("queryable"), Setup("queryable", BEFORE), recover),
        prune,
    ),
    Scenario("clear-pruned", (Setup("deduplicating"), recover, prune_all), clear),
    Scenario(
        "restored-delivered",
        (Setup("queryable"), Setup("authoritative"), RestoreBackup(settles=True), confirm_without_crash),
        run_recovery,
    ),
    Scenario(
        "restored-undelivered",
        (Setup("authoritative"), Setup("queryable"), RestoreBackup(settles=False)),
        recover_and_confirm,
        before_recovery=check_held_and_confirm,
    ),
    Scenario(
        "confirm-restored",
        (Setup("authoritative"), RestoreBackup(settles=False)),
        confirm,
        before_recovery=check_held_and_confirm,
    ),
    Scenario("append-to-state", (append_one,), append_to_state),
]
