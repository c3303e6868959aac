"""Full and read-only file systems, using a real tmpfs mount."""

import contextlib
import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

import journal
from journal import Accepted, current_attempt
from journal.errors import JournalFullError, JournalUnavailableError
from tests.faults.crash.support.renewals import MOMENTS, renew_despite_full_disk
from tests.faults.crash.support.service import lmdb_of
from tests.faults.powerloss.commands import WALLETS, pay
from tests.support.club import Club
from tests.support.lines import append_line, read_lines
from tests.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until

PROCESSES = 4
SMALL, LARGE = "size=2m", "size=8m"

pytestmark = [pytest.mark.needs("root")]


def mount(*arguments: str) -> None:
    subprocess.run(["mount", *arguments], check=True, capture_output=True)


@pytest.fixture
def disk(tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """Mount a 2 MiB tmpfs."""
    mount_point = tmp_path / "disk"
    mount_point.mkdir()
    try:
        mount("-t", "tmpfs", "-o", SMALL, "none", str(mount_point))
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"cannot mount a tmpfs: {error}")
    yield mount_point
    subprocess.run(["umount", "-l", str(mount_point)], check=True, capture_output=True)


@pytest.fixture
def outside(tmp_path: pathlib.Path) -> pathlib.Path:
    """Return a directory outside the small disk, for recording deliveries and acknowledgements."""
    return tmp_path


def work(path: pathlib.Path, outside: pathlib.Path, name: str) -> int:
    """Run effects and append until the disk is full. Return the number of completed iterations."""
    count = 0
    with journal.open(path, create=True, _map_size=2**20) as j:
        send_to_parent("open")
        receive_from_parent()
        with contextlib.suppress(JournalFullError):
            while True:
                key = (name, count)

                def run(key: tuple[str, int] = key) -> str:
                    append_line(outside / "ran", list(key))
                    return f"m-{key[1]}"

                outcome = j.effect(key, run=run, reconcile=unexpected_reconcile)
                assert outcome == Accepted(f"m-{count}", "run")
                append_line(outside / "settled", list(key))
                j.append_across([(name, str(count), "x"), ("shared", f"{name}/{count}", "x" * 3_000)])
                append_line(outside / "appended", [name, str(count)])
                count += 1
    return count


def unexpected_reconcile() -> None:
    raise AssertionError(f"{current_attempt().key} was reconciled, so its outcome had not been recorded")


def inspect_journal(path: pathlib.Path, *, readonly: bool) -> tuple[list[tuple[str, str]], dict[str, Any], list[str]]:
    """Return the operations, the phase of each effect and the problems found by `verify`."""
    with journal.open(path, create=True, readonly=readonly) as j:
        operations = [(c.stream, c.op_id) for c in j.read()]
        phases = {repr(record.key): record.phase for record in j.effects()}
        return operations, phases, [finding.problem for finding in j.store.verify()]


def check(path: pathlib.Path, outside: pathlib.Path, processes: Processes) -> None:
    """Check that acknowledged writes survived, none is partial, and every effect ran once and has an outcome."""
    for readonly in (True, False):
        operations, phases, problems = processes.run(inspect_journal, path, readonly=readonly)
        ran = [repr(tuple(key)) for key in read_lines(outside / "ran")]
        settled = [repr(tuple(key)) for key in read_lines(outside / "settled")]
        assert problems == []
        assert {(stream, op_id) for stream, op_id in read_lines(outside / "appended")} <= set(operations)
        assert operations[1::2] == [("shared", f"{name}/{count}") for name, count in operations[::2]]
        assert len(ran) == len(set(ran))
        assert set(settled) <= set(ran)
        assert set(ran) == set(phases)
        assert set(phases.values()) == {"accepted"}


def test_processes_that_fill_a_disk_lose_no_outcome(
    processes: Processes, disk: pathlib.Path, outside: pathlib.Path
) -> None:
    """Each process gets `JournalFullError`, and work resumes when the disk is enlarged."""
    path = disk / "journal"
    for size in (SMALL, LARGE):
        mount("-o", f"remount,{size}", str(disk))
        workers = [processes.start(work, path, outside, f"{size}-{index}") for index in range(PROCESSES)]
        for worker in workers:
            assert worker.receive() == "open"
        for worker in workers:
            worker.send("go")

        counts = [worker.value() for worker in workers]

        assert sum(counts) > 50
        check(path, outside, processes)


def pay_until_full(path: pathlib.Path, name: str) -> int:
    """Return the number of commands that succeeded."""
    count = 0
    with journal.open(path, create=True, _map_size=2**20) as j, contextlib.suppress(JournalFullError):
        send_to_parent("open")
        receive_from_parent()
        while True:
            pay(j, f"{name}/{count}")
            count += 1
    return count


