"""A full disk, simulated with `RLIMIT_FSIZE`."""

import sys
import threading
import uuid
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import pytest

from journal import Accepted, Committed, EffectUnresolvedError, Intent, Journal, Transaction
from journal._backends.lmdb.headroom import OUTCOME_BYTES
from journal.errors import JournalFullError
from tests.support.journals import accept, leave_open
from tests.support.platforms import needs_rlimit
from tests.support.stubs import Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall

if sys.platform != "win32":
    import resource

pytestmark = [pytest.mark.lmdb, pytest.mark.slow, needs_rlimit]

IN_FLIGHT = 64


class Disk:
    def __init__(self) -> None:
        self._before = resource.getrlimit(resource.RLIMIT_FSIZE)

    def allow(self, size: int) -> None:
        resource.setrlimit(resource.RLIMIT_FSIZE, (size, self._before[1]))

    def allow_all(self) -> None:
        resource.setrlimit(resource.RLIMIT_FSIZE, self._before)


@pytest.fixture
def disk() -> Iterator[Disk]:
    limiter = Disk()
    yield limiter
    limiter.allow_all()


def fill(j: Journal) -> list[str]:
    appended: list[str] = []
    for size in (100_000, 5_000, 10):
        while True:
            op_id = f"{threading.get_ident()}-{size}-{len(appended)}"
            try:
                j.append("filler", "x" * size, op_id=op_id)
            except JournalFullError:
                break
            appended.append(op_id)
            assert len(appended) < 100_000
    return appended


def fill_disk(j: Journal, disk: Disk, free_bytes: int = 1024 * 1024) -> list[str]:
    """Limit the growth of the data file, fill it, and return the IDs that were appended."""
    accept(j, "before", "m-0")
    disk.allow(j.store.stats().file_bytes + free_bytes)
    return fill(j)


@pytest.mark.parametrize("free_bytes", [0, 1, 100, 4095, 4096, 4097, 50_000, 1024 * 1024])
@pytest.mark.no_mirror(reason="the limit on file sizes would fill the mirror before the journal")
def test_full_disk_rejects_writes_and_allows_reads(j: Journal, disk: Disk, free_bytes: int) -> None:
    appended = fill_disk(j, disk, free_bytes)
    run = unused()

    for _ in range(2):
        with pytest.raises(JournalFullError):
            j.effect("new", run=run, reconcile=unused())
        with pytest.raises(JournalFullError):
            j.step("new", lambda: 1)
        with pytest.raises(JournalFullError):
            j.append("s", 1, op_id="1")

    assert run.count == 0
    assert j.get_effect("new") is None
    filler = list(j.read("filler"))
    assert [c.op_id for c in filler] == appended
    assert j.effect("before", run=unused(), reconcile=unused()) == Accepted("m-0", "run")
    for c in filler[-1:]:
        again = j.append("filler", c.data, op_id=c.op_id)
        assert isinstance(again, Committed)
        assert again.repeated
    assert list(j.store.verify()) == []


def test_append_across_stores_nothing_if_only_its_first_operation_fits(j: Journal, disk: Disk) -> None:
    accept(j, "before")
    size = j.store.stats().file_bytes + 1024 * 1024
    disk.allow(size)
    transfer = [("ann", "t1", "small"), ("bob", "t1", "x" * size)]

    with pytest.raises(JournalFullError):
        j.append_across(transfer)

    assert list(j.read()) == []
    disk.allow_all()
    assert j.append_across(transfer) == list(j.read())
    assert list(j.store.verify()) == []


def pay(tx: Transaction, size: int) -> None:
    tx.append("ann", uuid.uuid4().hex)  # Only the key can identify a retry.
    tx.append("bob", "x" * size)


@pytest.mark.parametrize("size", [3_000, 100_000])
def test_full_disk_stores_a_command_with_its_key_or_not_at_all(j: Journal, disk: Disk, size: int) -> None:
    def execute(number: int) -> list[tuple[int, bool]]:
        events: list[Any] = j.execute(pay, size, key=str(number))
        return [(event.sequence, event.repeated) for event in events]

    execute(1)
    disk.allow(j.store.stats().file_bytes + 300_000)
    with pytest.raises(JournalFullError):
        for number in range(2, 10_000):
            execute(number)

    assert j.sequence("ann") == j.sequence("bob") == number - 1
    assert execute(number - 1) == [(number - 1, True)] * 2
    disk.allow_all()
    assert execute(number) == [(number, False)] * 2
    assert list(j.store.verify()) == []


def test_outcome_is_recorded_if_disk_fills_during_run(j: Journal, disk: Disk) -> None:

    def run() -> str:
        fill_disk(j, disk)
        return "m-1" * 1000

    outcome = j.effect("k", run=run, reconcile=unused())

    assert outcome == Accepted("m-1" * 1000, "run")
    assert j.effect("k", run=unused(), reconcile=unused()) == outcome


def test_new_cursors_cannot_use_reserve(j: Journal, disk: Disk) -> None:

    def run() -> str:
        fill_disk(j, disk)
        with pytest.raises(JournalFullError):
            for number in range(10_000):
                j.save_cursor(f"{number}", j.head())
        return "m-1"

    assert j.effect("k", run=run, reconcile=unused()) == Accepted("m-1", "run")


