"""The bank example, started with its `run.py`."""

import os
import re
import subprocess
import sys
from pathlib import Path

import httpx

import journal
from tests.conftest import ROOT
from tests.support.postgres import free_port
from tests.support.threads import wait_until

STATEMENT = {"balance": 500, "lines": [["open:bob", 100], ["rent", 400]]}
REBUILD = """
import bank, journal

with journal.open("bank.journal", state=bank.accounts) as j:
    bank.statements.rebuild(j)
"""


def test_one_command_starts_a_bank_that_makes_each_transfer_once(tmp_path: Path) -> None:
    port = free_port()
    command = [sys.executable, str(ROOT / "docs/examples/bank/run.py"), str(port), str(free_port())]
    # uvicorn closes an idle connection after 5 seconds, which can coincide with the request after a rebuild.
    headers = {"Connection": "close"}
    journal.open(tmp_path / "bank.journal", create=True).close()
    with (
        subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process,
        httpx.Client(
            base_url=f"http://127.0.0.1:{port}", transport=httpx.HTTPTransport(retries=8), headers=headers, timeout=60
        ) as client,
    ):
        try:
            assert process.stderr is not None
            lines = process.stderr
            for _worker in range(2):
                assert any("startup complete" in line for line in lines)
            use_bank(client)
            subjects = (line.strip() for line in lines if line.startswith("Subject"))
            mails = {next(subjects) for _ in range(3)}
            assert rebuild(tmp_path).returncode == 0
            assert client.get("/statements/bob").json() == STATEMENT
            check_refused_mails_fail(tmp_path)
            check_rebuild_is_refused_after_compaction(client, tmp_path)
        finally:
            process.terminate()
            _, shutdown = process.communicate()

    assert mails == {"Subject: Welcome ann", "Subject: Welcome bob", "Subject: Receipt rent"}
    assert shutdown.count("shutdown complete") == 2
    errors = re.findall(r"Traceback.*\n(?: .*\n)*(.*)", shutdown)
    assert [error for error in errors if "550 no such mailbox" not in error] == []


def rebuild(directory: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", REBUILD]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "docs/examples/bank")}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)


def check_refused_mails_fail(directory: Path) -> None:
    refused = {("account-cat", 1, op_id, "mail") for op_id in ("open:cat", "tip")}
    with journal.open(directory / "bank.journal") as j:
        wait_until(lambda: {record.key for record in j.effects(phase="failed")} == refused)


def check_rebuild_is_refused_after_compaction(client: httpx.Client, directory: Path) -> None:
    with journal.open(directory / "bank.journal") as j:
        j.wait_for_cursor("mails", j.head(), timeout=60)
        j.store.compact("account-ann", next(j.read(stream="account-ann")).position, past_state=True)

    refusal = rebuild(directory)
    assert refusal.returncode != 0
    assert "compact" in refusal.stderr
    assert client.get("/statements/bob").json()["balance"] == 500


def use_bank(client: httpx.Client) -> None:
    ann = {"name": "ann", "email": "ann@example.org", "cents": 500}
    bob = {"name": "bob", "email": "bob@example.org", "cents": 100}
    for customer in (ann, bob, ann):
        client.post("/accounts", json=customer).raise_for_status()
    assert client.post("/accounts", json=bob | {"name": "ann"}).status_code == 409

    # The mail server refuses this receipt, which comes before Ann's.
    client.post("/accounts", json={"name": "cat", "email": "cat@example.invalid", "cents": 1}).raise_for_status()
    client.post("/transfers", json={"id": "tip", "source": "cat", "target": "ann", "cents": 1}).raise_for_status()

    rent = {"id": "rent", "source": "ann", "target": "bob", "cents": 400}
    written = client.post("/transfers", json=rent).raise_for_status().json()
    assert client.post("/transfers", json=rent).json() == written
    assert client.post("/transfers", json=rent | {"id": "more"}).json() == {"detail": "insufficient funds"}
    assert client.post("/transfers", json=rent | {"cents": 900}).status_code == 409
    assert client.post("/transfers", json=rent | {"source": "bob", "target": "ann"}).status_code == 409
    assert client.post("/transfers", json=rent | {"id": "gift", "target": "eve"}).status_code == 422

    assert client.get("/statements/bob", params=written).json() == STATEMENT
    assert client.get("/statements/bob", params={"position": 10**9}).status_code == 422
