"""Threads that read at the same time share a request."""

import signal
import threading
from collections.abc import Iterator
from typing import Any

import pytest

import journal
from tests.support.postgres_modules import import_postgres
from tests.support.threads import BackgroundCall, wait_for, wait_until


class Reads:
    """A journal whose next reads each call one of `on_reply` after the server has answered."""

    def __init__(self, j: Any) -> None:
        self.journal = j
        self.count = 0
        self.on_reply: list[Any] = []

    def queue(self, count: int) -> list[Any]:
        """Start threads that read the head, and wait until all of them have joined the next request."""
        calls = [BackgroundCall(self.journal.head) for _ in range(count)]
        wait_until(lambda: len(self.journal._store._reads._next.unsent) == count)
        return calls


@pytest.fixture(name="reads")
def watch_reads(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Reads]:
    session = import_postgres("session")
    send = session.ServerSession.send

    def intercept(self: Any, sql: str, *arguments: Any) -> Any:
        reply = send(self, sql, *arguments)
        if sql is session.READ and threading.current_thread().name != "journal-heartbeat":
            reads.count += 1
            if reads.on_reply:
                reads.on_reply.pop(0)()
        return reply

    with journal.open(postgres_url, create=True) as j:
        reads = Reads(j)
        monkeypatch.setattr(session.ServerSession, "send", intercept)
        yield reads


@pytest.mark.slow
def test_waiting_threads_share_a_request_that_sees_earlier_commits(reads: Reads) -> None:
    answered, release = threading.Event(), threading.Event()

    def delay() -> None:
        answered.set()
        wait_for(release)

    reads.on_reply = [delay]
    first = BackgroundCall(reads.journal.head)
    wait_for(answered)
    reads.journal.append("s", 1, op_id="1")
    calls = reads.queue(5)
    release.set()

    assert [call.result() for call in (first, *calls)] == [0, 1, 1, 1, 1, 1]
    assert reads.count == 2


def test_interrupt_of_the_sender_reaches_no_other_thread(reads: Reads) -> None:
    calls: list[Any] = []

    def interrupt() -> None:
        raise InterruptedError

    reads.on_reply = [lambda: calls.extend(reads.queue(3)), interrupt]
    reads.journal.head()
    failures = 0
    for call in calls:
        try:
            assert call.result() == 0
        except InterruptedError:
            failures += 1

    assert failures == 1


@pytest.mark.slow
def test_signal_handler_can_read_while_threads_wait_for_its_own(reads: Reads) -> None:
    calls: list[Any] = []
    heads = []

    def interrupt() -> None:
        calls.extend(reads.queue(2))
        signal.raise_signal(signal.SIGINT)

    reads.on_reply = [interrupt]
    previous = signal.signal(signal.SIGINT, lambda *_: heads.append(reads.journal.head()))
    try:
        heads.append(reads.journal.head())
    finally:
        signal.signal(signal.SIGINT, previous)

    assert [*heads, *(call.result() for call in calls)] == [0, 0, 0, 0]
