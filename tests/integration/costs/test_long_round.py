"""A consumer's round can last for days, so it must keep nothing for the events that it has passed."""

import gc
import sys
import threading
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

import journal
from journal import Committed, Intent
from tests.support.stubs import LogLine, RecordingLogger
from tests.support.threads import wait_for

BATCH_EVENTS = 100
WORKERS = 8


class Usage(NamedTuple):
    memory_blocks: int
    threads: int
    descriptors: int


def measure() -> Usage:
    gc.collect()
    return Usage(sys.getallocatedblocks(), threading.active_count(), len(list(Path("/dev/fd").iterdir())))


@pytest.mark.not_on("win32", reason="it has no /dev/fd")
@pytest.mark.parametrize(
    "store, batches",
    [
        ("lmdb", 50),
        pytest.param("lmdb", 100, marks=pytest.mark.slow(nightly=True)),
        pytest.param("postgres", 100, marks=[pytest.mark.postgres, pytest.mark.slow(nightly=True)]),
    ],
)
def test_long_round_stays_flat_and_logs_each_outcome_once(
    store: str, batches: int, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else tmp_path / "journal"
    # The last effect of each batch runs until that of the next has started, so the round cannot end.
    started = [threading.Event() for _ in range(batches + 1)]
    logged: list[int] = []
    usage: list[Usage] = []
    early_batch, late_batch = batches // 5, batches - 1

    def bridge(batch: int) -> None:
        started[batch].set()
        wait_for(started[batch + 1])

    def intents(event: Committed) -> list[Intent]:
        run = partial(bridge, event.data) if event.op_id == "last" else str
        return [Intent(event.effect_key("send"), run, idempotent=False)]

    def count(line: LogLine) -> None:
        log.lines.clear()
        if line.event == "recovery_settled":
            logged.append(line.values["ran"])

    log = RecordingLogger(count)
    with journal.open(location, create=True, logger=log) as j:
        with j.consumer("sender", intents=intents, concurrency=WORKERS, ordered_by=lambda event: event.position // 2):
            for batch in range(batches):
                op_ids = [*map(str, range(BATCH_EVENTS - 1)), "last"]
                events = j.append_all(f"batch-{batch}", [(op_id, batch) for op_id in op_ids])
                wait_for(started[batch])
                if batch in (early_batch, late_batch):
                    j.wait_for_cursor("sender", events[-2].position)  # Only the last effect is still running.
                    usage.append(measure())
            started[batches].set()
            j.wait_for_cursor("sender", j.head())
        assert j.store.stats().effects == batches * BATCH_EVENTS

    early, late = usage
    print(early, late, f"{len(logged)} lines")
    assert sum(logged) == batches * BATCH_EVENTS
    passed_events = (late_batch - early_batch) * BATCH_EVENTS
    assert late.memory_blocks - early.memory_blocks < passed_events / 2  # Even an integer takes a block.
    assert late.threads - early.threads < WORKERS
    assert late.descriptors - early.descriptors <= 2
