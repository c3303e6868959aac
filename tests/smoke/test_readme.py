import os
import re
import subprocess
import sys
from pathlib import Path

from tests.conftest import ROOT
from tests.support.cli import run


def test_first_example_is_killed_and_does_not_repeat_its_effect(disk_path: Path) -> None:
    example = re.search(r"```python.*?\n(.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    assert example is not None
    command = [sys.executable, "-c", example[1]]
    assert run("init", disk_path / "shop.journal").exit_code == 0
    crashing = os.environ | {"CRASH": "1"}

    assert subprocess.call(command, cwd=disk_path, env=crashing) == (9 if sys.platform == "win32" else -9)
    assert subprocess.check_output(command, cwd=disk_path, text=True) == "charges: 1\n"
