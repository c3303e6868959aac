"""The programs that users copy pass the strict modes of mypy and pyright."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.docs.pages import ROOT, write_files


@pytest.fixture
def examples(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a directory with the README's programs and the ticket service, and return it."""
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "README.md")
    assert sorted(file.name for file in tmp_path.glob("*.py")) == ["shop.py", "test_shop.py", "web.py"]
    shutil.copytree(ROOT / "docs/examples/tickets", tmp_path, dirs_exist_ok=True)
    return tmp_path


def check(*arguments: str) -> None:
    done = subprocess.run([sys.executable, "-m", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_strict_mypy_accepts_the_examples(examples: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYPYPATH", str(ROOT))

    # The library is checked with the project's own settings.
    check("mypy", "--strict", "--follow-imports=silent", f"--cache-dir={os.devnull}", str(examples))


def test_strict_pyright_accepts_the_examples(examples: Path) -> None:
    settings = {"typeCheckingMode": "strict", "extraPaths": [str(ROOT)]}
    (examples / "pyrightconfig.json").write_text(json.dumps(settings), encoding="utf-8")

    check("pyright", "--pythonpath", sys.executable)
