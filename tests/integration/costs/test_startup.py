"""The modules that a program or a command loads before it does any work."""

import subprocess
import sys
from pathlib import Path

import journal


def modules_after(program: str, *arguments: object) -> set[str]:
    report = "import atexit, sys; atexit.register(lambda: print(*sys.modules))"
    command = [sys.executable, "-c", f"{report}; {program}", *map(str, arguments)]
    return set(subprocess.check_output(command, text=True).splitlines()[-1].split())


def below(package: str, modules: set[str]) -> set[str]:
    return {name.removeprefix(f"{package}.") for name in modules if name.startswith(f"{package}.")}


def test_import_loads_neither_the_async_api_nor_rich() -> None:
    modules = modules_after("import journal")

    assert modules & {"journal.aio", "cronsim", "rich", "structlog"} == set()


def test_command_loads_no_optional_tool(tmp_path: Path) -> None:
    journal.open(tmp_path, create=True).close()

    modules = modules_after("from journal.cli import main; main()", "store", "verify", tmp_path)

    assert below("journal", modules) & {"contrib", "testing", "ui"} == set()
