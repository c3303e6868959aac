"""Crashes during `vacuum`, `reindex`, `backup` and `restore`."""

import pathlib
import resource

import pytest

import journal
from journal._backends.lmdb import paths
from tests.faults.crash.scenarios import AFTER, BEFORE, Setup, first_key
from tests.faults.crash.support.injection import NEVER, CrashInjector
from tests.faults.crash.support.service import JOURNAL_FILES, STREAM, Delivery, Service, Workspace
from tests.faults.crash.support.state import State, check_all, read_state, recover
from tests.faults.crash.support.sweep import Act, crash_at_each_point, run_with_injector
from tests.support.processes import Processes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

BACKUP, RESTORED = "backup", "restored"
SETUPS = [Setup("deduplicating", BEFORE), Setup("queryable", AFTER), Setup("authoritative"), Setup("queryable")]


def path_in(workspace: Workspace, name: str) -> pathlib.Path:
    return pathlib.Path(workspace.directory) / name


def replace(workspace: Workspace, injector: CrashInjector, name: str) -> None:
    with workspace.open() as j, injector.armed():
        getattr(j.store, name)()


def vacuum(workspace: Workspace, injector: CrashInjector) -> None:
    replace(workspace, injector, "vacuum")


def reindex(workspace: Workspace, injector: CrashInjector) -> None:
    replace(workspace, injector, "reindex")


def back_up(workspace: Workspace, injector: CrashInjector) -> None:
    with workspace.open(readonly=True) as j, injector.armed():
        j.store.backup(path_in(workspace, BACKUP))


def restore(workspace: Workspace, injector: CrashInjector) -> None:
    with injector.armed():
        journal.restore(workspace.path, path_in(workspace, RESTORED))


def prepare(processes: Processes, workspace: Workspace) -> None:
    """Create open intents, a cleared effect, operations whose effects have not started, and free pages."""
    for setup in SETUPS:
        processes.start(setup, workspace).wait()
    processes.run(settle_one, workspace)


def settle_one(workspace: Workspace) -> None:
    with workspace.open() as j:
        j.admin.resolve(
            key := first_key(j),
            journal.Accepted("found"),
            expected_position=position_of(j, key),
            actor="ann",
            reason="seen",
        )
        j.clear_effect(key, reason="run it again")


def position_of(j: journal.Journal, key: journal.Key) -> int:
    record = j.get_effect(key)
    assert record is not None
    return record.position


def inspect_journal(workspace: Workspace) -> State:
    with workspace.open(create=False) as j:
        return read_state(j, workspace)


def inspect_copy(path: str) -> tuple[int, list[str], list[str], bool]:
    """Return a copy's head before its gap, its operation IDs and findings, and whether it is marked as restored."""
    with journal.open(path, events=Delivery) as j:
        restored = j.admin.restored()
        operations = [committed.op_id for committed in j.read()]
        (gap,) = (entry for entry in j.store.log() if entry.kind == "gap")
        return (
            gap.fields["backup_head"],
            operations,
            [repr(one) for one in j.store.verify()],
            restored is not None and restored.head == gap.fields["first"] - 1,
        )


@pytest.mark.parametrize("act", [vacuum, reindex], ids=lambda act: act.__name__)
def test_crash_during_vacuum_or_reindex_preserves_the_journal(
    processes: Processes, workspace: Workspace, act: Act
) -> None:
    """The next `open` removes temporary files, recovery works and the call can be repeated."""
    prepare(processes, workspace)
    before = processes.run(inspect_journal, workspace)

    def check(killed: Workspace, _: int) -> None:
        assert (killed.path / paths.DATA_FILE).stat().st_size > 0
        assert processes.run(inspect_journal, killed) == before
        assert {path.name for path in killed.path.iterdir()} == JOURNAL_FILES
        assert processes.run(run_with_injector, killed, act, "files", NEVER) > 0
        assert processes.run(inspect_journal, killed) == before
        recovery, state = processes.run(recover, killed, check_intent=False)
        check_all(killed, recovery, state)

    crash_at_each_point(processes, workspace, act, "files", check, points_min=21)


