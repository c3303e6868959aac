"""The examples in docstrings run, and fit a page of the site."""

import doctest
import importlib
import pathlib
import pkgutil
import re
import textwrap

import pytest

import journal
import recovery
from tests.integration.docs.pages import ROOT, wide_lines

MODULES = [
    name
    for package in (journal, recovery)
    for name in [
        package.__name__,
        *(found.name for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")),
    ]
    if not name.endswith("__main__") and name != "journal.contrib.django.tasks"  # It needs Django 6.
]


@pytest.mark.parametrize("name", MODULES)
def test_docstring_examples_run(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.chdir(tmp_path)
    module = importlib.import_module(name)
    monkeypatch.delitem(vars(module), "settings", raising=False)  # doctest would evaluate Django's lazy object.

    result = doctest.testmod(module, optionflags=doctest.ELLIPSIS, report=True)

    assert result.failed == 0


def test_docstring_examples_fit_the_page() -> None:
    sources = [
        path.read_text(encoding="utf-8") for name in ("journal", "recovery") for path in (ROOT / name).rglob("*.py")
    ]
    # An example ends at a blank line, or with its docstring.
    examples = [
        found for source in sources for found in re.findall(r'^ *>>> .*\n(?:(?! *""").+\n)*', source, re.MULTILINE)
    ]

    assert [line for example in examples for line in wide_lines(textwrap.dedent(example))] == []
