"""An operator starts, stops and restores a mirror, and follows the printed advice."""

import contextlib
import os
import re
import shlex
import shutil
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb import locking
from journal._backends.lmdb.mirror import writer
from journal._base.support import files, system
from journal.errors import (
    CorruptRecordError,
    JournalBusyError,
    JournalFullError,
    JournalUnavailableError,
    JournalUsageError,
)
from tests.support.cli import run, run_json
from tests.support.interpreter import Interpreter
from tests.support.lmdb_files import flip, in_child
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub

pytestmark = pytest.mark.not_on("win32", reason="Windows has no mirror")

SHOP = Path("my shop")
MIRROR = Path("second disk")


@pytest.fixture(autouse=True)
def empty_disks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    MIRROR.mkdir()


@pytest.fixture
def service() -> Iterator[Interpreter]:
    with contextlib.closing(Interpreter()) as process:
        process.run(f"path = {str(SHOP.absolute())!r}")
        yield process


def sell(*items: str, path: Path = SHOP, mirror: Path | None = MIRROR) -> None:
    """Start the shop, take orders, and stop it."""
    with journal.open(path, mirror=mirror, create=True) as j:
        for item in items:
            j.append("orders", item, op_id=item[:20])


def orders(path: Path = SHOP) -> list[str]:
    with journal.open(path, readonly=True) as j:
        return [event.data for event in j.read("orders")]


def status(path: Path = SHOP) -> Any:
    return run_json("status", path)[0]


def refusal(reason: str, **locations: Any) -> str:
    """Return the error with which the shop fails to start."""
    with pytest.raises(JournalUnavailableError, match=reason) as caught:
        sell(**locations)
    assert not any("--lossless" in command for command in str(caught.value).split("`")[1::2])
    return str(caught.value)


def follow(advice: str, words: str, *more: str) -> str:
    """Run the first command in some advice that has these words, and return its output."""
    command = next(each for each in re.findall("`journal (.*?)`", advice) if words in each)
    return succeed(*shlex.split(command), *more)


def succeed(*arguments: object) -> str:
    result = run(*arguments)
    assert result.exit_code == 0, result.output
    return result.output


def fail(*arguments: object) -> str:
    result = run(*arguments)
    assert result.exit_code == 2, result.output
    return result.output


def replace(directory: Path, source: str) -> None:
    shutil.rmtree(directory)
    Path(source).rename(directory)


def unmount(directory: Path) -> None:
    directory.rename("unmounted")
    directory.mkdir()


def lose_and_restore() -> None:
    shutil.rmtree(SHOP)
    succeed("store", "restore", MIRROR, SHOP, "--lossless")


def contents(directory: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in directory.iterdir()}


# A lost journal


@pytest.mark.slow
def test_lossless_restore_keeps_events_and_effects_and_needs_no_confirmation() -> None:
    sell("book")
    with journal.open(SHOP) as j:  # The journal has the setting, so the option is not needed.
        j.run_effect("charge", lambda: "first")

    lose_and_restore()

    with journal.open(SHOP, mirror=MIRROR) as j:
        assert j.run_effect("charge", lambda: "second") == "first"
        assert j.run_effect("mail", lambda: "sent") == "sent"
    sell("pen")
    lose_and_restore()
    assert orders() == ["book", "pen"]
    assert not status()["needs_operator"]


def test_missing_volume_is_refused_and_the_advice_makes_an_unconfirmed_copy() -> None:
    sell("book")
    unmount(SHOP)
    before = contents(MIRROR)

    output = follow(refusal("it is missing, but its mirror exists"), "restore")

    assert "the mirror ends at" in output
    assert orders() == ["book"]
    assert status()["restore_unconfirmed"]
    assert contents(MIRROR) == before


def test_restart_with_both_volumes_missing_creates_no_journal() -> None:
    SHOP.mkdir()

    with pytest.raises(FileNotFoundError, match="journal init"):
        journal.open(SHOP, mirror=MIRROR)

    assert contents(SHOP) == contents(MIRROR) == {}
    succeed("init", SHOP)
    journal.open(SHOP, mirror=MIRROR).close()


def test_original_that_returns_after_a_takeover_can_neither_write_nor_stop_the_mirror() -> None:
    sell("book")
    unmount(SHOP)
    succeed("store", "restore", MIRROR, "new", "--lossless")
    replace(SHOP, "unmounted")

    assert refusal("another history").count("UTC") == 2
    assert "another history" in fail("store", "stop-mirror", SHOP)
    sell("pen", path=Path("new"))