@pytest.mark.parametrize("act, name", [(back_up, BACKUP), (restore, RESTORED)], ids=["backup", "restore"])
@pytest.mark.parametrize("target_exists", [False, True], ids=["new", "empty"])
def test_crash_during_backup_or_restore_leaves_no_partial_copy(
    processes: Processes, workspace: Workspace, act: Act, name: str, *, target_exists: bool
) -> None:
    """The source is unchanged, and repeating the call creates the copy."""
    prepare(processes, workspace)
    if target_exists:
        path_in(workspace, name).mkdir()
    before = processes.run(inspect_journal, workspace)
    operations = [committed.op_id for committed in before.operations]

    def check(killed: Workspace, _: int) -> None:
        target = path_in(killed, name)
        if not (target / paths.DATA_FILE).exists():
            assert processes.run(run_with_injector, killed, act, "files", NEVER) > 0
        # A crash just after the rename leaves an empty staging directory, which the next `open` removes.
        left = {paths.COPY_DIRECTORY} if target_exists else set()
        assert {path.name for path in target.iterdir()} - left == {paths.DATA_FILE}
        assert processes.run(inspect_copy, str(target)) == (before.head, operations, [], True)
        assert paths.COPY_DIRECTORY not in {path.name for path in target.iterdir()}
        assert [path.name for path in target.parent.iterdir() if path.name.startswith(".")] == []
        assert processes.run(inspect_journal, killed) == before

    crash_at_each_point(processes, workspace, act, "files", check, points_min=21)


def open_copy(workspace: Workspace, injector: CrashInjector) -> None:
    with injector.armed():
        journal.open(path_in(workspace, BACKUP), create=True).close()


def test_crash_while_a_copy_is_first_opened_leaves_one_gap(processes: Processes, workspace: Workspace) -> None:
    workspace.open().close()
    processes.run(back_up, workspace, CrashInjector(NEVER))

    def check(killed: Workspace, _: int) -> None:
        assert processes.run(inspect_copy, str(path_in(killed, BACKUP))) == (0, [], [], True)

    crash_at_each_point(processes, workspace, open_copy, "commits", check, points_min=2)


def open_without_space(path: pathlib.Path) -> None:
    journal.open(path, readonly=True).close()  # This creates the lock file.
    size = (path / paths.DATA_FILE).stat().st_size
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, size))
    with pytest.raises(journal.errors.JournalFullError):
        journal.open(path)


def test_copy_cannot_be_written_until_its_gap_fits_on_the_disk(processes: Processes, workspace: Workspace) -> None:
    workspace.open().close()
    processes.run(back_up, workspace, CrashInjector(NEVER))

    processes.run(open_without_space, path_in(workspace, BACKUP))

    assert processes.run(inspect_copy, str(path_in(workspace, BACKUP))) == (0, [], [], True)


def confirm_and_settle(workspace: Workspace, path: str) -> tuple[int, str | None]:
    service = Service(workspace, check_intent=False)
    with journal.open(path, create=True, events=Delivery, grace=0) as j:
        assert j.recover(0, intents=service.intents) == 0  # No found result is accepted yet.
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        settled = j.recover(0, intents=service.intents)
        return int(settled), settled.stopped.reason if settled.stopped else None


def test_restored_journal_does_not_repeat_effects_run_after_the_backup(
    processes: Processes, workspace: Workspace
) -> None:
    """Recovery in a restored journal reconciles each effect before it runs anything."""
    for kind in ("queryable", "authoritative"):
        processes.run(Setup(kind), workspace)
    processes.run(back_up, workspace, CrashInjector(NEVER))
    recovery, state = processes.run(recover, workspace, check_intent=False)
    check_all(workspace, recovery, state)
    sent = {key: one.deliveries for key, one in state.sent.items()}
    journal.restore(path_in(workspace, BACKUP), path_in(workspace, RESTORED))

    settled = processes.run(confirm_and_settle, workspace, str(path_in(workspace, RESTORED)))

    assert settled == (recovery.cursor, None)
    after = processes.run(inspect_journal, workspace)
    assert {key: one.deliveries for key, one in after.sent.items()} == sent
    assert set(sent.values()) == {1}


def fill_disk(workspace: Workspace) -> list[str]:
    """Run maintenance with and then without a file size limit. Return the names of the errors."""
    raised = []
    with workspace.open() as j:
        for number in range(100):
            j.append(STREAM, Delivery("authoritative", "x" * 2_000), op_id=f"{number}")
        before = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, before[1]))
        for call in (j.store.vacuum, j.store.reindex, lambda: j.store.backup(path_in(workspace, BACKUP))):
            try:
                call()
            except journal.JournalError as error:
                raised.append(type(error).__name__)
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        assert {path.name for path in workspace.path.iterdir()} == JOURNAL_FILES
        assert not [path for path in workspace.path.parent.iterdir() if BACKUP in path.name]
        j.store.vacuum()
        j.store.reindex()
        assert j.store.backup(path_in(workspace, BACKUP)) == j.head() == 100
        assert list(j.store.verify()) == []
    return raised


def test_maintenance_without_space_raises_full_error(processes: Processes, workspace: Workspace) -> None:
    """No temporary files remain, and the calls succeed once there is space."""
    assert processes.run(fill_disk, workspace) == ["JournalFullError"] * 3
