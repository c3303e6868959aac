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

BATCHES = 100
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
    "store", ["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow(nightly=True)])]
)
def test_round_of_10_000_events_stays_flat_and_logs_each_outcome_once(
    store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else tmp_path / "journal"
    # The last effect of each batch runs until that of the next has started, so the round cannot end.
    started = [threading.Event() for _ in range(BATCHES + 1)]
    logged: list[int] = []
    usage: list[Usage] = []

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
    with journal.open(location, logger=log) as j:
        with j.consumer("sender", intents=intents, concurrency=WORKERS, ordered_by=lambda event: event.position // 2):
            for batch in range(BATCHES):
                op_ids = [*map(str, range(BATCH_EVENTS - 1)), "last"]
                j.append_all(f"batch-{batch}", [(op_id, batch) for op_id in op_ids])
                wait_for(started[batch])
                if batch in (BATCHES // 5, BATCHES - 1):
                    usage.append(measure())
            assert j.cursor("sender") > j.head() // 2
            started[BATCHES].set()
            j.wait_for_cursor("sender", j.head())
        assert j.stats().effects == BATCHES * BATCH_EVENTS

    early, late = usage
    print(early, late, f"{len(logged)} lines")
    assert sum(logged) == BATCHES * BATCH_EVENTS
    assert late.memory_blocks - early.memory_blocks < 4_000  # One integer for each event would be 7,900.
    assert late.threads - early.threads < WORKERS
    assert late.descriptors - early.descriptors <= 2
