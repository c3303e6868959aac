"""Extend the README's service as a reader would."""

import contextlib
import pathlib
import sqlite3
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, write_files

# It has the fields of `Booked`, so code that ignores the type would count it as a booking.
THIRD_TYPE = """
@dataclass
class Waitlisted:
    guest: str
    seats: int

Event = Waitlisted | """
USE_THIRD_TYPE = """
from tickets import Waitlisted, app, guests

app.journal.append("hamlet", Waitlisted("bo", 5), op_id="request-2")
app.recover()
guests.rebuild()
print(*(type(event.data).__name__ for event in app.journal.read("hamlet")), app.journal.load("hamlet").state)
app.close()
"""


def python(*arguments: str) -> str:
    return subprocess.check_output([sys.executable, *arguments], stderr=subprocess.STDOUT, text=True, timeout=120)


def test_third_event_type_breaks_neither_stored_events_nor_the_read_model(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "README.md")
    python("tickets.py")
    service = tmp_path / "tickets.py"
    service.write_text(service.read_text(encoding="utf-8").replace("\nEvent = ", THIRD_TYPE), encoding="utf-8")

    assert python("-c", USE_THIRD_TYPE) == "SeatsAdded Booked Waitlisted 98\n"

    with contextlib.closing(sqlite3.connect("tickets.db")) as db:
        assert db.execute("SELECT * FROM guests").fetchall() == [("hamlet", "ana")]