def test_replaced_journal_cannot_stop_the_mirror_even_while_that_is_missing() -> None:
    sell("book")
    SHOP.rename("aside")
    succeed("store", "restore", MIRROR, SHOP, "--lossless")
    unmount(MIRROR)

    assert "belongs to" in fail("store", "stop-mirror", "aside")


def test_takeover_is_refused_while_an_original_exists_at_another_path() -> None:
    sell("book")
    assert "still exists" in fail("store", "restore", MIRROR, "new", "--lossless")
    sell("pen")

    shutil.copytree(MIRROR, "nightly")
    shutil.rmtree(SHOP)
    assert "still exists" in fail("store", "restore", "nightly", SHOP, "--lossless")


def test_takeover_is_refused_while_the_lost_journal_is_open_even_after_an_outage() -> None:
    with journal.open(SHOP, mirror=MIRROR, create=True) as j:
        unmount(MIRROR)
        with pytest.raises(JournalUnavailableError):
            j.append("orders", "book", op_id="book")
        replace(MIRROR, "unmounted")
        shutil.rmtree(SHOP)

        with pytest.raises(JournalBusyError):
            journal.restore(MIRROR, SHOP, lossless=True)


@pytest.mark.parametrize("name", ["mirror.0", "mirror.1"])
def test_writer_locks_each_file_against_other_hosts(name: str) -> None:
    """After a takeover, NFS would accept the old host's writes to a file that it had not locked."""
    with journal.open(SHOP, mirror=MIRROR, create=True), (MIRROR / name).open("rb") as file:
        assert not locking.lock_for_group(file.fileno(), 1)


def test_lossless_restore_needs_a_mirror_and_a_directory() -> None:
    sell("book")
    succeed("store", "backup", SHOP, "backup")

    assert "needs a mirror" in fail("store", "restore", "backup", "new", "--lossless")
    assert "needs a mirror" in fail("store", "restore", "--mark", SHOP, "--lossless")
    with pytest.raises(ValueError, match="a directory as its target"):
        journal.restore(MIRROR, "postgresql://host/shop", lossless=True)


def test_torn_last_commit_is_reported_by_verify_and_restore() -> None:
    sell("book", "last order")
    file = MIRROR / "mirror.0"
    file.write_bytes(file.read_bytes().replace(b"last order", bytes(10)))
    shutil.rmtree(SHOP)

    assert run("store", "verify", MIRROR).exit_code == 1
    assert "is incomplete" in succeed("store", "restore", MIRROR, SHOP, "--lossless")
    assert orders() == ["book"]
    succeed("store", "verify", MIRROR)


# Snapshots and copies


def roll_back(*lost: str) -> None:
    sell("book")
    shutil.copytree(SHOP, "snapshot")
    sell(*lost)
    replace(SHOP, "snapshot")


@pytest.mark.parametrize("stops_first", [False, True])
def test_snapshot_that_lacks_one_commit_gets_it_back(stops_first: bool) -> None:
    roll_back("pen")

    if stops_first:
        succeed("store", "stop-mirror", SHOP)
    sell(mirror=None)

    assert orders() == ["book", "pen"]


def test_older_snapshot_is_refused_until_the_mirror_is_restored() -> None:
    roll_back("pen", "ink")

    advice = refusal("lacks 2 commits", mirror=None)
    assert "lacks 2 commits" in status()["mirror_problem"]
    assert "lacks 2 commits" in fail("store", "stop-mirror", SHOP)

    SHOP.rename("aside")
    follow(advice, "restore", "--lossless")
    assert orders() == ["book", "pen", "ink"]


@pytest.mark.slow
def test_snapshot_that_gives_up_the_later_commits_waits_for_a_confirmation() -> None:
    roll_back("pen", "ink")

    output = follow(refusal("lacks 2 commits"), "--mark")

    assert "no longer has a mirror" in output
    assert status()["restore_unconfirmed"]
    refusal("needs an empty directory")


def test_snapshot_from_just_before_a_stop_is_refused() -> None:
    sell("book")
    shutil.copytree(SHOP, "snapshot")
    succeed("store", "stop-mirror", SHOP)
    sell("pen")
    replace(SHOP, "snapshot")

    refusal("it was stopped")
    assert "it was stopped" in status()["mirror_problem"]


@pytest.mark.slow
def test_copy_of_the_journal_never_changes_the_mirror() -> None:
    sell("book")
    staging = shutil.copytree(SHOP, Path("staging"))
    before = contents(MIRROR)

    refusal("its mirror belongs to", path=staging)
    assert "still exists" in fail("store", "start-mirror", staging, MIRROR)
    follow(fail("store", "stop-mirror", staging), "--mark")
    sell("test", path=staging, mirror=None)

    assert contents(MIRROR) == before


