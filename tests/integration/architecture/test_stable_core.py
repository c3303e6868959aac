"""The stable core, which docs/guarantees.md names, keeps the parameters in stable_core.txt.

Change a line of that file only to add an optional parameter that moves no positional one.
"""

import inspect
import operator
import pathlib
import re

import pytest

import journal
from tests.conftest import ROOT

LINES = pathlib.Path(__file__).with_name("stable_core.txt").read_text(encoding="utf-8").splitlines()
PINNED = {line.partition("(")[0]: line for line in LINES}


def describe(name: str) -> str:
    """Return a signature without its annotations, whose text depends on the version of Python."""
    parameters = inspect.signature(operator.attrgetter(name)(journal)).parameters.values()
    plain = [each.replace(annotation=each.empty) for each in parameters if each.name != "self"]
    return f"{name}{inspect.Signature(plain)}"


def section(page: str, heading: str) -> str:
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    return text.split(f"# {heading}\n")[1].split("\n#")[0]


def methods_under(heading: str) -> list[str]:
    return re.findall(r"`(\w+)\(", section("reference/index.md", heading))


@pytest.mark.parametrize("name", PINNED)
def test_signature_is_unchanged(name: str) -> None:
    assert describe(name) == PINNED[name]


def test_guarantees_name_the_pinned_core() -> None:
    named = re.findall(r"`([\w.]+)`", section("guarantees.md", "The stable core").split("\n\n")[1])
    daily = [f"Journal.{name}" for name in methods_under("Daily use")]

    assert {*named, *daily} == set(PINNED)


def test_reference_has_each_method_in_one_group() -> None:
    listed = methods_under("Daily use") + methods_under("Low-level use") + methods_under("Maintenance")
    methods = [name for name, _ in inspect.getmembers(journal.Journal, inspect.isfunction) if not name.startswith("_")]

    assert sorted(listed) == methods
