"""Backups and restored journals."""

import shutil
import threading
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, EffectUnresolvedError, Intent, Journal, NotPerformed
from journal._base.support.times import to_datetime
from journal.errors import CompactedCursorError, EffectPrunedError, JournalClosedError, JournalUsageError
from journal.values import Cursor, Restored
from tests.support.journals import accept, leave_failed, leave_open, phases
from tests.support.peer import Peer
from tests.support.provider import FileProvider
from tests.support.stubs import START_TIME, Boom, Clock, RecordingLogger, Stub, unused
from tests.support.threads import BlockingStub, wait_until

pytestmark = pytest.mark.lmdb

Open = Callable[..., Journal]


@pytest.fixture
def destination(tmp_path: Path) -> Path:
    return tmp_path / "copy"


Copier = Callable[[Journal, Path], Cursor]


def by_backup(j: Journal, destination: Path) -> Cursor:
    return j.store.backup(destination)


def by_restore(j: Journal, destination: Path) -> Cursor:
    backup = destination.with_name("backup")
    j.store.backup(backup)
    head = journal.restore(backup, destination)
    shutil.rmtree(backup)
    return head


@pytest.fixture(params=[by_backup, by_restore])
def copy(request: pytest.FixtureRequest) -> Copier:
    copier: Copier = request.param
    return copier


def append(j: Journal, op_id: str) -> None:
    j.append("s", op_id, op_id=op_id)


# Backup


def test_backup_contains_records_through_returned_head(j: Journal, open_journal: Open, destination: Path) -> None:
    append(j, "a")
    accept(j, "k")
    j.save_cursor("c", 1)

    head = j.store.backup(str(destination))
    append(j, "b")

    assert isinstance(head, Cursor)
    assert head == 3
    restored_journal = open_journal(destination, readonly=True)
    assert [c.data for c in restored_journal.read()] == ["a"]
    assert (restored_journal.head(), restored_journal.cursor("c"), restored_journal.journal_id) == (3, 1, j.journal_id)
    assert list(restored_journal.store.verify()) == []


def test_only_backup_is_marked_restored(j: Journal, open_journal: Open, destination: Path, clock: Clock) -> None:
    append(j, "a")
    j.store.backup(destination)

    info = open_journal(destination, readonly=True).admin.restored()

    assert info is not None
    assert (info.head, info.at, info.confirmed_at) == (1, START_TIME, None)
    assert len(info.restore_id) == 32
    assert j.admin.restored() is None


def test_backup_does_not_wait_for_running_effect(j: Journal, destination: Path) -> None:
    blocker = BlockingStub()
    running = threading.Thread(target=lambda: journal_effect(j, blocker))
    running.start()
    blocker.wait_until_entered()

    assert j.store.backup(destination) == 1

    blocker.open()
    running.join()
    assert phases(j, "k") == ["intent", "accepted"]


def journal_effect(j: Journal, run: Any) -> None:
    j.effect("k", run=run, reconcile=unused())


@pytest.mark.slow
def test_backup_during_concurrent_writes_is_consistent(
    j: Journal, open_journal: Open, start_peer: Callable[..., Peer], tmp_path: Path
) -> None:
    peers = [start_peer("flood") for _ in range(4)]
    for peer in peers:
        peer.expect("opened")
    heads = []
    for number in range(5):
        heads.append(j.store.backup(tmp_path / f"{number}"))
        wait_until(lambda: j.head() > heads[-1])
    for peer in peers:
        peer.kill()

    assert heads == sorted(heads)
    for number, head in enumerate(heads):
        restored_journal = open_journal(tmp_path / f"{number}", readonly=True)
        assert restored_journal.head() == head
        assert list(restored_journal.store.verify()) == []


@pytest.mark.parametrize("name", ["", "inside"])
def test_backup_into_the_journal_itself_is_rejected(j: Journal, path: Path, name: str) -> None:
    before = sorted(path.iterdir())

    with pytest.raises(ValueError):
        j.store.backup(path / name)
    assert sorted(path.iterdir()) == before