@pytest.mark.slow
def test_rehearsal_with_the_paths_of_production_cannot_use_its_mirror(service: Interpreter) -> None:
    sell("book")
    service.run("j = journal.open(path, create=True)")
    before = contents(MIRROR)
    unmount(SHOP)  # The container has its own volume at this path.

    assert "another process" in fail("store", "restore", MIRROR, SHOP, "--lossless")
    follow(refusal("its mirror exists"), "restore")
    refusal("needs an empty directory")
    replace(SHOP, shutil.copytree("unmounted", "snapshot"))
    with pytest.raises(JournalBusyError):
        sell("test")
    assert "another process" in fail("store", "stop-mirror", SHOP)

    assert contents(MIRROR) == before


@pytest.mark.parametrize("loses_journal", [False, True])
def test_nightly_copy_of_the_mirror_at_its_old_path_is_not_trusted(loses_journal: bool) -> None:
    sell("book")
    shutil.copytree(MIRROR, "nightly")
    sell("pen")
    replace(MIRROR, "nightly")

    if loses_journal:
        shutil.rmtree(SHOP)
        follow(refusal("its mirror exists"), "restore")
        assert status()["restore_unconfirmed"]
    else:
        follow(refusal("the commits after .* are missing"), "stop-mirror")
        sell("ink")
        assert orders() == ["book", "pen", "ink"]


@pytest.mark.slow
def test_journal_from_an_old_backup_needs_a_new_mirror_which_then_protects_it() -> None:
    sell("monday")
    succeed("store", "backup", SHOP, "backup")
    sell("tuesday")
    shutil.rmtree(SHOP)
    succeed("store", "restore", "backup", SHOP)
    succeed("store", "confirm-restored", SHOP, "--without-logs", "--reason", "back to Monday")

    refusal("needs an empty directory")
    unmount(MIRROR)
    sell("wednesday")
    lose_and_restore()

    assert orders() == ["monday", "wednesday"]
    assert not status()["restore_unconfirmed"]


# Stopping


def stop_while_unmounted() -> None:
    sell("book")
    unmount(MIRROR)
    assert "could not mark" in follow(refusal("cannot be used"), "stop-mirror")
    sell("pen")
    assert contents(MIRROR) == {}
    replace(MIRROR, "unmounted")


@pytest.mark.slow
def test_stopped_mirror_stays_stopped_when_its_disk_returns(caplog: pytest.LogCaptureFixture) -> None:
    stop_while_unmounted()

    sell("ink")

    assert re.search("mirror_ineffective .* is stopped", caplog.text)
    assert "was stopped" in fail("store", "restore", MIRROR, "new", "--lossless")
    result = run("status", SHOP)
    assert result.exit_code == 1
    assert "needs an empty directory" in fail("store", "start-mirror", SHOP, MIRROR)
    unmount(MIRROR)
    follow(result.output, "start-mirror")
    lose_and_restore()
    assert orders() == ["book", "pen", "ink"]


def test_advice_for_a_lost_journal_does_not_trust_a_mirror_that_was_stopped_unnoticed() -> None:
    stop_while_unmounted()
    shutil.rmtree(SHOP)

    follow(refusal("only if the service wrote nothing after"), "restore")

    assert status()["restore_unconfirmed"]


