"""The modules that a program or a command loads before it does any work."""

import subprocess
import sys
from collections.abc import Callable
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


SERVICE = """
import journal

def mails(event):
    return [journal.Intent(event.effect_key("mail"), lambda: sent.append(event.data))]

def order(tx, item):
    tx.append("orders", item)

sent = []
with journal.open(sys.argv[1]) as j:
    j.append("orders", "tea", op_id="1")
    j.execute(order, "cake", key="2")
    j.recover("mails", intents=mails, start="beginning")
    with j.consumer("mails", intents=mails, concurrency=8):
        j.wait_for_cursor("mails", j.append("orders", "jam", op_id="3").position)
assert sent == ["tea", "cake", "jam"]
"""


def test_service_runs_without_the_operators_code(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    journal.open(location, create=True).close()

    modules = modules_after(SERVICE.lstrip(), location)

    assert "_engine" in below("journal", modules)
    assert below("journal", modules) & {"_ops", "admin", "store"} == set()