def test_backup_rejects_existing_target_or_missing_parent(j: Journal, destination: Path) -> None:
    j.store.backup(destination)

    with pytest.raises(FileExistsError):
        j.store.backup(destination)
    with pytest.raises(FileNotFoundError):
        j.store.backup(destination.with_name("nowhere") / "copy")


def test_maintenance_methods_raise_after_close(j: Journal, destination: Path) -> None:
    j.close()

    for call in (
        lambda: j.store.backup(destination),
        j.admin.restored,
        lambda: j.admin.confirm_restored(actor="ann", reason="restored"),
        j.store.vacuum,
        j.store.reindex,
    ):
        with pytest.raises(JournalClosedError):
            call()
    assert not destination.exists()


# Restore


def test_each_restore_gets_a_new_id(j: Journal, open_journal: Open, tmp_path: Path) -> None:
    append(j, "a")
    j.store.backup(tmp_path / "backup")

    heads = [journal.restore(tmp_path / "backup", tmp_path / name, clock=lambda: 7_000) for name in ("one", "two")]

    info = [open_journal(tmp_path / name).admin.restored() for name in ("backup", "one", "two")]
    assert heads == [1, 1]
    assert all(isinstance(head, Cursor) for head in heads)
    assert len({one.restore_id for one in info if one is not None}) == 3
    assert [one.at for one in info if one is not None] == [START_TIME, to_datetime(7_000), to_datetime(7_000)]


def test_invalid_restore_creates_nothing(tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "data.mdb").write_bytes(b"no journal")

    with pytest.raises(FileNotFoundError):
        journal.restore(tmp_path / "nowhere", tmp_path / "new")
    with pytest.raises(journal.errors.UnsupportedFormatError):
        journal.restore(tmp_path / "other", tmp_path / "new")
    with pytest.raises(TypeError):
        journal.restore(tmp_path / "other", tmp_path / "new", clock=5)
    assert [found.name for found in tmp_path.iterdir()] == ["other"]


def test_opening_unconfirmed_copy_for_writing_logs_warning(
    j: Journal, open_journal: Open, destination: Path, copy: Copier
) -> None:
    append(j, "a")
    copy(j, destination)
    read, written, confirmed = RecordingLogger(), RecordingLogger(), RecordingLogger()

    open_journal(destination, readonly=True, logger=read).close()
    restored_journal = open_journal(destination, logger=written)
    restored_journal.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    restored_journal.close()
    open_journal(destination, logger=confirmed).close()

    info = [(line.level, line.event, line.values.get("head")) for line in written.lines]
    assert info == [
        ("warning", "journal_restored", 1),
        ("info", "journal_confirmed", 1),
        ("info", "operator_action", None),
    ]
    assert read.lines == confirmed.lines == []


# Effects in a copy


def test_effects_performed_after_backup_are_not_repeated(
    j: Journal, open_journal: Open, destination: Path, copy: Copier, provider: FileProvider
) -> None:
    keys = [("mail", number) for number in range(6)]

    def send(on: Journal, key: tuple[str, int]) -> Any:
        return on.effect(key, run=lambda: provider.deliver(key), reconcile=lambda: provider.find(key))

    for key in keys[:3]:
        send(j, key)
    copy(j, destination)
    for key in keys[3:]:
        send(j, key)
    j.close()
    restored_journal = open_journal(destination)
    restored_journal.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")

    vias = [send(restored_journal, key).via for key in keys]

    assert vias == ["run"] * 3 + ["reconcile"] * 3
    assert [len(provider.deliveries(key)) for key in keys] == [1] * 6
    assert [len(provider.lookups(key)) for key in keys] == [0] * 3 + [1] * 3


def test_new_effect_in_copy_is_held_until_confirmation(
    j: Journal, open_journal: Open, destination: Path, copy: Copier
) -> None:
    copy(j, destination)
    restored_journal = open_journal(destination)

    for reconcile in (unused(), None):
        with pytest.raises(EffectUnresolvedError) as caught:
            restored_journal.effect("a", run=unused(), reconcile=reconcile)
        assert (caught.value.reason, phases(restored_journal, "a")) == ("restored", [])

    restored_journal.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
    assert accept(restored_journal, "a") == Accepted("proof", "run")