@pytest.mark.slow
@pytest.mark.parametrize("can_start_threads", [True, False])
def test_writer_continues_after_a_stop_if_closing_hangs_or_no_thread_can_start(
    service: Interpreter, can_start_threads: bool
) -> None:
    server_is_up = threading.Event()
    real_close = os.close

    def close(descriptor: int) -> None:
        is_mirror = os.path.samestat(os.fstat(descriptor), (MIRROR / "mirror.0").stat())
        real_close(descriptor)
        if is_mirror:
            assert server_is_up.wait(TIMEOUT_SECONDS), "the writer has waited for the stopped mirror"

    with journal.open(SHOP, mirror=MIRROR, create=True) as j, pytest.MonkeyPatch.context() as patch:
        service.run("from tests.support.cli import run; assert run('store', 'stop-mirror', path).exit_code == 0")
        if can_start_threads:
            patch.setattr(os, "close", close)
        else:
            patch.setattr(threading.Thread, "start", Stub(RuntimeError("can't start new thread")))

        j.append("orders", "book", op_id="1")

        server_is_up.set()
    assert orders() == ["book"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "use_mirror",
    [
        pytest.param(sell, id="open"),
        pytest.param(lambda: succeed("store", "stop-mirror", SHOP, "--forget"), id="forget"),
        pytest.param(lambda: succeed("store", "start-mirror", SHOP, MIRROR), id="start"),
    ],
)
def test_process_that_waits_for_a_stopped_mirror_does_not_block_writers(
    service: Interpreter, monkeypatch: pytest.MonkeyPatch, use_mirror: Callable[[], object]
) -> None:
    sell("book")
    succeed("store", "stop-mirror", SHOP)
    unmount(MIRROR)
    service.run("j = journal.open(path, wait_timeout=0)")
    server = BlockingStub(None)

    def ask_server(call: Callable[..., object], path: object, **options: object) -> object:
        if MIRROR.name in str(path):
            server()
        return call(path, **options)

    for name in ("lstat", "statvfs"):
        monkeypatch.setattr(os, name, partial(ask_server, getattr(os, name)))
    waiting = BackgroundCall(use_mirror)
    server.wait_until_entered()
    try:
        service.run("j.append('orders', 'pen', op_id='pen')")
    finally:
        server.open()
        waiting.result()

    assert orders() == ["book", "pen"]


def test_stopped_mirror_is_only_a_backup() -> None:
    sell("book")
    succeed("store", "stop-mirror", SHOP)
    sell("pen")
    shutil.rmtree(SHOP)

    assert "is stopped" in succeed("store", "verify", MIRROR)
    follow(fail("store", "restore", MIRROR, SHOP, "--lossless"), "restore")

    assert orders() == ["book"]
    assert status()["restore_unconfirmed"]


@pytest.mark.slow
def test_snapshot_from_a_time_when_the_mirror_was_stopped_is_refused() -> None:
    stop_while_unmounted()
    shutil.copytree(SHOP, "snapshot")
    unmount(MIRROR)
    succeed("store", "start-mirror", SHOP, MIRROR)
    sell("ink")
    replace(SHOP, "snapshot")

    advice = refusal("is stopped, but .* has another history")

    SHOP.rename("aside")
    follow(advice, "restore", "--lossless")
    assert orders() == ["book", "pen", "ink"]


def test_rollback_that_was_stopped_without_the_mirror_is_refused_when_that_returns() -> None:
    roll_back("pen", "ink")
    unmount(MIRROR)
    succeed("store", "stop-mirror", SHOP)
    replace(MIRROR, "unmounted")

    refusal("another history")


def test_forgetting_marks_a_mirror_that_has_returned() -> None:
    stop_while_unmounted()

    succeed("store", "stop-mirror", SHOP, "--forget")

    assert "was stopped" in fail("store", "restore", MIRROR, "new", "--lossless")


def test_moved_journal_can_stop_a_mirror_that_is_behind() -> None:
    sell("book")
    shutil.copytree(MIRROR, "nightly")
    sell("pen")
    replace(MIRROR, "nightly")
    path = SHOP.rename("moved shop")

    succeed("store", "stop-mirror", path)

    sell("ink", path=path)


def test_corrupt_record_stays_intact_in_the_mirror_through_further_commits_and_a_stop() -> None:
    sell("a book that has a long title", "pen")
    flip(SHOP, b"long title", 0)

    with journal.open(SHOP) as j, pytest.raises(CorruptRecordError):
        j.store.vacuum()  # This begins a new copy in the other file.
    sell("ink")
    assert "corrupt entry" in status()["mirror_problem"]
    succeed("store", "stop-mirror", SHOP)
    succeed("store", "restore", MIRROR, "new")

    assert orders(Path("new")) == ["a book that has a long title", "pen", "ink"]


def test_corrupt_key_does_not_turn_the_mirror_off() -> None:
    sell("book")
    flip(SHOP, b"\x01mirror", -1, mask=1)

    with pytest.raises(CorruptRecordError, match="mirror setting"):
        sell("pen", mirror=None)


def test_move_and_reindex_need_the_mirror_to_be_forgotten() -> None:
    sell("book")
    succeed("store", "stop-mirror", SHOP)

    with journal.open(SHOP) as j, pytest.raises(JournalUsageError, match="--forget"):
        j.store.reindex()
    advice = fail("store", "move", SHOP, "new")
    assert not Path("new").exists()

    follow(advice, "--forget")
    assert status()["mirror_problem"] is None
    succeed("store", "move", SHOP, "new")


# Starting


