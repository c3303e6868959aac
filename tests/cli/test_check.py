"""`journal check` on stored events."""

import sys
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest

import journal
from tests.support.cli import run, run_json


@dataclass
class Sold:
    discount_cents: int = 0


def test_check_reports_changed_events_unless_they_are_left_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with journal.open(tmp_path) as j:
        j.append_all("sales", [("1", {"discount": 500}), ("2", {"discount": 100})])
    monkeypatch.setitem(sys.modules, "sales", SimpleNamespace(app=journal.App(tmp_path, events=Sold)))
    monkeypatch.setattr(sys, "path", sys.path.copy())

    result = run("check", "sales:app")

    assert result.exit_code == 1
    assert result.stdout.startswith("2 events without a stored name")
    assert [finding["kind"] for finding in run_json("check", "sales:app")] == ["dropped"]
    assert run("check", "sales:app", "--no-events").exit_code == 0


def test_added_field_gets_a_note_that_does_not_fail_the_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    journal.open(tmp_path, events=make_dataclass("Sold", [])).close()
    monkeypatch.setitem(sys.modules, "sales", SimpleNamespace(app=journal.App(tmp_path, events=Sold)))
    monkeypatch.setattr(sys, "path", sys.path.copy())

    result = run("check", "sales:app")

    assert result.exit_code == 0
    assert "note: in the event 'Sold', Sold gains 'discount_cents', which old code will ignore" in result.stdout
