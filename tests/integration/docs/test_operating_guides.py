"""Run the parts of the operators' guides that need an incident first. `test_pages.py` runs the rest."""

import os
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient
from starlette.authentication import AuthCredentials, SimpleUser
from starlette.types import Receive, Scope, Send

import journal
from tests.integration.docs.pages import ROOT, edit, read_blocks, run_commands, write_files

INCIDENTS = ROOT / "docs/operate/troubleshooting.md"


@pytest.fixture(autouse=True)
def _directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


def shell(command: str) -> str:
    return subprocess.check_output(["bash", "-c", command], input="", text=True, timeout=120)


def test_parked_event_lets_others_pass_and_runs_after_a_fix() -> None:
    write_files(INCIDENTS)
    park, answers, *_ = read_blocks(INCIDENTS)
    retry, _dismiss = answers.text.splitlines()
    shell("journal init pay.journal")
    with pytest.raises(subprocess.CalledProcessError):
        shell("python pay.py ann five")

    run_commands(park)
    assert shell("python pay.py bob 700") == "paid bob 700\ndone\n"

    edit("pay.py", "int(event.data)", "int(event.data.replace('five', '5'))")
    shell(retry)
    assert shell("python pay.py") == "paid ann 5\ndone\n"


def test_mounted_interface_admits_only_an_operator() -> None:
    write_files(ROOT / "docs/operate/security.md")
    api = FastAPI()
    credentials = AuthCredentials()

    async def logged_in(scope: Scope, receive: Receive, send: Send) -> None:
        await api({**scope, "auth": credentials, "user": SimpleUser("ann")}, receive, send)

    with (
        journal.open("pay.journal", create=True) as j,
        TestClient(logged_in, base_url="https://shop.example.org") as client,
    ):
        runpy.run_path("dashboard.py")["mount_interface"](api, j)
        assert client.get("/journal/").status_code == 403

        credentials.scopes.append("journal:read")
        assert client.get("/journal/").status_code == 200