def test_commands_that_fill_a_disk_keep_their_keys(processes: Processes, disk: pathlib.Path) -> None:
    workers = [processes.start(pay_until_full, disk / "journal", str(index)) for index in range(PROCESSES)]
    for worker in workers:
        assert worker.receive() == "open"
    for worker in workers:
        worker.send("go")
    counts = [worker.value() for worker in workers]
    mount("-o", f"remount,{LARGE}", str(disk))

    with journal.open(disk / "journal", create=True) as j:
        assert len(list(j.read())) == len(WALLETS) * sum(counts) > 0
        for index, count in enumerate(counts):
            for number in range(count + 1):
                assert [event.repeated for event in pay(j, f"{index}/{number}")] == [number < count] * len(WALLETS)
        assert list(j.store.verify()) == []


@pytest.mark.parametrize("moment", MOMENTS)
def test_full_disk_loses_no_timer_or_compensation(
    processes: Processes, disk: pathlib.Path, outside: pathlib.Path, moment: str
) -> None:
    processes.run(renew_despite_full_disk, Club(outside), disk / "journal", disk, moment)


@pytest.mark.parametrize("by", ["backup", "restore"])
def test_backup_and_restore_can_target_a_mount_point(disk: pathlib.Path, outside: pathlib.Path, by: str) -> None:
    """A directory cannot be renamed onto a mount point or across file systems."""
    with journal.open(outside / "journal", create=True) as j:
        j.append("s", 1, op_id="1")
        if by == "backup":
            assert j.store.backup(disk) == 1
    if by == "restore":
        assert journal.restore(outside / "journal", disk) == 1

    assert [path.name for path in disk.iterdir()] == ["data.mdb"]
    assert inspect_journal(disk, readonly=False) == ([("s", "1")], {}, [])


def write_to_readonly(path: pathlib.Path) -> list[str]:
    """Try to append through a read-only and a writable handle. Return a trace of the results."""
    raised = []
    for options in ({"readonly": True}, {}):
        try:
            with journal.open(path, create=True, **options) as j:
                raised.append(f"opened with {[c.op_id for c in j.read()]}")
                j.append("s", 2, op_id="2")
        except (journal.JournalError, OSError) as error:
            raised.append(type(error).__name__)
    return raised


def create(path: pathlib.Path) -> None:
    with journal.open(path, create=True) as j:
        j.append("s", 1, op_id="1")


@pytest.mark.parametrize("was_open", [True, False])
def test_readonly_file_system_is_rejected_but_can_be_restored_from(
    processes: Processes, disk: pathlib.Path, outside: pathlib.Path, was_open: bool
) -> None:
    """This holds with or without a lock file, and no file changes."""
    path = disk / "journal"
    processes.run(create, path)
    if not was_open:
        (path / "lock.mdb").unlink()
    before = {file.name: file.read_bytes() for file in path.iterdir()}
    mount("-o", "remount,ro", str(disk))

    raised = processes.run(write_to_readonly, path)

    assert raised == ["PermissionError", "OSError"]
    with pytest.raises(PermissionError):
        journal.verify(path)
    assert journal.restore(path, outside / "copy") == 1
    assert {file.name: file.read_bytes() for file in path.iterdir()} == before


def serve(path: pathlib.Path) -> None:
    with journal.open(path, create=True) as j:
        send_to_parent(j.head())
        receive_from_parent()


def test_reader_on_readonly_mount_is_rejected_while_a_writer_is_open(
    processes: Processes, disk: pathlib.Path, outside: pathlib.Path
) -> None:
    """The reader cannot register in the lock file, so the writer could overwrite the pages that it reads."""
    path, readonly_mount = disk / "journal", outside / "mounted"
    processes.run(create, path)
    readonly_mount.mkdir()
    mount("--bind", str(disk), str(readonly_mount))
    try:
        mount("-o", "remount,ro,bind", str(readonly_mount))
        service = processes.start(serve, path)
        assert service.receive() == 1
        with pytest.raises(PermissionError, match="write access"):
            journal.open(readonly_mount / "journal", readonly=True, wait_timeout=0.1)
        service.send("end")
        service.wait()
    finally:
        subprocess.run(["umount", "-l", str(readonly_mount)], check=True, capture_output=True)


def fill(disk: pathlib.Path) -> None:
    with contextlib.suppress(OSError), (disk / "filler").open("wb", buffering=0) as filler:
        while filler.write(bytes(4_096)):
            pass


def try_create(path: pathlib.Path) -> bool:
    try:
        create(path)
    except JournalFullError:
        return False
    return True


def test_creation_on_nearly_full_disk_succeeds_or_raises_full_error(processes: Processes, disk: pathlib.Path) -> None:
    """Writing to a mapped page that the disk has not allocated would raise SIGBUS instead."""
    fill(disk)
    rejected = 0
    while not processes.run(try_create, disk / "journal"):
        rejected += 1
        shutil.rmtree(disk / "journal")
        os.truncate(disk / "filler", (disk / "filler").stat().st_size - 4_096)

    assert rejected > 3
    assert processes.run(inspect_journal, disk / "journal", readonly=False) == ([("s", "1")], {}, [])


def read_by_many(path: pathlib.Path, count: int) -> int:
    """Read while `count` other read transactions each hold a slot in the lock file."""
    with journal.open(path, readonly=True) as j, contextlib.ExitStack() as readers:
        environment = lmdb_of(j)
        for _ in range(count):
            readers.enter_context(environment.begin())
        return sum(1 for _ in j.read())