def test_failed_reconcile_in_copy_is_retried(j: Journal, open_journal: Open, destination: Path, copy: Copier) -> None:
    copy(j, destination)
    restored_journal = open_journal(destination)
    restored_journal.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")

    with pytest.raises(EffectUnresolvedError) as caught:
        restored_journal.effect("a", run=unused(), reconcile=Stub(Boom("no route")))

    assert caught.value.reason == "reconcile-failed"
    assert phases(restored_journal, "a") == []
    assert restored_journal.effect("a", run=unused(), reconcile=Stub("a!")) == Accepted("a!", "reconcile")


def test_effect_that_failed_before_backup_is_reconciled(
    j: Journal, open_journal: Open, destination: Path, copy: Copier
) -> None:
    """The original journal may have retried it successfully after the backup."""
    leave_failed(j, "a")
    leave_open(j, "b")
    copy(j, destination)
    restored_journal = open_journal(destination)
    restored_journal.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")

    with pytest.raises(journal.EffectFailedError):  # This failure is newer than the backup.
        restored_journal.effect("b", run=Stub(NotPerformed("no")), reconcile=Stub(NotPerformed("no")))
    assert accept(restored_journal, "b") == Accepted("proof", "run")
    assert restored_journal.effect("a", run=unused(), reconcile=Stub("a!")) == Accepted("a!", "reconcile")


def test_run_effect_is_rejected_until_the_copy_is_confirmed(
    j: Journal, open_journal: Open, destination: Path, copy: Copier
) -> None:
    with pytest.raises(Boom):
        j.run_effect("known", Stub(Boom("boom")))
    copy(j, destination)
    restored_journal = open_journal(destination)
    head = restored_journal.head()

    for key in ("new", "known"):
        with pytest.raises(EffectUnresolvedError) as caught:
            restored_journal.run_effect(key, unused())
        assert (caught.value.key, caught.value.reason, restored_journal.head()) == (key, "restored", head)

    restored_journal.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert restored_journal.run_effect("known", lambda: 5) == 5
    assert restored_journal.run_effect("new", lambda: 6) == 6


def test_pruned_effect_stays_pruned_in_copy(j: Journal, open_journal: Open, destination: Path, copy: Copier) -> None:
    j.run_effect("k", lambda: 1)
    j.store.prune_effects(older_than=timedelta(0))
    copy(j, destination)
    restored_journal = open_journal(destination)

    with pytest.raises(EffectPrunedError):
        restored_journal.run_effect("k", unused())
    restored_journal.append("s", 1, op_id="1")
    settled = restored_journal.recover(0, intents=lambda _: [Intent("k", unused())])
    assert (settled.reused, settled.stopped) == (1, None)


def test_copy_does_not_wait_for_owner_in_original_journal(
    j: Journal, open_journal: Open, destination: Path, copy: Copier
) -> None:
    blocker = BlockingStub()
    running = threading.Thread(target=lambda: journal_effect(j, blocker))
    running.start()
    blocker.wait_until_entered()
    copy(j, destination)
    restored_journal = open_journal(destination, wait_timeout=60.0)
    restored_journal.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")

    assert restored_journal.effect("k", run=unused(), reconcile=Stub("theirs")) == Accepted("theirs", "reconcile")

    blocker.open()
    running.join()


def test_copy_reuses_steps_and_settled_effects(j: Journal, open_journal: Open, destination: Path, copy: Copier) -> None:
    accept(j, "k", "proof")
    j.step("s", lambda: 1)
    copy(j, destination)
    restored_journal = open_journal(destination)

    assert restored_journal.effect("k", run=unused(), reconcile=unused()) == Accepted("proof", "run")
    assert restored_journal.step("s", unused()) == 1
    assert restored_journal.step("t", lambda: 2) == 2


