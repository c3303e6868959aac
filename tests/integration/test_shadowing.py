"""A module of the application that has the same name as the library's package `recovery`."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import recovery

ACTING_SCRIPT = "print('refunded every order')\n"


def python(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, check=False)


def advice_for(path: Path) -> str:
    return f"{path} has the same name as the package 'recovery', which is part of effect-journal. Rename it"


@pytest.mark.parametrize("file, named", [("recovery.py", "recovery.py"), ("recovery/__init__.py", "recovery")])
@pytest.mark.parametrize("arguments", [("-c", "import journal"), ("-m", "journal", "--help")], ids=["import", "module"])
def test_own_recovery_is_named_and_not_run(tmp_path: Path, arguments: tuple[str, ...], file: str, named: str) -> None:
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(ACTING_SCRIPT)

    done = python(tmp_path, *arguments)

    assert done.returncode != 0
    assert advice_for(tmp_path / named) in done.stderr
    assert done.stdout == ""


@pytest.mark.parametrize("arguments", [("recovery.py",), ("-c", "import recovery")], ids=["script", "import"])
def test_own_recovery_that_imports_journal_is_named_and_runs_once(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    (tmp_path / "recovery.py").write_text(ACTING_SCRIPT + "import journal")

    done = python(tmp_path, *arguments)

    assert f"ImportError: {advice_for(tmp_path / 'recovery.py')}" in done.stderr
    assert done.stdout == "refunded every order\n"


def test_directory_that_is_not_a_package_is_accepted(tmp_path: Path) -> None:
    (tmp_path / "recovery").mkdir()
    (tmp_path / "recovery" / "refund.py").write_text(ACTING_SCRIPT)
    (tmp_path / "shop.py").write_text("import journal; journal.open('j', create=True).close()")

    assert python(tmp_path, "shop.py").returncode == 0


@pytest.mark.parametrize("entry", ["packages", "packages.zip"])
def test_library_package_is_accepted_apart_from_journal(tmp_path: Path, entry: str) -> None:
    shutil.copytree(Path(recovery.__file__).parent, tmp_path / "packages" / "recovery")
    shutil.make_archive(str(tmp_path / "packages"), "zip", tmp_path / "packages")
    location = str(tmp_path / entry)
    program = f"import sys; sys.path.insert(0, {location!r}); import journal, recovery; print(recovery.__file__)"

    assert python(tmp_path, "-c", program).stdout.startswith(location + os.sep)