def test_many_effects_in_flight_record_their_outcomes(j: Journal, disk: Disk) -> None:
    started = threading.Semaphore(0)
    is_full = threading.Event()

    def wait() -> str:
        started.release()
        assert is_full.wait(TIMEOUT_SECONDS)
        return "m"

    runs = [Stub(wait) for _ in range(IN_FLIGHT)]

    def settle(index: int) -> Any:
        return j.effect(("k", index), run=runs[index], reconcile=unused())

    calls = [BackgroundCall(lambda index=index: settle(index)) for index in range(IN_FLIGHT)]
    for _ in calls:
        assert started.acquire(timeout=TIMEOUT_SECONDS)
    fill_disk(j, disk)
    is_full.set()

    assert [call.result() for call in calls] == [Accepted("m", "run")] * IN_FLIGHT
    assert [run.count for run in runs] == [1] * IN_FLIGHT
    assert [record.phase for record in j.effects(prefix=("k",))] == ["accepted"] * IN_FLIGHT
    assert list(j.store.verify()) == []


def test_open_effects_can_be_settled_on_full_disk(j: Journal, disk: Disk) -> None:
    keys = [("k", index) for index in range(IN_FLIGHT)]
    for key in keys:
        leave_open(j, key)
    fill_disk(j, disk)

    outcomes: list[Any] = [j.effect(key, run=unused(), reconcile=Stub("m", None)) for key in keys]

    assert outcomes == [Accepted("m", "reconcile")] * IN_FLIGHT
    assert j.unfinished() == []


@pytest.mark.no_mirror(reason="the limit on file sizes would fill the mirror before the journal")
def test_outcome_larger_than_the_reserve_is_unresolved(j: Journal, disk: Disk) -> None:
    result = "x" * 2 * OUTCOME_BYTES

    def run() -> str:
        fill_disk(j, disk)
        return result

    with pytest.raises(EffectUnresolvedError) as caught:
        j.run_effect("k", run)
    assert caught.value.reason == "outcome-unrecorded"
    disk.allow_all()

    assert j.run_effect("k", lambda: "again") == "again"
    assert [event.phase for event in j.store.history("k")][-1] == "accepted"


def test_recovery_raises_on_full_disk_and_resumes_without_duplicates(j: Journal, disk: Disk) -> None:
    j.append_all("s", [(str(index), index) for index in range(4)])
    runs = [Stub("m"), Stub(lambda: fill_disk(j, disk) and "m"), Stub("m"), Stub("m")]

    def intents(committed: Any) -> list[Intent]:
        return [Intent(committed.op_id, runs[committed.data], reconcile=unused())]

    with pytest.raises(JournalFullError):
        j.recover(0, intents=intents, stream="s")
    assert [run.count for run in runs] == [1, 1, 0, 0]
    assert [record.phase for record in j.effects(prefix="1")] == ["accepted"]
    disk.allow_all()
    settled = j.recover(0, intents=intents, stream="s")

    assert (settled.stopped, settled.reused, settled.ran) == (None, 2, 2)
    assert [run.count for run in runs] == [1, 1, 1, 1]


@pytest.mark.no_mirror(reason="the limit on file sizes would fill the mirror before the journal")
def test_existing_cursor_can_advance_on_full_disk(j: Journal, disk: Disk) -> None:
    """Otherwise the cursor would block the compaction that frees space."""
    j.append("filler", "first", op_id="first")
    j.save_cursor("reader", j.head())
    fill_disk(j, disk)

    j.save_cursor("reader", j.head())
    j.store.compact("filler", j.head())

    assert j.append("filler", "more", op_id="more").sequence > 0


@pytest.mark.parametrize("method", ["compact", "prune_effects"])
@pytest.mark.no_mirror(reason="the limit on file sizes would fill the mirror before the journal")
def test_freed_pages_are_reused_on_full_disk(j: Journal, disk: Disk, method: str) -> None:
    for number in range(20):
        j.run_effect(("mail", number), lambda: "x" * 30_000)
    fill_disk(j, disk)

    if method == "compact":
        j.store.compact("filler", j.head())
    else:
        assert j.store.prune_effects(older_than=timedelta(0)) == 21

    for number in range(20):
        j.append("s", "tiny", op_id=str(number))
    assert accept(j, "k") == Accepted("proof", "run")
    assert list(j.store.verify()) == []


def test_writes_resume_when_space_is_available(open_journal: Callable[..., Journal], j: Journal, disk: Disk) -> None:
    appended = fill_disk(j, disk)
    with pytest.raises(JournalFullError):
        j.append("s", 1, op_id="1")
    disk.allow_all()

    assert j.append("s", 1, op_id="1").sequence == 1
    assert accept(j, "k") == Accepted("proof", "run")
    j.close()
    again = open_journal()
    assert [c.op_id for c in again.read("filler")] == appended
    assert again.append("s", 2, op_id="2").sequence == 2
    assert list(again.store.verify()) == []


def test_journal_opens_on_full_disk(open_journal: Callable[..., Journal], j: Journal, disk: Disk) -> None:
    appended = fill_disk(j, disk)
    j.close()

    for options in ({"readonly": True}, {}):
        with open_journal(**options) as again:
            assert len(list(again.read("filler"))) == len(appended)
            assert again.effect("before", run=unused(), reconcile=unused()) == Accepted("m-0", "run")


@pytest.mark.parametrize("size", [0, 1, 4_096, 8_192, 9_000, 12_288, 20_000])
def test_creating_journal_on_full_disk_raises_and_can_be_retried(
    open_journal: Callable[..., Journal], disk: Disk, size: int
) -> None:
    disk.allow(size)
    with pytest.raises(JournalFullError):
        open_journal()

    disk.allow_all()
    assert open_journal().append("s", 1, op_id="1").sequence == 1
