"""Import side effects. `lint-imports` checks the layers."""

import importlib
import pkgutil
import re
import subprocess
import sys

import pytest

import journal
import recovery
from tests.conftest import ROOT


def test_every_module_can_be_imported() -> None:
    for package in (journal, recovery):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            if not module.name.endswith("__main__"):
                importlib.import_module(module.name)


def test_importing_journal_loads_no_optional_modules() -> None:
    unwanted = {"typer", "click", "http.server", "sqlite3", "multiprocessing", "prometheus_client", "opentelemetry"}
    program = "import sys, journal, recovery; print(*sys.modules)"

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)

    assert unwanted & set(done.stdout.split()) == set()


@pytest.mark.parametrize(
    "program",
    [
        "assert set(journal.__all__) <= set(dir(journal))",
        "from journal import *; assert set(journal.__all__) <= set(globals())",
        "import pickle; assert pickle.loads(pickle.dumps(journal.AsyncJournal)) is journal.AsyncJournal",
        "journal.aio.AsyncJournal",
        "journal.admin.Status, journal.store.StoreAdmin",
        "assert not hasattr(journal, 'AsyncJurnal')",
    ],
)
def test_names_that_are_imported_late_behave_like_the_others(program: str) -> None:
    subprocess.run([sys.executable, "-c", f"import journal; {program}"], check=True)


def test_no_module_imports_a_test_module() -> None:
    statement = re.compile(r"^ *(from|import) (tests\b|\.).*\btest_\w+", re.MULTILINE)

    importers = [path for path in (ROOT / "tests").rglob("*.py") if statement.search(path.read_text(encoding="utf-8"))]

    assert importers == []
