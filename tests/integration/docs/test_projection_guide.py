"""Run the guide's projection through a rebuild, a restore and the deletion of old events."""

import pathlib
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, write_files

SETUP = """
import journal
from orders import Paid, Placed
from unpaid import Unpaid

table = Unpaid()

def place(j, number):
    return j.append(f"order-{number}", Placed(5), op_id="placed")

def projection(j):
    return j.projection("unpaid", apply=table.apply, checkpoint=table.checkpoint)
"""


@pytest.fixture(autouse=True)
def _files(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/guides/read-models.md")


def run(program: str) -> str:
    return subprocess.check_output([sys.executable, "-c", SETUP + program], text=True)


def test_read_model_refuses_a_page_that_was_read_before_a_rebuild() -> None:
    program = """
with journal.open(":memory:", events=Placed | Paid) as j:
    first, second = place(j, 1), place(j, 2)
table.checkpoint()
table.apply([first])
table.checkpoint()
table.clear()
try:
    table.apply([second])
except RuntimeError:
    print(table.checkpoint(), table.read())
"""

    assert run(program) == "0 []\n"


def test_rebuild_removes_the_events_that_a_restore_lost() -> None:
    program = """
with journal.open("lost", events=Placed | Paid) as j, projection(j):
    place(j, 1)
    j.store.backup("backup")
    j.wait_for_cursor("unpaid", place(j, 2).position)
journal.restore("backup", "restored")

with journal.open("restored", events=Placed | Paid) as j, projection(j):
    placed = place(j, 3)
    table.clear()
    j.save_cursor("unpaid", 0)
    j.wait_for_cursor("unpaid", placed.position)
print(table.read())
"""

    assert run(program) == "['order-1', 'order-3']\n"


def test_projection_starts_at_the_end_after_events_were_forgotten() -> None:
    program = """
from datetime import timedelta
from journal.errors import CompactedCursorError
from journal.testing import ManualClock

clock = ManualClock()
with journal.open(":memory:", events=Placed, clock=clock) as j:
    place(j, 1)
    j.recover("mails", intents=lambda event: [])
    clock.advance(timedelta(days=2))
    j.store.forget_events("order-", older_than=timedelta(days=1))
    try:
        with projection(j):
            print("started at the beginning")
    except CompactedCursorError:
        table.clear(position=j.head())
    with projection(j):
        j.wait_for_cursor("unpaid", place(j, 2).position)
print(table.read())
"""

    assert run(program) == "['order-2']\n"
