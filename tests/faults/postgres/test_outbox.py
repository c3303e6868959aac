"""The outbox, cursors and consumers under concurrent, killed and frozen processes."""

import contextlib
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.postgres import connect, sql

pytestmark = pytest.mark.postgres


def test_log_matches_the_table_despite_rollbacks_refusals_and_a_long_transaction(postgres_url: str) -> None:
    def drain() -> int:
        with journal.open(postgres_url, create=True, authorize=lambda _actor, number, _state: number != 7) as drainer:
            count = 0
            while not done.wait(0.01):
                count += drainer.drain()
            return count + drainer.drain()

    def tail() -> None:
        seen.extend(j.read(after=seen[-1].position if seen else 0))

    done = threading.Event()
    seen: list[journal.Committed] = []
    with (
        journal.open(postgres_url, create=True) as j,
        connect(postgres_url) as long,
        connect(postgres_url, autocommit=True) as short,
    ):
        short.execute("CREATE TEMPORARY TABLE orders (id integer)")
        j.enqueue(long, "orders", -1, op_id="long")
        with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
            stack.callback(done.set)
            drainers = [pool.submit(drain) for _ in range(2)]
            for transaction in range(120):
                with short.transaction(force_rollback=transaction % 4 == 0):
                    for number in range(3 * transaction, 3 * transaction + 3):
                        with short.transaction(force_rollback=number % 5 == 0):  # a savepoint
                            short.execute("INSERT INTO orders VALUES (%s)", [number])
                            j.enqueue(short, "orders", number, op_id=str(number))
                tail()
        expected = [number for (number,) in short.execute("SELECT id FROM orders WHERE id <> 7 ORDER BY id")]
        assert sum(drainer.result() for drainer in drainers) == len(expected) == 215
        long.commit()
        assert j.drain() == 1
        tail()
        assert [one.data for one in seen] == [*expected, -1]
        assert [(entry.op_id, bool(entry.reason)) for entry in j.admin.outbox()] == [("7", True)]
        assert list(j.store.verify()) == []


DRAINER = """
import os, sys, journal
j = journal.open(sys.argv[1], create=True)
execute = j._store.client.execute

def execute_and_die(statement, *arguments):
    if "commit_v6" not in statement:
        return execute(statement, *arguments)
    if sys.argv[2] == "after":
        execute(statement, *arguments)
    os.kill(os.getpid(), 9)

j._store.client.execute = execute_and_die
j.drain()
"""


@pytest.mark.parametrize("moment, logged", [("before", 0), ("after", 3)])
def test_drainer_killed_at_its_commit_leaves_each_entry_in_one_place(
    postgres_url: str, moment: str, logged: int
) -> None:
    with journal.open(postgres_url, create=True) as j:
        with connect(postgres_url) as connection:
            for stream in "abc":
                j.enqueue(connection, stream, 1, op_id="1")
        assert subprocess.call([sys.executable, "-c", DRAINER, postgres_url, moment]) == -signal.SIGKILL
        assert (j.head(), len(j.admin.outbox())) == (logged, 3 - logged)
        j.drain()
        assert ([one.stream for one in j.read()], j.admin.outbox(), list(j.store.verify())) == (["a", "b", "c"], [], [])


@pytest.mark.parametrize("loser", ["compact", "save_cursor"])
def test_compact_and_save_cursor_cannot_both_succeed(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch, loser: str
) -> None:
    def overtaken(statement: str, *arguments: Any) -> Any:
        if "commit_v6" in statement and calls:
            calls.popitem()[1](fast)
        return execute(statement, *arguments)

    calls: dict[str, Any] = {
        "compact": lambda j: j.store.compact("s", 1),
        "save_cursor": lambda j: j.save_cursor("c", 0),
    }
    with journal.open(postgres_url, create=True) as slow, journal.open(postgres_url) as fast:
        slow.append("s", 1, op_id="1")
        client = vars(slow._store)["client"]
        execute = client.execute
        monkeypatch.setattr(client, "execute", overtaken)
        with pytest.raises((journal.errors.InvalidCompactionError, journal.errors.CompactedCursorError)):
            calls.pop(loser)(slow)
        assert (fast.store.floor("s"), len(fast.admin.consumers())) == ((0, 1) if loser == "compact" else (1, 0))


CONSUMER = """
import signal, sys, journal
url, provider, name = sys.argv[1:]

def send(what):
    with open(provider, "a") as file:
        print(what, name, file=file)

def intents(event):
    yield journal.Intent("charge", lambda: send("charge"), idempotent=False)
    j.result("charge")
    if name == "frozen":
        signal.raise_signal(signal.SIGSTOP)  # With os.kill, this thread could go on until another one gets the signal.
    yield journal.Intent("mail", lambda: send("mail"), idempotent=False)

with journal.open(url, create=True) as j, j.consumer("orders", intents=intents, start="beginning"):
    print("started", flush=True)
    j.wait_for_cursor("orders", j.append("orders", 1, op_id="1").position, timeout=120)
"""


def test_consumer_of_a_frozen_process_is_taken_over_once_it_is_silent(postgres_url: str, tmp_path: Path) -> None:
    command = [sys.executable, "-c", CONSUMER, postgres_url, str(tmp_path / "provider")]
    with journal.open(postgres_url, create=True) as j, subprocess.Popen([*command, "frozen"]) as frozen:
        try:
            assert os.WIFSTOPPED(os.waitpid(frozen.pid, os.WUNTRACED)[1])
            sql(postgres_url, "UPDATE header SET silent_after = '1 hour'")
            with subprocess.Popen([*command, "rescuer"], stdout=subprocess.PIPE) as rescuer:
                assert rescuer.stdout is not None
                rescuer.stdout.readline()
                assert [consumer.pid for consumer in j.admin.consumers()] == [frozen.pid]
                sql(postgres_url, "UPDATE header SET silent_after = '0'")
        finally:
            frozen.send_signal(signal.SIGCONT)
    assert (frozen.returncode, rescuer.returncode) == (0, 0)
    assert (tmp_path / "provider").read_text() == "charge frozen\nmail rescuer\n"
    assert list(journal.verify(postgres_url)) == []
