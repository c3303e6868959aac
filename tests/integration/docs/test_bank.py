"""The bank example, started as its page describes. tests/faults/bank runs it with faults."""

import subprocess
import sys
from pathlib import Path

import httpx

import journal
from tests.conftest import ROOT
from tests.support.postgres import free_port


def test_one_command_starts_a_bank_that_makes_each_transfer_once(tmp_path: Path) -> None:
    port = free_port()
    command = [sys.executable, str(ROOT / "docs/examples/bank/run.py"), str(port), str(free_port())]
    with (
        subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process,
        httpx.Client(
            base_url=f"http://127.0.0.1:{port}", transport=httpx.HTTPTransport(retries=8), timeout=60
        ) as client,
    ):
        try:
            assert process.stderr is not None
            for _worker in range(2):
                assert any("startup complete" in line for line in process.stderr)
            use_bank(client)
            subjects = (line.strip() for line in process.stderr if line.startswith("Subject"))
            mails = {next(subjects) for _ in range(3)}
            check_rebuild_is_refused_after_compaction(client, tmp_path)
        finally:
            process.terminate()
            _, shutdown = process.communicate()

    assert mails == {"Subject: Welcome ann", "Subject: Welcome bob", "Subject: Receipt rent"}
    assert shutdown.count("shutdown complete") == 2
    assert "Traceback" not in shutdown


def check_rebuild_is_refused_after_compaction(client: httpx.Client, directory: Path) -> None:
    with journal.open(directory / "bank.journal") as j:
        j.compact(
            "account-ann", next(j.read(stream="account-ann")).position, past_cursors=["receipts"], past_state=True
        )

    assert client.post("/rebuild").status_code == 409
    assert client.get("/statements/bob").json()["balance"] == 500


def use_bank(client: httpx.Client) -> None:
    ann = {"name": "ann", "email": "ann@example.org", "cents": 500}
    bob = {"name": "bob", "email": "bob@example.org", "cents": 100}
    for customer in (ann, bob, ann):
        client.post("/accounts", json=customer).raise_for_status()
    assert client.post("/accounts", json=bob | {"name": "ann"}).status_code == 409

    rent = {"id": "rent", "source": "ann", "target": "bob", "cents": 400}
    written = client.post("/transfers", json=rent).raise_for_status().json()
    assert client.post("/transfers", json=rent).json() == written
    assert client.post("/transfers", json=rent | {"id": "more"}).status_code == 402
    assert client.post("/transfers", json=rent | {"cents": 900}).status_code == 409
    assert client.post("/transfers", json=rent | {"source": "bob", "target": "ann"}).status_code == 409
    assert client.post("/transfers", json=rent | {"id": "gift", "target": "eve"}).status_code == 422

    statement = {"balance": 500, "lines": [["open", 100], ["rent", 400]]}
    assert client.get("/statements/bob", params=written).json() == statement
    client.post("/rebuild").raise_for_status()
    assert client.get("/statements/bob", params=written).json() == statement
