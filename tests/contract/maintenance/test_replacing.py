"""Replacement of the data file by `vacuum` and `reindex`."""

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import Accepted, Journal
from journal._base.support import system
from journal.errors import JournalBusyError, JournalUsageError
from tests.support.journals import accept, data_file, leave_failed, leave_uncertain, phases
from tests.support.peer import Peer
from tests.support.stubs import unused
from tests.support.threads import BackgroundCall, BlockingStub

pytestmark = pytest.mark.lmdb

Open = Callable[..., Journal]
Start = Callable[..., Peer]
METHODS = ["vacuum", "reindex"]


@pytest.fixture(params=METHODS)
def replace_file(request: pytest.FixtureRequest) -> Callable[[Journal], Any]:
    name: str = request.param
    return lambda j: getattr(j.store, name)()


def fill(j: Journal) -> None:
    j.append_all("s", [(f"{number}", "x" * 2_000) for number in range(200)])
    accept(j, "accepted")
    leave_failed(j, "failed")
    leave_uncertain(j, "uncertain")
    j.step("step", lambda: 5)
    j.save_cursor("c", 7)


def contents(j: Journal) -> list[Any]:
    return [list(j.read()), list(j.effects()), j.step("step", unused()), j.cursor("c"), j.head(), j.streams()]


@pytest.mark.slow
def test_replacement_preserves_all_data(j: Journal, open_journal: Open, replace_file: Callable[[Journal], Any]) -> None:
    fill(j)
    before = contents(j)

    replace_file(j)

    assert contents(j) == before
    assert list(j.store.verify()) == []
    j.append("s", "later", op_id="later")
    j.close()
    again = open_journal()
    assert again.head() == before[-2] + 1
    assert again.append("s", "x" * 2_000, op_id="5").sequence == 6


def test_vacuum_returns_bytes_freed(j: Journal, path: Path) -> None:
    for number in range(50):
        j.append("s", "x" * 25_000, op_id=f"{number}")
    before = data_file(path).stat().st_size

    saved = j.store.vacuum()

    assert saved == before - data_file(path).stat().st_size > 0
    assert j.store.stats().file_bytes == before - saved


def test_running_effect_records_outcome_after_replacement(j: Journal, replace_file: Callable[[Journal], Any]) -> None:
    blocker = BlockingStub()
    running = BackgroundCall(lambda: j.effect("k", run=blocker, reconcile=unused()))
    blocker.wait_until_entered()

    replace_file(j)
    blocker.open()

    assert running.result() == Accepted("proof", "run")
    assert phases(j, "k") == ["intent", "accepted"]


@pytest.mark.slow
def test_concurrent_calls_succeed_during_replacement(j: Journal, replace_file: Callable[[Journal], Any]) -> None:
    finished = threading.Event()

    def work(number: int) -> int:
        count = 0
        while not finished.is_set():
            count += 1
            c = j.append(f"s{number}", count, op_id=f"{count}")
            assert c.sequence == count
            assert [one.data for one in j.read(f"s{number}", after=c.position - 1)] == [count]
            accept(j, ("e", number, count))
        return count

    working = [BackgroundCall(lambda number=number: work(number)) for number in range(3)]
    for _ in range(4):
        replace_file(j)
    finished.set()
    counts = [one.result() for one in working]

    assert [len(list(j.read(f"s{number}"))) for number in range(3)] == counts
    assert list(j.store.verify()) == []


def test_iterator_survives_replacement(j: Journal, replace_file: Callable[[Journal], Any]) -> None:
    fill(j)
    reading = iter(j.read())
    first = next(reading)

    replace_file(j)

    assert [first, *reading] == list(j.read())


@pytest.mark.slow
def test_error_names_a_process_that_linux_omits_once_from_its_locks(
    j: Journal, start_peer: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer = start_peer("hold", readonly=False)
    peer.expect("opened")
    read_proc = system.read_proc
    first_answers = {"locks": ""}
    monkeypatch.setattr(system, "read_proc", lambda name: first_answers.pop(name, read_proc(name)))

    with pytest.raises(JournalBusyError) as caught:
        j.store.vacuum()

    assert caught.value.pid == peer.pid


@pytest.mark.slow
@pytest.mark.parametrize("readonly", [False, True])
def test_replacement_raises_while_open_in_other_process(
    j: Journal, start_peer: Start, replace_file: Callable[[Journal], Any], *, readonly: bool
) -> None:
    fill(j)
    before = contents(j)
    peer = start_peer("hold", readonly=readonly)
    peer.expect("opened")

    with pytest.raises(JournalBusyError) as caught:
        replace_file(j)
    assert caught.value.pid == peer.pid
    assert contents(j) == before

    peer.send("close")
    peer.expect("closed")
    replace_file(j)
    assert contents(j) == before


@pytest.mark.slow
def test_forked_child_does_not_block_replacement(
    j: Journal, start_peer: Start, replace_file: Callable[[Journal], Any]
) -> None:
    peer = start_peer("close_before_the_child")
    peer.expect("closed")

    replace_file(j)

    peer.send("")


@pytest.mark.slow
def test_fork_during_replacement_does_not_deadlock(start_peer: Start) -> None:
    peer = start_peer("fork_and_replace")
    message = peer.expect("parent")

    assert message["statuses"] == [3] * 30
    assert message["operations"] == list(range(30))
    assert message["findings"] == 0
    peer.finish()


@pytest.mark.slow
def test_process_opening_during_replacement_loses_no_writes(
    j: Journal, start_peer: Start, replace_file: Callable[[Journal], Any]
) -> None:
    fill(j)
    peers = [start_peer("append", stream="p", op_ids=[f"{number}"]) for number in range(3)]
    rejected = 0
    for _ in range(20):
        try:
            replace_file(j)
        except JournalBusyError:
            rejected += 1
    for peer in peers:
        peer.expect("opened")
        peer.expect("appended")

    assert sorted(c.data["op"] for c in j.read("p")) == ["0", "1", "2"]
    assert list(j.store.verify()) == []


def test_second_open_is_still_rejected_after_replacement(
    j: Journal, open_journal: Open, replace_file: Callable[[Journal], Any]
) -> None:
    replace_file(j)

    with pytest.raises(JournalUsageError):
        open_journal()


def test_readonly_handle_rejects_replacement(
    j: Journal, open_journal: Open, replace_file: Callable[[Journal], Any]
) -> None:
    j.close()

    with pytest.raises(JournalUsageError):
        replace_file(open_journal(readonly=True))
