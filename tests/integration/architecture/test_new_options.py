"""A maintainer who adds an option to `Intent` can't forget to handle it."""

import shutil
import subprocess
import sys
from pathlib import Path

import recovery

PROGRAM = """
import journal

with journal.open(":memory:") as j:
    j.append("order-1", "placed", op_id="1")
    charge = journal.Intent("charge", lambda: print("charged"), idempotent=False, priority=1)
    j.recover(0, intents=lambda event: [charge])
"""


def test_new_field_of_intent_raises_until_it_is_validated(tmp_path: Path) -> None:
    package = shutil.copytree(recovery.__path__[0], tmp_path / "recovery")
    source = package / "intents.py"
    field = "    request: Any = None\n"
    source.write_text(source.read_text("utf-8").replace(field, f"{field}    priority: int = 0\n"), "utf-8")

    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True, check=False)

    assert "_check_options() got an unexpected keyword argument 'priority'" in done.stderr
    assert done.stdout == ""
