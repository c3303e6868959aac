"""Version 1.x keeps the names in docs/reference/guarantees.md, and the parameters in stable_core.txt.

Change a line of that file only to add an optional parameter that moves no positional one.
"""

import ast
import inspect
import operator
import pathlib
import re
import types

import pytest

import journal
from journal.app.read_models import ReadModel
from journal.testing import FakeProvider
from journal.values import Loaded
from tests.conftest import ROOT
from tests.integration.docs.pages import read_blocks

LINES = pathlib.Path(__file__).with_name("stable_core.txt").read_text(encoding="utf-8").splitlines()
PINNED = {line.partition("(")[0]: line for line in LINES}
EXPORTS = {name: getattr(journal, name) for name in journal.__all__}
API = types.SimpleNamespace(**EXPORTS, ReadModel=ReadModel, FakeProvider=FakeProvider, Loaded=Loaded)


def describe(name: str) -> str:
    """Return a signature without its annotations, whose text depends on the version of Python."""
    parameters = inspect.signature(operator.attrgetter(name)(API)).parameters.values()
    plain = [each.replace(annotation=each.empty) for each in parameters if each.name != "self"]
    return f"{name}{inspect.Signature(plain)}"


def kept_names() -> tuple[set[str], set[str]]:
    """Return the names in the two lists of the guarantees: the exported ones, and the others."""
    text = (ROOT / "docs/reference/guarantees.md").read_text(encoding="utf-8")
    section = text.split("# What version 1.x keeps\n")[1].split("\n#")[0]
    exported, others = [part for part in section.split("\n\n") if part.startswith("- ")]
    return set(re.findall(r"`(\w+)`", exported)), set(re.findall(r"`(\w+)`", others))


def imported_names(source: str) -> set[str]:
    """Return the names that a program imports from the library."""
    imported: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.ImportFrom(module=str(module)) if module.partition(".")[0] in {"journal", "recovery"}:
                imported.update(alias.name for alias in node.names)
    return imported


@pytest.mark.parametrize("name", PINNED)
def test_signature_is_unchanged(name: str) -> None:
    assert describe(name) == PINNED[name]


def test_guarantees_name_every_export_and_pinned_class() -> None:
    exported, others = kept_names()

    assert exported == set(EXPORTS)
    assert {name.partition(".")[0] for name in PINNED} <= exported | others


def test_readme_and_ticket_service_import_only_names_that_are_kept() -> None:
    sources = [block.text for block in read_blocks(ROOT / "README.md") if block.language == "python"]
    sources += [path.read_text(encoding="utf-8") for path in (ROOT / "docs/examples/tickets").glob("*.py")]
    imported = {name for source in sources for name in imported_names(source)}
    exported, others = kept_names()

    assert "FakeProvider" in imported
    assert imported - exported - others == set()
