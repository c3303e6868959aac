"""The stable core, which docs/guarantees.md names, keeps the parameters in stable_core.txt.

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


def section(page: str, heading: str) -> str:
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    return text.split(f"# {heading}\n")[1].split("\n#")[0]


def methods_under(heading: str) -> list[str]:
    return re.findall(r"`(\w+)\(", section("reference/index.md", heading))


def public_members() -> set[str]:
    """Return names such as `App.worker`, without those that a class inherits."""
    classes = {name: value for name, value in vars(API).items() if inspect.isclass(value)}
    return {f"{name}.{member}" for name, cls in classes.items() for member in vars(cls) if not member.startswith("_")}


def names_used_by(source: str) -> set[str]:
    """Return the names that a program imports from the library, and its attributes that may belong to the library."""
    known = {*EXPORTS, *(name.partition(".")[2] for name in public_members())}
    used: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.ImportFrom(module=str(module)) if module.partition(".")[0] in {"journal", "recovery"}:
                used.update(alias.name for alias in node.names)
            case ast.Attribute(value=ast.Name(id="uvicorn" | "command")):
                pass  # Uvicorn's `run` and Alembic's `check` have namesakes in the library.
            case ast.Attribute(attr=name) if name in known:
                used.add(name)
    return used


@pytest.mark.parametrize("name", PINNED)
def test_signature_is_unchanged(name: str) -> None:
    assert describe(name) == PINNED[name]


def test_guarantees_name_the_pinned_core() -> None:
    named = re.findall(r"`([\w.]+)`", section("guarantees.md", "The stable core").split("\n\n")[1])
    daily = [f"Journal.{name}" for name in methods_under("Daily use")]
    async_forms = {f"{name}_async" for name in named} & public_members()

    assert {*named, *daily, *async_forms} == set(PINNED)


def test_readme_and_ticket_service_use_only_the_stable_core() -> None:
    """Compare names without their classes, because the type of a variable is unknown here."""
    sources = [block.text for block in read_blocks(ROOT / "README.md") if block.language == "python"]
    sources += [path.read_text(encoding="utf-8") for path in (ROOT / "docs/examples/tickets").glob("*.py")]
    used = {name for source in sources for name in names_used_by(source)}
    named = re.findall(r"`([\w.]+)`", section("guarantees.md", "The stable core"))
    stable = {part for name in [*named, *PINNED] for part in name.split(".")}
    stable.update(journal.Committed.__struct_fields__, journal.Reducer.__struct_fields__, journal.Tag.__struct_fields__)

    assert {"Intent", "wait_async"} <= used
    assert used - stable == set()


def test_reference_has_each_method_in_one_group() -> None:
    listed = methods_under("Daily use") + methods_under("Low-level use") + methods_under("Maintenance")
    methods = [name for name, _ in inspect.getmembers(journal.Journal, inspect.isfunction) if not name.startswith("_")]

    assert sorted(listed) == methods
