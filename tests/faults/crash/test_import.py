"""An import of GitHub's webhooks that is killed, repeated and exported."""

import json
import lzma
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import journal

WEBHOOKS = Path(__file__).parents[3] / "benchmarks" / "data" / "webhooks.jsonl.xz"
KILLED_IMPORT = """
import itertools, json, os, signal, sys
import journal

calls = itertools.count()

def kill_midway(event, state):
    if next(calls) == 300:
        os.kill(os.getpid(), signal.SIGKILL)

journal.open(sys.argv[1], create=True, validate=kill_midway).store.import_events(map(json.loads, sys.stdin))
"""


def webhook_rows() -> list[dict[str, Any]]:
    """Return rows for more than one batch. The sample has no times of delivery, so they are an hour apart."""
    lines = lzma.decompress(WEBHOOKS.read_bytes()).splitlines() * 8
    return [
        {
            "stream": webhook["event"],
            "op_id": f"{webhook['delivery']}/{number}",
            "at": 1_557_933_640_123_456_789 + number * 3_600 * 10**9,
            "data": webhook["payload"],
            "actor": "github",
            "metadata": {"correlation_id": webhook["delivery"]},
        }
        for number, webhook in enumerate(map(json.loads, lines))
    ]


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_killed_import_is_completed_and_exports_its_input(
    request: pytest.FixtureRequest, tmp_path: Path, store: str
) -> None:
    location = request.getfixturevalue("empty_postgres_journal") if store == "postgres" else str(tmp_path / "journal")
    rows = webhook_rows()
    command = [sys.executable, "-c", KILLED_IMPORT, location]
    killed = subprocess.run(command, input="\n".join(map(json.dumps, rows)), text=True, check=False)
    assert killed.returncode == -signal.SIGKILL

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("reply"), lambda: None)]

    with journal.open(location, events=dict) as j:
        stored = len(list(j.read()))
        assert 0 < stored < len(rows)
        assert j.store.import_events(rows) == len(rows) - stored
        with j.consumer("replies", intents=intents, start="beginning", concurrency=2):
            j.wait_for_cursor("replies", j.head())
        j.recover(0, intents=intents)
        assert list(j.effects()) == []
        assert list(j.store.verify()) == []
        exported = [json.loads(json.dumps(vars(event))) for event in j.read()]

    for line, row in zip(exported, rows, strict=True):
        del line["metadata"]["$imported"]
        line["at"] = line.pop("at_ns")
        assert {field: line[field] for field in row} == row
