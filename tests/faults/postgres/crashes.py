"""A crash of the server that loses every commit which hasn't waited for the disk."""

import contextlib
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from tests.support.postgres import Cluster, connect, wait_for_row
from tests.support.threads import wait_until

WAL_WRITER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"


@contextlib.contextmanager
def crash_afterwards(cluster: Cluster) -> Iterator[None]:
    """Suspend the WAL writer, and kill it after the block. The server then discards its memory and recovers."""
    (pid,) = wait_for_row(cluster.url, WAL_WRITER)
    with connect(cluster.url, autocommit=True) as connection:
        connection.execute("CHECKPOINT")
        while True:  # It must not be suspended while it holds a lock.
            os.kill(pid, signal.SIGSTOP)
            wait_until(lambda: ") T " in Path(f"/proc/{pid}/stat").read_text())
            if connection.execute(f"{WAL_WRITER} AND wait_event = 'WalWriterMain'").fetchall():
                break
            os.kill(pid, signal.SIGCONT)
            time.sleep(0.01)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGKILL)
    wait_for_row(cluster.url, f"{WAL_WRITER} AND pid <> {pid}")