@pytest.mark.slow
def test_running_service_obeys_a_start_a_stop_and_another_start(service: Interpreter) -> None:
    service.run("j = journal.open(path, create=True); j.append('orders', 'book', op_id='1')")

    assert "same device" in succeed("store", "start-mirror", SHOP, MIRROR)
    service.run("j.append('orders', 'pen', op_id='2')")
    succeed("store", "stop-mirror", SHOP, "--forget")
    unmount(MIRROR)
    service.run("j.append('orders', 'ink', op_id='3')")
    succeed("store", "start-mirror", SHOP, MIRROR)
    service.run("j.append('orders', 'map', op_id='4'); j.close()")

    lose_and_restore()
    assert orders() == ["book", "pen", "ink", "map"]


@pytest.mark.slow
def test_killed_first_copy_is_reported_and_can_be_finished(service: Interpreter) -> None:
    items = [f"{number} {'x' * 300_000}" for number in range(12)]
    sell(*items, mirror=None)
    service.run("j = journal.open(path)")

    def start_and_die() -> None:
        copy_step = writer.MirrorWriter.copy_step

        def copy_and_die(*arguments: Any) -> None:
            copy_step(*arguments)
            os._exit(0)

        pytest.MonkeyPatch().setattr(writer.MirrorWriter, "copy_step", copy_and_die)
        run("store", "start-mirror", SHOP, MIRROR)

    in_child(start_and_die)
    service.run("j.append('orders', 'pen', op_id='pen'); j.close()")

    assert "first copy" in fail("store", "restore", MIRROR, "new")
    follow(status()["mirror_problem"], "start-mirror")
    lose_and_restore()
    assert orders() == [*items, "pen"]


@pytest.mark.needs("root")
def test_start_refuses_a_file_of_another_user_but_not_of_the_journals_owner() -> None:
    if os.geteuid():
        pytest.skip("only root can change a file's owner")
    sell("book", mirror=None)
    (MIRROR / "mirror.1").touch()
    os.chown(MIRROR / "mirror.1", 1234, -1)

    assert "another user (ID 1234)" in fail("store", "start-mirror", SHOP, MIRROR)
    refusal("another user")

    assert not any(contents(MIRROR).values())
    os.chown(SHOP / "data.mdb", 1234, -1)  # Now mirror.0 belongs to the caller, and mirror.1 to the service.
    succeed("store", "start-mirror", SHOP, MIRROR)


def test_start_on_a_small_disk_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    sell("book", mirror=None)
    monkeypatch.setattr(files, "free_bytes", lambda _: 1_000_000)

    with pytest.raises(JournalFullError):
        sell()

    assert contents(MIRROR) == {}
    assert status()["mirror_problem"] is None


def test_moves_of_both_directories_are_refused_until_they_are_recorded() -> None:
    sell("book")
    path = SHOP.rename("moved shop")
    follow(refusal("belongs to", path=path), "start-mirror")
    mirror = MIRROR.rename("third disk")
    follow(refusal("its mirror is", path=path, mirror=mirror), "start-mirror")

    sell("pen", path=path, mirror=mirror)

    succeed("store", "restore", mirror, "new")
    assert orders(Path("new")) == ["book", "pen"]


def test_second_mirror_needs_the_first_to_be_stopped() -> None:
    sell("book")
    Path("third disk").mkdir()

    follow(fail("store", "start-mirror", SHOP, "third disk"), "stop-mirror")

    succeed("store", "start-mirror", SHOP, "third disk")


@pytest.mark.parametrize(
    "path, mirror, error, message",
    [
        ("shop", "missing", JournalUnavailableError, "does not exist"),
        ("shop", "photos", JournalUnavailableError, "needs an empty directory"),
        ("shop", "shop/mirror", ValueError, "overlaps"),
        (MIRROR / "shop", MIRROR, ValueError, "overlaps"),
        ("shop", True, TypeError, "mirror must be a str"),
        ("shop", "s3://bucket", ValueError, "mirror must be a directory"),
        (":memory:", MIRROR, ValueError, "journal in a directory"),
        ("postgresql://host/shop", MIRROR, ValueError, "standby"),
    ],
)
def test_unsuitable_mirror_is_refused_before_the_journal_is_created(
    path: Any, mirror: Any, error: type[Exception], message: str
) -> None:
    Path("photos/2026").mkdir(parents=True)

    with pytest.raises(error, match=message):
        journal.open(path, mirror=mirror, create=True)

    assert not Path(path).exists()


def test_platform_without_the_locks_refuses_the_option(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "SEES_SHARED_LOCKS", False)

    with pytest.raises(JournalUsageError, match="on this platform"):
        sell()
