"""The guide's changes and safe ways, each deployed once. The full campaign runs all changes."""

import re
import subprocess
import sys

import pytest

from tests.conftest import ROOT
from tests.faults.operations.deployments.changes import HURRIED, SAFE
from tests.faults.operations.deployments.deployment import Outcome

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.not_on("win32", reason="needs fork")]

GUIDE = ROOT / "docs/guides/schema-evolution.md"

# Each of these safe ways resembles another one, which is deployed with a rollback.
ROLLING_ON_LMDB = ["New tag for an added field"]
ROLLING_ON_POSTGRES = ["New tag for a renamed field"]


def guide_table() -> dict[str, Outcome]:
    guide = GUIDE.read_text()
    section = guide.partition("## Find your change")[2].partition("\n## ")[0]
    _header, *rows = re.findall(r"^\| ([^|]+) \| (\w[^|]*) \|", section, re.MULTILINE)
    return {name: Outcome.REFUSED if outcome == "Won't start" else Outcome[outcome.upper()] for name, outcome in rows}


def campaign(names: list[str], *arguments: str) -> dict[str, Outcome]:
    """Run one way of the campaign in a new process, which has no threads and so can fork."""
    command = [sys.executable, "-m", "tests.faults.operations", "deployments", *arguments]
    command += [f"--change={name}" for name in names]
    result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    assert result.returncode == 0, result.stdout
    rows = dict(line.rsplit(maxsplit=1) for line in result.stdout.splitlines())
    return {name: Outcome[rows[name].upper()] for name in names}


def test_changes_end_as_the_guide_states() -> None:
    table = guide_table()
    assert table
    assert table == {change.name: change.worst for change in HURRIED if change.name in table}
    assert campaign(list(table), "lmdb", "--way=rollback") == table


def test_safe_ways_survive_a_rollback() -> None:
    names = [change.name for change in SAFE if change.name not in ROLLING_ON_LMDB + ROLLING_ON_POSTGRES]
    campaign(names, "lmdb", "--way=rollback")


def test_old_and_new_processes_run_side_by_side_on_lmdb() -> None:
    campaign(ROLLING_ON_LMDB, "lmdb", "--way=rolling")


def test_old_and_new_processes_run_side_by_side_on_postgres(postgres_server: str) -> None:
    names = ["Rename an event's nested field", *ROLLING_ON_POSTGRES]
    campaign(names, "postgres", "--way=rolling", f"--server={postgres_server}")
