"""The commands of docs/internals/format.md upgrade a journal of format 3 to 7 whose program died in a charge."""

import json
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.integration.docs.pages import ROOT, read_blocks
from tests.support import programs

pytestmark = [
    pytest.mark.slow(nightly=True),
    pytest.mark.needs("git history"),
    pytest.mark.not_on("win32", reason="the commands need bash, and the program sends itself SIGKILL"),
]

PAGE = ROOT / "docs" / "internals" / "format.md"
SHOP = Path(__file__).with_name("old_shop.py")
WRITERS = {3: "67383f34", 4: "1e61b4bd", 5: "da74d8a4", 6: "6de086fe", 7: "aa5dfe8f"}
"""For each format, a commit that writes it."""


def run(command, directory, status=0, **variables):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path} | variables
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout


def documented_commands(old_format):
    """Return the page's commands, without the calls of `old` that come before the format's row in the table."""
    (script,) = [block.text for block in read_blocks(PAGE) if block.text.startswith("old()")]
    for row, commit in re.findall(r"^\| (\d) \| `(\w+)` \|", PAGE.read_text(), re.MULTILINE):
        if int(row) < old_format:
            script = re.sub(rf"^old {commit} .*\n", "", script, flags=re.MULTILINE)
    return script


@pytest.mark.parametrize("old_format", WRITERS)
def test_documented_migration_lets_this_version_charge_each_order_once(old_format, new_journal_location, tmp_path):
    git = programs.git_with_commit(ROOT, WRITERS[old_format])
    location, ledger, code = new_journal_location(), tmp_path / "ledger", tmp_path / "code"
    run([git, "archive", "--output", tmp_path / "code.tar", WRITERS[old_format], "journal", "recovery"], ROOT)
    code.mkdir()
    run(["tar", "-xf", tmp_path / "code.tar"], code)
    run([sys.executable, SHOP, "start", location, ledger], tmp_path, -signal.SIGKILL, PYTHONPATH=str(code))

    printed = run(["bash", "-c", documented_commands(old_format)], ROOT, LOCATION=location, TMPDIR=str(tmp_path))
    report = json.loads(run([sys.executable, SHOP, "finish", location, ledger], tmp_path).splitlines()[-1])

    steps = re.findall(r"was migrated from format (\d) to format (\d)", printed)
    assert steps == [(str(number), str(number + 1)) for number in range(old_format, 8)]
    assert "no problems found" in printed
    assert report == {
        stream: {"cents": [100, 200, 300, 400, 500], "resumed_at": f"{stream}-2", "stopped": stopped}
        for stream, stopped in {"charged": None, "unsent": None, "idempotent": None, "unknown": "uncertain"}.items()
    }
    requests = [tuple(line.split()) for line in ledger.read_text().splitlines()]
    expected = [f"{stream}-{number}" for stream in ("charged", "unsent", "idempotent") for number in (1, 2, 3, 4, 5)]
    expected += ["unknown-1", "unknown-2", "unknown-3"]  # The later orders wait for an operator.
    assert Counter(order for order, _key in requests) == Counter([*expected, "idempotent-3"])
    # The bank ignores the one repeat only if it has the idempotency key that the old commit sent.
    assert len({key for _order, key in requests}) == len(expected)
