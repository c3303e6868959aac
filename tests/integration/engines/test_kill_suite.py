"""The benchmark that kills the journal, DBOS and `eventsourcing` during a charge."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.docs.pages import ROOT

pytestmark = [
    pytest.mark.slow(nightly=True),
    pytest.mark.not_on("darwin", "win32", reason="the benchmarks are for Linux"),
]


@pytest.mark.parametrize(
    "part, counts",
    [
        ("plain", "1, uncertain | 2 | 2"),
        ("key", "1 (2 requests) | 1 (2 requests) | 1 (2 requests)"),
        ("expired", "1, uncertain | 2 | 2"),
        ("lookup", "1 | 1 | 1"),
        ("before", "0, uncertain | 1 | 1"),
        ("missing", "0, uncertain | 1 | 1"),
        ("absent", "1 | 1 | 1"),
    ],
)
def test_kill_gives_the_saved_counts(part: str, counts: str, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "benchmarks", "kill", "--only", part, "--disk", str(tmp_path)]

    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stderr
    _header, _rule, row = (line for line in result.stdout.splitlines() if line.startswith("|"))
    assert row.endswith(f"| {counts} |")
    assert row in (ROOT / "benchmarks" / "results" / "kill.md").read_text()
