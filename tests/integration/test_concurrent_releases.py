"""The check of types, while other processes have the journal open."""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import psycopg
import pytest

import journal
from journal._engine.runtime import opening, type_check
from tests.support.interpreter import Interpreter, InterpreterError
from tests.support.models import struct
from tests.support.postgres import connect
from tests.support.races import Races

Sold = struct("Sold", tag="sold", discount=(int, 0))
Renamed = struct("Sold", tag="sold", rebate=(int, 0))
Other = struct("Other", tag="other")

PAYOUTS = """
from dataclasses import dataclass
from journal import Ignorable, Intent
paid = []
def pay():
    def intents(event):
        cents = event.data.cents - getattr(event.data, "fee", 0)
        return [Intent(event.effect_key("pay"), lambda: paid.append(cents))]
    j.recover("payouts", intents=intents, start="beginning")
    return paid
@dataclass
class Closed:
    pass
@dataclass
class Payout:
    cents: int
"""


@pytest.fixture
def short_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(opening, "_BACKOFF_FACTORS", (1,))


@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
def test_old_release_keeps_serving_while_an_added_field_is_refused_and_both_ways_out_work(
    new_journal_location: Callable[[], str], is_async: bool
) -> None:
    location = new_journal_location()
    start = f"j = journal.open({location!r}, create=True, events=Event)"
    start_async = f"""
import asyncio
async def start():
    await (await journal.open_async({location!r}, events=Event)).aclose()
asyncio.run(start())
"""
    with contextlib.closing(Interpreter()) as old, contextlib.closing(Interpreter()) as new:
        old.run(f"{PAYOUTS}Event = Payout | Closed\n{start}")
        with pytest.raises(InterpreterError, match=r"^TypeError: this release adds Payout\.fee, which"):
            new.run(f"{PAYOUTS}    fee: int = 100\nEvent = Payout | Closed\n{start_async if is_async else start}")
        old.run("j.append('ann', Payout(500), op_id='1')")
        assert old.evaluate("pay()") == [500]

        new.run(f"""{PAYOUTS}    note: journal.Ignorable[str] = ""
@dataclass
class PayoutWithFee(Payout):
    fee: int = 100
Event = Payout | PayoutWithFee | Closed
{start}
j.append("bob", Payout(700, note="urgent"), op_id="1")
j.append("cat", PayoutWithFee(1000), op_id="1")
""")
        with pytest.raises(InterpreterError, match=r"^InvalidOperationError"):
            old.run("pay()")

        assert (old.evaluate("paid"), new.evaluate("pay()")) == ([500, 700], [900])


def test_subclass_of_a_single_plain_class_is_not_paid_by_the_old_release(
    new_journal_location: Callable[[], str],
) -> None:
    location = new_journal_location()
    subclass = "@dataclass\nclass PayoutWithFee(Payout):\n    fee: int = 100\n"
    with contextlib.closing(Interpreter()) as old, contextlib.closing(Interpreter()) as new:
        old.run(f"{PAYOUTS}j = journal.open({location!r}, create=True, events=Payout)")
        old.run("j.append('ann', Payout(500), op_id='1')")
        new.run(f"{PAYOUTS}{subclass}j = journal.open({location!r}, events=Payout | PayoutWithFee)")
        new.run("j.append('cat', PayoutWithFee(1000), op_id='1')")
        with pytest.raises(InterpreterError, match=r"^InvalidOperationError"):
            old.run("pay()")

        assert (old.evaluate("paid"), new.evaluate("pay()")) == ([500], [900])


@pytest.mark.usefixtures("short_backoff")
def test_rollback_and_removed_field_start_beside_another_writer(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    with journal.open(location, create=True, events=Sold) as j:
        j.append("sales", Sold(), op_id="1")

    with contextlib.closing(Interpreter()) as process:
        process.run(f"j = journal.open({location!r})")
        for release in (struct("Sold", tag="sold"), Sold):
            journal.open(location, events=release).close()
        with pytest.raises(TypeError, match=r'adds Sold\.fee.*start once with check_types="warn"'):
            journal.open(location, events=struct("Sold", tag="sold", fee=(int, 0)))
        for mode in ("warn", "refuse"):
            journal.open(location, events=struct("Sold", tag="sold", fee=(int, 0)), check_types=mode).close()


@pytest.mark.usefixtures("short_backoff")
def test_added_field_is_refused_after_a_failover_that_the_old_release_has_survived(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True, events=Sold) as j:
        j._store.mark_restored()

        with pytest.raises(TypeError, match=r"adds Sold\.fee"):
            journal.open(postgres_url, events=struct("Sold", tag="sold", discount=(int, 0), fee=(int, 0)))


@pytest.mark.usefixtures("short_backoff")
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


def test_eight_processes_of_a_new_release_start_at_once(
    new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    """Each first check waits until all eight have the journal open, so each of them finds other writers."""
    location = new_journal_location()
    with journal.open(location, create=True, events=Sold | struct("Unused", tag="unused", old=(int, 0))) as j:
        j.append("sales", Sold(), op_id="1")
    release = f"""
import msgspec, os
from pathlib import Path
from journal._engine.runtime import type_check
from tests.support.threads import wait_until
class Sold(msgspec.Struct, tag="sold"):
    discount: int = 0
    fee: int = 0
class Unused(msgspec.Struct, tag="unused"):
    renamed: int = 0
def meet(name):
    (Path({str(tmp_path)!r}) / f"{{name}}-{{os.getpid()}}").touch()
    wait_until(lambda: len(list(Path({str(tmp_path)!r}).glob(f"{{name}}-*"))) == 8)
def review_together(*arguments, review_types=type_check.review_types):
    meet("opened")
    review = review_types(*arguments)
    meet("reviewed")
    return review
type_check.review_types = review_together
"""

    with contextlib.ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        processes = [stack.enter_context(contextlib.closing(Interpreter())) for _ in range(8)]
        for process in processes:
            process.run(release)
        starts = [
            pool.submit(process.run, f"j = journal.open({location!r}, events=Sold | Unused)") for process in processes
        ]
        assert [start.exception() for start in starts] == [None] * 8


def test_release_is_compared_with_one_that_started_just_before_it(postgres_url: str, races: Races) -> None:
    with journal.open(postgres_url, create=True, events=struct("Sold", tag="sold")) as j:
        j.append("sales", {"type": "sold"}, op_id="1")
    start_other = partial(journal.open, postgres_url, events=Sold, check_types="warn")
    races.before(type_check, "save_histories", lambda: start_other().close())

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
