import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.docs.cron.providers import Bank, MailServer, mail_server
from tests.integration.docs.pages import ROOT, edit
from tests.support.http_server import serving

EXAMPLES = ROOT / "docs/examples/cron"


@pytest.fixture
def mail(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MailServer]:
    """Change to a directory with the scripts and their old versions, and provide their mail server."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    with mail_server() as server:
        shutil.copy(EXAMPLES / "sheet.py", ".")
        for script in (EXAMPLES / "newsletter.py", EXAMPLES / "payouts.py", *Path(__file__).parent.glob("old_*.py")):
            shutil.copy(script, ".")
            edit(script.name, '"localhost", 8025', f'"127.0.0.1", {server.port}')
        yield server


@pytest.fixture
def bank(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bank]:
    with serving(Bank()) as server:
        monkeypatch.setenv("BANK_URL", server.url)
        yield server
