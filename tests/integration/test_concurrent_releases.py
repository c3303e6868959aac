"""The check of types, while other processes have the journal open."""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

import journal
from journal._engine.runtime import type_check
from tests.support.interpreter import Interpreter
from tests.support.models import struct
from tests.support.postgres import connect
from tests.support.races import Races

Sold = struct("Sold", tag="sold", discount=(int, 0))
Renamed = struct("Sold", tag="sold", rebate=(int, 0))
Other = struct("Other", tag="other")


def test_unused_type_is_refused_only_while_another_writer_is_open(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    with journal.open(location, create=True, events=Sold | Other) as j:
        j.append("others", Other(), op_id="1")

    with contextlib.closing(Interpreter()) as process:
        process.run(f"j = journal.open({location!r}, create=True)")
        with pytest.raises(TypeError, match="loses 'discount'"):
            journal.open(location, events=Renamed | Other)

        process.run(f"j.close(); j = journal.open({location!r}, readonly=True)")
        journal.open(location, events=Renamed | Other).close()


def test_empty_journal_refuses_nothing(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True, events=Sold):
        journal.open(postgres_url, events=Renamed).close()


def test_eight_processes_of_a_new_release_start_at_once(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    with journal.open(location, create=True, events=Sold) as j:
        j.append("sales", Sold(), op_id="1")
    release = """
import os, msgspec
class Sold(msgspec.Struct, tag="sold"):
    discount: int = 0
    pid: int = os.getpid()
"""

    with contextlib.ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        processes = [stack.enter_context(contextlib.closing(Interpreter())) for _ in range(8)]
        for process in processes:
            process.run(release)
        starts = [
            pool.submit(process.run, f"j = journal.open({location!r}, create=True, events=Sold)")
            for process in processes
        ]
        assert [start.exception() for start in starts] == [None] * 8


def test_release_is_compared_with_one_that_started_just_before_it(postgres_url: str, races: Races) -> None:
    with journal.open(postgres_url, create=True, events=struct("Sold", tag="sold")) as j:
        j.append("sales", {"type": "sold"}, op_id="1")
    races.before(type_check, "save_histories", lambda: journal.open(postgres_url, events=Sold).close())

    with pytest.raises(TypeError, match="loses 'discount'"):
        journal.open(postgres_url, events=Renamed)


def test_read_only_handle_is_refused_when_it_enqueues(postgres_url: str, postgres_server: str) -> None:
    with journal.open(postgres_url, create=True, events=Sold) as j, connect(postgres_server) as db, db.transaction():
        j.enqueue(db, "sales", Sold(), op_id="1")

    async def enqueue_async() -> None:
        async with (
            journal.open_async(postgres_url, events=Renamed, readonly=True) as j,
            await psycopg.AsyncConnection.connect(postgres_server) as db,
        ):
            await j.enqueue(db, "sales", Renamed(), op_id="2")

    with pytest.raises(TypeError, match="loses 'discount'"):
        asyncio.run(enqueue_async())
    with journal.open(postgres_url, events=Renamed, readonly=True) as j, connect(postgres_server) as db:
        with db.transaction(), pytest.raises(TypeError, match="loses 'discount'"):
            j.enqueue(db, "sales", Renamed(), op_id="2")
        assert len(j.admin.outbox()) == 1