@pytest.mark.parametrize("concurrency", [1, 3])
def test_recovery_of_unconfirmed_copy_accepts_and_runs_no_new_effect(
    j: Journal, open_journal: Open, destination: Path, provider: FileProvider, concurrency: int
) -> None:
    for number in range(4):
        append(j, f"{number}")
    j.store.backup(destination)
    for number in range(2):
        provider.deliver(("mail", number))
    restored_journal = open_journal(destination)

    def prove(key: tuple[str, int]) -> int:
        found = provider.find(key)
        if found is None:
            raise NotPerformed("they have nothing")
        return found

    def intents(committed: Any) -> list[Intent]:
        number = int(committed.op_id)
        if number == 3:
            return [Intent("nobody", unused())]
        key = ("mail", number)
        return [Intent(key, lambda: provider.deliver(key), reconcile=lambda: prove(key))]

    settled = restored_journal.recover(0, intents=intents, concurrency=concurrency)

    assert settled == 0
    assert (settled.reconciled, settled.ran) == (0, 0)
    assert settled.stopped is not None
    assert (settled.stopped.reason, settled.stopped.key) == ("unresolved", ("mail", 0))
    assert [len(provider.deliveries(("mail", number))) for number in range(3)] == [1, 1, 0]


# Confirmation


@pytest.mark.parametrize("concurrency", [1, 3])
def test_recovery_after_confirmation_looks_up_effects_of_earlier_operations(
    j: Journal, open_journal: Open, destination: Path, provider: FileProvider, clock: Clock, concurrency: int
) -> None:
    looked_up = []

    def find(key: str) -> Any:
        looked_up.append(key)
        return provider.find(key)

    def intents(committed: Any) -> list[Intent]:
        key = committed.op_id
        return [Intent(key, lambda: provider.deliver(key), reconcile=lambda: find(key), grace=30)]

    append(j, "unsent")
    append(j, "sent")
    j.store.backup(destination)
    provider.deliver("sent")
    restored_journal = open_journal(destination)
    append(restored_journal, "appended again")
    restored_journal.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
    restored_journal.close()
    restored_journal = open_journal(destination)

    early = restored_journal.recover(0, intents=intents, concurrency=concurrency)
    assert early.ran == 0
    assert "may still arrive" in str(early.stopped)
    append(restored_journal, "new")
    provider.deliver("appended again")  # The request of the lost process arrives late.
    clock.advance(30 * 10**9)
    settled = restored_journal.recover(0, intents=intents, concurrency=concurrency)

    assert (settled.ran, settled.stopped) == (2, None)
    assert "new" not in looked_up
    assert [len(provider.deliveries(key)) for key in ("unsent", "sent", "appended again", "new")] == [1, 1, 1, 1]


def test_open_effect_is_not_repeated_within_the_grace_period_after_a_restore(
    j: Journal, open_journal: Open, destination: Path, clock: Clock
) -> None:
    run = Stub(TimeoutError(), "sent")
    options: dict[str, Any] = {"run": run, "reconcile": Stub(NotPerformed()), "grace": 60}
    with pytest.raises(EffectUnresolvedError):
        j.effect("k", **options)
    clock.advance(1_000 * 10**9)
    j.store.backup(destination)  # The original may now send it again, and that request may arrive late.
    restored_journal = open_journal(destination)
    restored_journal.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")

    with pytest.raises(EffectUnresolvedError) as caught:
        restored_journal.effect("k", **options)
    assert (caught.value.reason, run.count) == ("too-early", 1)

    clock.advance(60 * 10**9)
    assert restored_journal.effect("k", **options) == Accepted("sent", "run")


