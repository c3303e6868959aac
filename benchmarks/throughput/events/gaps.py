"""The events that a reader sees if it pages through the log by position while several writers append."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from benchmarks.support.stores import Store
from benchmarks.support.systems import open_store
from benchmarks.support.workloads import check

WRITERS = 8


def count_seen(system: str, location: str, count: int, rounds: int) -> list[int]:
    """Return how many of `count` new events the reader saw in each round. Each writer has its own connections."""
    with ExitStack() as stack:
        reader, *writers = (stack.enter_context(closing(open_store(system, location))) for _ in range(WRITERS + 1))
        return [_run_round(reader, writers, range(start, start + count)) for start in range(0, count * rounds, count)]


def _run_round(reader: Store, writers: list[Store], events: range) -> int:
    position = 0
    while page := reader.read_page(position):
        position = page[-1][0]

    seen: set[int] = set()
    with ThreadPoolExecutor(WRITERS) as pool:
        writes = [pool.submit(_write, writer, events[index::WRITERS]) for index, writer in enumerate(writers)]
        while True:
            is_finished = all(write.done() for write in writes)
            if page := reader.read_page(position):
                position = page[-1][0]
                seen.update(event for _, event in page)
            elif is_finished:
                break
    for write in writes:
        write.result()
    check(reader, sorted(reader.read_all()), list(range(events.stop)))  # Even the skipped events must be stored.
    return len(seen)


def _write(store: Store, events: range) -> None:
    for sequence, event in enumerate(events):
        store.append(f"stream-{events.start}", [event], sequence)
