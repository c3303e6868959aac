"""The service of docs/jobs/deploy.md on two servers, with killed workers and a journal that moves.

Set `JOURNAL_TEST_SPLIT_ORDERS` to the number of orders per tenant for a longer run.
"""

import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, write_files
from tests.support.platforms import needs_signals
from tests.support.postgres import Cluster, with_schema

ORDERS = int(os.environ.get("JOURNAL_TEST_SPLIT_ORDERS", "12"))
TENANTS = {"a": "acme", "b": "globex", "c": "initech", "d": "umbrella"}

# The worker submits every order each time it starts, like a producer that retries. It dies after every sixth mail.
WORKER = """
import os, signal, sys, threading
import shards

tenant, orders = sys.argv[1], int(sys.argv[2])
shard, lock = shards.SHARD_OF[tenant], threading.Lock()

def deliver_and_die(order):
    with lock:
        receipt = deliver(order)
        if int(order.rpartition("-")[2]) % 6 == 3:
            os.kill(os.getpid(), signal.SIGKILL)
    return receipt

shards.mailer = shards.FakeProvider("mail.db", proves_absence=True)
deliver = shards.mailer.deliver
shards.mailer.deliver = deliver_and_die
jobs = shard.confirm.submit_all((f"{tenant}-{number}",) * 2 for number in range(orders))
with shard.worker():
    for job in jobs:
        job.result()
shard.close()
"""


def run_until_done(name: str, after_first_kill: Callable[[], object] = lambda: None) -> int:
    """Restart a journal's worker until all jobs have completed, and return the number of kills."""
    kills = 0
    while True:
        command = [sys.executable, "-c", WORKER, TENANTS[name], str(ORDERS)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        if done.returncode == 0:
            return kills
        assert done.returncode == -9, done.stderr
        kills += 1
        if kills == 1:
            after_first_kill()


@needs_signals
def test_kills_and_a_move_repeat_no_effect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, new_cluster: Callable[[], Cluster]
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs" / "jobs" / "deploy.md")
    # The provider answers at once, so the test need not wait a minute for late requests.
    Path("shards.py").write_text(Path("shards.py").read_text().replace("create=False", "create=False, grace=0"))
    east, west = new_cluster().url, new_cluster().url
    urls = {name: with_schema(west if name == "a" else east, name) for name in TENANTS}
    for name, url in urls.items():
        journal.open(url).close()
        monkeypatch.setenv(f"JOURNAL_{name.upper()}", url)
    old_url = urls["d"]

    def move() -> None:
        with journal.open(old_url, readonly=True) as old:
            assert list(old.unfinished())
        urls["d"] = with_schema(west, "d")
        command = [sys.executable, "-m", "journal", "store", "move", old_url, urls["d"]]
        subprocess.run(command, check=True, capture_output=True)
        monkeypatch.setenv("JOURNAL_D", urls["d"])

    with ThreadPoolExecutor(len(TENANTS)) as threads:
        others = [threads.submit(run_until_done, name) for name in "abc"]
        kills = [run_until_done("d", move), *(future.result() for future in others)]

    assert kills == [len(range(3, ORDERS, 6))] * 4
    expected = {f"{tenant}-{number}": 1 for tenant in TENANTS.values() for number in range(ORDERS)}
    assert FakeProvider("mail.db").deliveries() == expected
    for url in urls.values():
        assert list(journal.verify(url)) == []
    with pytest.raises(journal.errors.JournalUnavailableError):
        journal.open(old_url)
