"""Growth of the memory map under concurrent threads and processes."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import journal
from journal._base.support.sizes import MAP_BYTES_MIN
from tests.faults.crash.support.service import Workspace
from tests.support.processes import Processes, receive_from_parent, send_to_parent

PROCESSES, THREADS, ROUNDS = 3, 6, 5
LARGE = "x" * 100_000


def work(workspace: Workspace, name: str) -> list[int]:
    """Append, run effects and read in several threads. Return the acknowledged positions."""
    ran: list[tuple[str, int, int]] = []
    lock = threading.Lock()
    with journal.open(workspace.path, create=True, _map_size=MAP_BYTES_MIN) as j, ThreadPoolExecutor(THREADS) as pool:
        send_to_parent("open")
        receive_from_parent()

        def in_thread(thread: int) -> list[int]:
            positions = []
            for index in range(ROUNDS):
                positions.append(j.append(f"{name}-{thread}", LARGE, op_id=str(index)).position)
                key = (name, thread, index)

                def run(key: tuple[str, int, int] = key) -> str:
                    with lock:
                        ran.append(key)
                    return LARGE

                assert j.run_effect(key, run) == LARGE
                assert j.run_effect(key, run) == LARGE
                assert [c.sequence for c in j.read(f"{name}-{thread}")] == list(range(1, index + 2))
            return positions

        found = [position for positions in pool.map(in_thread, range(THREADS)) for position in positions]
    assert len(ran) == len(set(ran)) == THREADS * ROUNDS
    return found


@pytest.mark.slow
def test_map_grows_under_threads_of_several_processes(processes: Processes, workspace: Workspace) -> None:
    """No call fails, every append survives and every effect runs once."""
    workers = [processes.start(work, workspace, f"process-{index}") for index in range(PROCESSES)]
    for worker in workers:
        assert worker.receive() == "open"
    for worker in workers:
        worker.send("go")

    positions = [position for worker in workers for position in worker.value()]

    with journal.open(workspace.path, create=True, _map_size=MAP_BYTES_MIN) as j:
        assert sorted(positions) == [c.position for c in j.read()]
        assert len(list(j.effects(phase="accepted"))) == PROCESSES * THREADS * ROUNDS
        assert j.store.stats().map_bytes > 16 * MAP_BYTES_MIN
        assert list(j.store.verify()) == []
