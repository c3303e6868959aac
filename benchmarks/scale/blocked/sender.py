"""A webhook sender in a process of its own, so that its memory can be measured and a restart forgets everything."""

import ctypes
import logging
import multiprocessing
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import journal
from benchmarks.support import measure
from benchmarks.support.traffic import EFFECT_SECONDS, WORKERS

HEALTHY_EVENTS_MAX = 200_000
"""Enough for an hour."""
_POLL_SECONDS = 0.02


class Board(ctypes.Structure):
    """The memory that the suite shares with the sender.

    Attributes:
        is_down: Whether the endpoints of the dead streams refuse their webhooks.
        is_open: Whether the process has opened the journal.
        may_run: Whether its consumer should run. Clearing this ends the process.
        failed_streams: The number of dead streams that have been tried.
        dead_sent: The number of their webhooks that have succeeded.
        dead_reads: How often the current process has decoded one of their events.
        settled_reads: How often an event that an earlier process has sent was decoded.
        misordered: The number of webhooks that were repeated, or sent out of order.
        started_at: When the effect of each healthy event has started, by `time.monotonic`, or 0.
    """

    _fields_ = (
        ("is_down", ctypes.c_bool),
        ("is_open", ctypes.c_bool),
        ("may_run", ctypes.c_bool),
        ("failed_streams", ctypes.c_int64),
        ("dead_sent", ctypes.c_int64),
        ("dead_reads", ctypes.c_int64),
        ("settled_reads", ctypes.c_int64),
        ("misordered", ctypes.c_int64),
        ("started_at", ctypes.c_double * HEALTHY_EVENTS_MAX),
    )


def is_dead(stream: str) -> bool:
    """Return whether a stream's endpoint is down during the outage."""
    return stream.startswith("dead-")


class Sender:
    """Sends each event's number. Those of a dead stream count from 0, and so do those of all healthy streams."""

    def __init__(self, board: Board) -> None:
        self._board = board
        self._lock = threading.Lock()
        self._created_at = time.monotonic()
        self._sent: Counter[str] = Counter()

    def note_read(self, number: int, *, is_healthy: bool) -> None:
        """Count an event that the journal has decoded."""
        if not is_healthy:
            self._board.dead_reads += 1
        elif 0 < self._board.started_at[number] < self._created_at:
            self._board.settled_reads += 1

    def intents(self, event: journal.Committed) -> list[journal.Intent]:
        """Return the event's webhook."""
        send = self._send_dead if is_dead(event.stream) else self._send_healthy
        return [journal.Intent(event.effect_key("webhook"), partial(send, event), idempotent="forever")]

    def _send_healthy(self, event: journal.Committed) -> None:
        with self._lock:
            self._board.misordered += self._board.started_at[event.data.number] > 0
        self._board.started_at[event.data.number] = time.monotonic()
        time.sleep(EFFECT_SECONDS)

    def _send_dead(self, event: journal.Committed) -> None:
        """Take no time, because the events of one stream are sent one after another."""
        board = self._board
        with self._lock:
            if board.is_down:
                self._sent.setdefault(event.stream, 0)
                board.failed_streams = len(self._sent)
                raise journal.NotPerformed("the endpoint refuses connections")
            board.misordered += event.data.number != self._sent[event.stream]
            self._sent[event.stream] += 1
            board.dead_sent += 1


def _serve(location: str, board: Board, retry: journal.Retry) -> None:
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    sender = Sender(board)

    @dataclass
    class Webhook:
        number: int
        is_healthy: bool

        def __post_init__(self) -> None:
            sender.note_read(self.number, is_healthy=self.is_healthy)

    with journal.open(location, events=Webhook) as j:
        board.is_open = True
        while not board.may_run:
            time.sleep(_POLL_SECONDS)
        with j.consumer("webhooks", intents=sender.intents, start="beginning", concurrency=WORKERS, retry=retry):
            while board.may_run:
                time.sleep(_POLL_SECONDS)


@contextmanager
def opened(location: str, board: Board, retry: journal.Retry) -> Iterator[Callable[[], int]]:
    """Start a process whose consumer runs once `board.may_run` is set. Yield a function for its private bytes."""
    board.is_open = False
    board.dead_reads = 0
    process: Any = multiprocessing.get_context("spawn").Process(target=_serve, args=(location, board, retry))
    process.start()

    def private_bytes() -> int:
        if not process.is_alive():
            raise RuntimeError(f"the sender exited with status {process.exitcode}")
        return measure.private_bytes(process.pid)

    try:
        while not board.is_open:
            private_bytes()
            time.sleep(_POLL_SECONDS)
        yield private_bytes
        board.may_run = False
        process.join()
    finally:
        process.kill()
        process.join()
