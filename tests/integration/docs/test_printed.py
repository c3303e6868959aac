"""Check the generated pages. To update them, run `docs/commands.py`, `docs/diagrams.py` and `docs/charts.py`."""

import importlib.util
from typing import Any

import pytest

from tests.conftest import ROOT


def script(name: str) -> Any:
    """Import a script from `docs/`."""
    spec = importlib.util.spec_from_file_location(name, ROOT / "docs" / f"{name}.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.mark.parametrize("name", ["commands", "diagrams"])
def test_generated_page_is_up_to_date(name: str) -> None:
    printer = script(name)
    page = printer.PAGE.read_text(encoding="utf-8")

    assert printer.renew(page) == page


def test_chart_is_up_to_date() -> None:
    charts = script("charts")

    assert charts.render(charts.RESULTS) == charts.CHART.read_text(encoding="utf-8")


def test_every_command_is_documented_and_has_help() -> None:
    printer = script("commands")
    page = printer.PAGE.read_text(encoding="utf-8")

    assert [name for name in printer.COMMANDS if f"## `journal {name}`\n" not in page] == []
    assert [name for name, command in printer.COMMANDS.items() if not command.help] == []
    assert [
        (name, parameter.name)
        for name, command in printer.COMMANDS.items()
        for parameter in command.params
        if not parameter.help
    ] == []