@pytest.mark.parametrize("new_operations", [1, 10])
def test_cursor_from_before_a_restore_skips_no_operation(
    j: Journal, open_journal: Open, destination: Path, provider: FileProvider, new_operations: int
) -> None:
    def intents(committed: Any) -> list[Intent]:
        return [Intent(committed.op_id, lambda: provider.deliver(committed.op_id))]

    j.store.backup(destination)
    append(j, "lost")
    append(j, "also lost")
    cursor = j.recover(0, intents=intents)
    restored_journal = open_journal(destination)
    keys = [f"new {number}" for number in range(new_operations)]
    for key in keys:
        append(restored_journal, key)

    cursor = restored_journal.recover(cursor, intents=intents)
    restored_journal.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    restored_journal.recover(cursor, intents=intents)

    assert [len(provider.deliveries(key)) for key in keys] == [1] * new_operations


def test_compaction_after_a_restore_does_not_move_a_cursor_past_an_operation(
    j: Journal, open_journal: Open, destination: Path
) -> None:
    j.store.backup(destination)
    restored_journal = open_journal(destination)
    for number, stream in enumerate(["noise", "mails", "noise"]):
        restored_journal.append(stream, {}, op_id=str(number))
    restored_journal.store.compact("noise", restored_journal.head())

    with pytest.raises(CompactedCursorError):
        restored_journal.recover(1, intents=lambda _: [])


def test_confirmation_is_durable_and_idempotent(
    j: Journal, open_journal: Open, destination: Path, copy: Copier, clock: Clock
) -> None:
    copy(j, destination)
    restored_journal = open_journal(destination)
    at = clock.advance()

    restored_journal.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
    info = restored_journal.admin.restored()
    clock.advance()
    restored_journal.admin.confirm_restored(actor="ann", reason="restored")

    assert info is not None
    assert info.confirmed_at == to_datetime(at)
    assert restored_journal.admin.restored() == info
    assert accept(restored_journal, "a") == Accepted("proof", "run")
    restored_journal.close()
    again = open_journal(destination)
    assert again.admin.restored() == info
    assert again.run_effect("b", lambda: 1) == 1


def test_first_confirmation_is_refused_if_no_log_matches(j: Journal, open_journal: Open, destination: Path) -> None:
    j.store.backup(destination)
    restored_journal = open_journal(destination)

    with pytest.raises(ValueError, match="without_logs=True"):
        restored_journal.admin.confirm_restored(logs=destination.glob("*.log"), actor="ann", reason="restored")
    with pytest.raises(TypeError, match="without_logs"):
        restored_journal.admin.confirm_restored(without_logs="no", actor="ann", reason="restored")

    with pytest.raises(EffectUnresolvedError):
        accept(restored_journal, "a")


def test_confirming_original_journal_writes_nothing(j: Journal, open_journal: Open) -> None:
    append(j, "a")
    commits = j.store.stats().commits

    j.admin.confirm_restored(actor="ann", reason="restored")

    assert j.store.stats().commits == commits
    assert j.admin.restored() is None
    j.close()
    reader = open_journal(readonly=True)
    reader.admin.confirm_restored(actor="ann", reason="restored")


def test_readonly_handle_rejects_confirmation(j: Journal, open_journal: Open, destination: Path, copy: Copier) -> None:
    copy(j, destination)
    restored_journal = open_journal(destination, readonly=True)

    with pytest.raises(JournalUsageError):
        restored_journal.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")


@pytest.mark.slow
def test_confirmation_applies_to_already_open_handles(
    j: Journal, open_journal: Open, destination: Path, copy: Copier, start_peer: Callable[..., Peer]
) -> None:
    copy(j, destination)
    peer = start_peer("call", directory=destination, key="k", method="run_effect", run=["deliver"], wait=True)
    peer.expect("opened")

    open_journal(destination).admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    peer.send("go")

    assert peer.expect("accepted", "raised")["event"] == "accepted"


def test_backup_of_confirmed_copy_is_unconfirmed(j: Journal, open_journal: Open, tmp_path: Path) -> None:
    j.store.backup(tmp_path / "one")
    one = open_journal(tmp_path / "one")
    one.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    append(one, "a")

    one.store.backup(tmp_path / "two")

    info = open_journal(tmp_path / "two").admin.restored()
    assert isinstance(info, Restored)
    assert (info.head, info.confirmed_at) == (one.head(), None)
