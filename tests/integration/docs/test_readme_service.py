"""Kill, approve and break the README's service as a reader would."""

import pathlib
import re
import signal
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, read_blocks, write_files

DIE_AFTER_CHARGE = """
import os
from journal.testing import FakeProvider
from service import app, book

def deliver_and_die(self, key, deliver=FakeProvider.deliver):
    deliver(self, key)
    os.kill(os.getpid(), 9)

FakeProvider.deliver = deliver_and_die
book.submit("ann@example.org", id="booking-7")
app.recover()
"""
RESTART = """
from service import app, book, provider

{action}
app.recover()
print(book.job("booking-7").info().status, *provider.deliveries().values())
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

    assert lines["shop.py"] <= 26
    assert lines["service.py"] <= 35


@pytest.mark.usefixtures("service")
def test_killed_service_charges_once_and_mails_after_the_approval() -> None:
    [approval] = re.findall(r"`(book\.job.*?)`", (ROOT / "README.md").read_text(encoding="utf-8"))
    assert subprocess.call([sys.executable, "-c", DIE_AFTER_CHARGE], timeout=120) == -signal.SIGKILL

    assert python("-c", RESTART.format(action="")) == "waiting 1\n"
    assert python("-c", RESTART.format(action=approval)) == "completed 1 1\n"


@pytest.mark.slow
def test_crash_test_fails_if_the_mail_is_wrongly_declared_idempotent(service: pathlib.Path) -> None:
    source = service.read_text(encoding="utf-8")
    broken = source.replace("@app.effect  # no lookup", '@app.effect(idempotent="forever")  # no lookup')
    service.write_text(broken, encoding="utf-8")

    with pytest.raises(subprocess.CalledProcessError) as failure:
        python("-m", "pytest", "-q", "--tb=short", "test_service.py")

    assert "duplicate" in failure.value.output
