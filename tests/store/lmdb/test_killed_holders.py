"""Processes that die while holding one of LMDB's mutexes, which on macOS are semaphores that stay taken."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from journal._backends.lmdb.store import LmdbStore
from journal._base.storage import Receipt
from tests.support.lmdb_files import OpenStore, commit, in_child, step

pytestmark = pytest.mark.slow
needs_semaphores = pytest.mark.not_on("linux", "win32", reason="LMDB does not use semaphores")

DIE_IN_TRANSACTION = """
import os, signal, sys, journal
from journal._backends.lmdb.headroom import Headroom

Headroom.admit = lambda *_: os.kill(os.getpid(), getattr(signal, "SIGKILL", 77))
journal.open(sys.argv[1], create=True).append("s", 1, op_id="lost")
"""


def test_writer_killed_in_a_transaction_does_not_block_others(store: LmdbStore, path: Path) -> None:
    assert subprocess.call([sys.executable, "-c", DIE_IN_TRANSACTION, path]) in (-9, 77)
    assert commit(store, step("a")) == [Receipt]
    assert store.head() == 1


@needs_semaphores
def test_commit_that_a_killed_writer_did_not_publish_is_kept(store: LmdbStore, open_store: OpenStore) -> None:
    def die_after_writing_the_meta_page() -> None:
        other = open_store()
        wrapper = other._environment.lmdb
        unpublished = wrapper._header[:48]
        commit(other, step("a"))
        assert wrapper._writer.try_acquire()
        wrapper._header[:48] = unpublished

    in_child(die_after_writing_the_meta_page)
    assert store.head() == 0
    assert commit(store, step("b")) == [Receipt]
    assert (store.head(), list(store.verify())) == (2, [])


@needs_semaphores
@pytest.mark.parametrize("then", ["open", "read", "write"])
def test_reader_killed_while_taking_a_slot_does_not_block_others(
    store: LmdbStore, open_store: OpenStore, then: str
) -> None:
    def die_with_the_semaphore() -> None:
        wrapper = open_store(readonly=True)._environment.lmdb
        wrapper._with_reader_table(lambda: os._exit(not wrapper._readers.try_acquire()))

    in_child(die_with_the_semaphore)
    if then == "open":
        in_child(open_store)
    elif then == "write":
        assert commit(store, step("a")) == [Receipt]
    assert store.head() == (then == "write")
