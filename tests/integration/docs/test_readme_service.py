"""Kill and extend the README's service as a reader would."""

import pathlib
import signal
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, read_blocks, write_files

CHARGED_ONCE = "charges: {'order-7': 1}\n"
DIE_AFTER_CHARGE = """
import os, runpy
from journal.testing import FakeProvider

def deliver_and_die(self, key, deliver=FakeProvider.deliver):
    deliver(self, key)
    os.kill(os.getpid(), 9)

FakeProvider.deliver = deliver_and_die
runpy.run_path("service.py", run_name="__main__")
"""
# It has the fields of `Placed`, so code that ignores the type would charge for it.
SECOND_TYPE = """
class Quoted(msgspec.Struct, tag=True):
    cents: int

app = App("service.journal", events=Placed | Quoted)
"""
USE_SECOND_TYPE = """
from service import Quoted, app, bank

app.journal.append("order-8", Quoted(500), op_id="request-2")
app.recover()
print(*(type(event.data).__name__ for event in app.journal.read()), bank.deliveries())
app.close()
"""


@pytest.fixture
def service(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    """Change to a directory with the README's programs, and return the path of the service."""
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "README.md")
    return tmp_path / "service.py"


def python(*arguments: str) -> str:
    return subprocess.check_output([sys.executable, *arguments], text=True, timeout=120)


def test_programs_stay_short() -> None:
    blocks = read_blocks(ROOT / "README.md")
    lines = {block.title: block.text.count("\n") for block in blocks if block.language == "python"}

    assert lines["shop.py"] <= 25
    assert lines["service.py"] <= 35


def test_service_that_is_killed_after_the_charge_looks_it_up(service: pathlib.Path) -> None:
    assert subprocess.call([sys.executable, "-c", DIE_AFTER_CHARGE], timeout=120) == -signal.SIGKILL

    assert python(service.name) == CHARGED_ONCE
    assert python("-c", "from service import app; print(*(job.status for job in app.jobs()))") == "completed\n"


def test_second_event_type_breaks_neither_stored_events_nor_the_reaction(service: pathlib.Path) -> None:
    python(service.name)
    source = service.read_text(encoding="utf-8")
    service.write_text(source.replace('\napp = App("service.journal", events=Placed)\n', SECOND_TYPE), encoding="utf-8")

    assert python("-c", USE_SECOND_TYPE) == "Placed Quoted {'order-7': 1}\n"