def test_new_reader_slots_work_on_a_full_disk(processes: Processes, disk: pathlib.Path) -> None:
    """With a sparse lock file, using a new slot would raise SIGBUS."""
    path = disk / "journal"
    processes.run(create, path)
    fill(disk)

    assert processes.run(read_by_many, path, 500) == 1


def test_backup_on_a_full_disk_opens_once_there_is_space(processes: Processes, disk: pathlib.Path) -> None:
    """There is no space to create a lock file, which must not be reported as corruption."""
    path = disk / "journal"
    with journal.open(path, create=True) as j:
        j.append("s", 1, op_id="1")
        j.store.backup(disk / "backup")
    fill(disk)

    with pytest.raises(JournalFullError):
        journal.open(disk / "backup", readonly=True)
    with pytest.raises(JournalFullError):
        journal.verify(disk / "backup")
    with pytest.raises(JournalFullError):
        journal.open(disk / "backup")

    (disk / "filler").unlink()
    assert processes.run(inspect_journal, disk / "backup", readonly=False) == ([("s", "1")], {}, [])


def verify(path: pathlib.Path) -> list[journal.values.Finding]:
    return list(journal.verify(path))


def test_mirror_moves_to_a_replacement_disk_with_equal_inode_numbers(disk: pathlib.Path, outside: pathlib.Path) -> None:
    mount("-o", f"remount,{LARGE}", str(disk))
    path = outside / "journal"
    with journal.open(path, mirror=disk, create=True) as j:
        j.append("orders", {}, op_id="before")
        copies = {file: file.read_bytes() for file in sorted(disk.iterdir())}
        subprocess.run(["umount", "-l", str(disk)], check=True)
        mount("-t", "tmpfs", "-o", LARGE, "none", str(disk))
        for file, content in copies.items():  # Each tmpfs numbers its files in the order of their creation.
            file.write_bytes(content)
        j.append("orders", {}, op_id="after")

    shutil.rmtree(path)
    journal.restore(disk, path, lossless=True)

    with journal.open(path) as j:
        assert [event.op_id for event in j.read("orders")] == ["before", "after"]


def test_running_effects_store_their_outcomes_on_a_full_mirror(disk: pathlib.Path, outside: pathlib.Path) -> None:
    mount("-o", f"remount,{LARGE}", str(disk))
    sends = [BlockingStub("m" * 1000) for _ in range(32)]
    with journal.open(outside / "journal", mirror=disk, create=True) as j:
        calls = [BackgroundCall(partial(j.effect, ("mail", index), run=send)) for index, send in enumerate(sends)]
        for send in sends:
            send.wait_until_entered()
        fill_mirror(j, disk)
        for send, call in zip(sends, calls, strict=True):  # Separate commits need the most space.
            send.open()
            assert call.result() == Accepted("m" * 1000, "run")
        assert j.admin.status().mirror_problem

        (disk / "ballast").unlink()
        j.append("orders", {}, op_id="after")


def test_consumer_continues_when_a_full_mirror_has_room_again(disk: pathlib.Path, outside: pathlib.Path) -> None:
    mount("-o", f"remount,{LARGE}", str(disk))
    sends = {f"order-{number}": BlockingStub("sent") for number in range(40)}

    def intents(event: journal.Committed) -> Iterator[journal.Intent]:
        if event.stream in sends:
            yield journal.Intent(event.effect_key("mail"), sends[event.stream])

    with journal.open(outside / "journal", mirror=disk, create=True) as j:
        *_, last = j.append_across([(order, "placed", {}) for order in sends])
        with j.consumer("mails", intents=intents, start="beginning", concurrency=32):
            wait_until(lambda: sum(send.count for send in sends.values()) == 32)
            fill_mirror(j, disk)
            for send in sends.values():
                send.open()
            wait_until(lambda: [record.phase for record in j.effects()] == ["accepted"] * 32)

            (disk / "ballast").unlink()
            j.wait_for_cursor("mails", last.position, timeout=TIMEOUT_SECONDS)
        assert [record.phase for record in j.effects()] == ["accepted"] * 40
    assert [send.count for send in sends.values()] == [1] * 40


def test_read_only_mirror_counts_as_an_outage(disk: pathlib.Path, outside: pathlib.Path) -> None:
    mount("-o", f"remount,{LARGE}", str(disk))
    with journal.open(outside / "journal", mirror=disk, create=True) as j:
        j.append("orders", {}, op_id="before")

    mount("-o", "remount,ro", str(disk))
    with pytest.raises(JournalUnavailableError):
        journal.open(outside / "journal", mirror=disk)

    mount("-o", "remount,rw", str(disk))
    with journal.open(outside / "journal", mirror=disk) as j:
        assert j.append("orders", {}, op_id="after").sequence == 2


def fill_mirror(j: journal.Journal, disk: pathlib.Path) -> None:
    """Take the disk's free space, and then the space that the mirror's files have left for new work."""
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free))
    for size in (50_000, 2_000, 1):
        with pytest.raises(JournalFullError):
            for number in range(1_000):
                j.append("filler", "x" * size, op_id=f"{size}-{number}")
